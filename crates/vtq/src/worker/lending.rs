//! The fetcher lends its connection to maintenance, the scheduler and the listener's test. Each needs one only briefly.
//!
//! A task that has waited too long for it opens another one. So a lock wait in one task does not stop the others.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::timeout;

use crate::client::is_alive;
use crate::error::Result;
use crate::worker::connection::{LOCK_TIMEOUT, Open, WeakOpen};
use crate::worker::shared::state::Shared;

const PATIENCE: Duration = Duration::from_millis(250);
/// The wait for the fetcher's first connection, and after the server has refused another.
const LONG_PATIENCE: Duration = Duration::from_secs(5);

/// The right to run statements on the fetcher's connection.
pub(super) type Loan = OwnedMutexGuard<()>;

/// Does not keep the connection open.
#[derive(Default)]
pub(super) struct Lender(watch::Sender<Option<(WeakOpen, Arc<Mutex<()>>)>>);

impl Lender {
    /// Takes the fetcher's connection for the fetcher itself, and offers it to others if it is new. `None`: a borrower
    /// keeps it for too long.
    pub(super) async fn reclaim(&self, open: &Open) -> Option<Loan> {
        let known = self.0.borrow().clone().filter(|(offered, _)| offered.is(open));
        if let Some((_, in_use)) = known {
            return timeout(PATIENCE, in_use.lock_owned()).await.ok();
        }
        let in_use = Arc::new(Mutex::new(()));
        self.0.send_replace(Some((open.downgrade(), in_use.clone())));
        in_use.try_lock_owned().ok()
    }

    /// Borrows the connection, unless it is missing, broken or busy.
    async fn borrow(&self, patience: Duration) -> Option<(Open, Loan)> {
        let mut offers = self.0.subscribe();
        let (offered, in_use) =
            timeout(LONG_PATIENCE, offers.wait_for(Option::is_some)).await.ok()?.ok()?.clone()?;
        let borrowing = async {
            let loan = in_use.lock_owned().await;
            Some((offered.upgrade()?, loan))
        };
        let (open, loan) = timeout(patience, borrowing).await.ok()??;
        (!open.client.is_cut_short() && is_alive(&open.client, Duration::MAX).await).then_some((open, loan))
    }

    /// Borrows the connection, or opens a temporary one.
    pub(super) async fn borrow_or_open(&self, shared: &Shared) -> Result<(Open, Option<Loan>)> {
        let lent = |(open, loan)| (open, Some(loan));
        if let Some(borrowed) = self.borrow(PATIENCE).await {
            return Ok(lent(borrowed));
        }
        match Open::new(shared, LOCK_TIMEOUT).await {
            Ok(open) => Ok((open, None)),
            // The role may have a connection limit.
            Err(error) => self.borrow(LONG_PATIENCE).await.map(lent).ok_or(error),
        }
    }
}
