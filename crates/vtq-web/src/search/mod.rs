//! Searches messages and dead letters across queues, and changes the matches in bulk.

pub(crate) mod bulk;
pub(crate) mod criteria;
pub(crate) mod list;

use std::time::Duration;

use futures_util::{StreamExt, stream};
use vtq::Queue;

/// How many queues are queried concurrently. The rest of the connection pool stays free for other requests.
const CONCURRENCY: usize = 2;

/// How long a search may take before its page shows an incomplete result.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeLimits {
    /// The limit for listing and counting the matches of a filter. After it, the page omits their number.
    pub(crate) total: Duration,
    /// The limit of a search for a value, unless the visitor asks for a longer one.
    pub(crate) value: Duration,
}

impl Default for TimeLimits {
    fn default() -> Self {
        Self { total: Duration::from_millis(800), value: Duration::from_millis(700) }
    }
}

/// Runs a query for each queue, and returns the results in the order of the queues.
async fn for_each<T, F>(queues: &[Queue], query: impl Fn(Queue) -> F) -> Vec<vtq::Result<T>>
where
    F: Future<Output = vtq::Result<T>>,
{
    let queries: Vec<F> = queues.iter().cloned().map(query).collect();
    stream::iter(queries).buffered(CONCURRENCY).collect().await
}
