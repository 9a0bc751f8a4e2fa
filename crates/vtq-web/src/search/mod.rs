//! Searches messages and dead letters across queues, and changes the matches in bulk.

pub(crate) mod bulk;
pub(crate) mod criteria;
pub(crate) mod list;

use futures_util::{StreamExt, stream};
use vtq::Queue;

/// How many queues are queried concurrently. The rest of the connection pool stays free for other requests.
const CONCURRENCY: usize = 2;

/// Runs a query for each queue, and returns the results in the order of the queues.
async fn for_each<T, F>(queues: &[Queue], query: impl Fn(Queue) -> F) -> Vec<vtq::Result<T>>
where
    F: Future<Output = vtq::Result<T>>,
{
    let queries: Vec<F> = queues.iter().cloned().map(query).collect();
    stream::iter(queries).buffered(CONCURRENCY).collect().await
}
