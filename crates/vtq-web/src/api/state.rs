//! What the handlers of the API share.

use std::sync::Arc;

use vtq::Vtq;

use super::changes::Changes;
use super::long_poll::{LongPolls, Slots};
use crate::auth::Auth;
use crate::guard::Guard;
use crate::shutdown::Shutdown;
use crate::upkeep::Upkeep;
use crate::watch::Watch;

pub(crate) const PATH: &str = "/api/v1";

/// The state that the handlers share.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) vtq: Vtq,
    pub(super) watch: Arc<Watch>,
    pub(super) guard: Arc<Guard>,
    pub(super) auth: Arc<Auth>,
    pub(super) long_polls: LongPolls,
    pub(super) status_polls: Slots,
    pub(super) changes: Arc<Changes>,
    pub(super) shutdown: Shutdown,
    pub(super) upkeep: Upkeep,
}
