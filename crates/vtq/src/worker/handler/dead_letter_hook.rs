//! An application's function for dead letters.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::admin::dead_letters::DeadLetterDetail;
use crate::name::QueueName;

type Run = dyn Fn(QueueName, DeadLetterDetail) -> BoxFuture<'static, ()> + Send + Sync;

#[derive(Clone)]
pub(crate) struct DeadLetterHook {
    /// The queue and the kind of a job type. Without them, the hook gets the dead letters of every sweep.
    pub(crate) job: Option<(&'static str, Option<&'static str>)>,
    pub(crate) run: Arc<Run>,
}

impl fmt::Debug for DeadLetterHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetterHook").field("job", &self.job).finish_non_exhaustive()
    }
}
