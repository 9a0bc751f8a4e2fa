//! Caches the result of a query for all viewers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::mutex::lock;
use crate::query_error::QueryError;

/// The minimum time for which a result is cached.
const MIN_TTL: Duration = Duration::from_secs(2);
/// A result is cached for this multiple of its query time, up to a minute. A query of half a second or less therefore
/// costs at most 1 % of a core, regardless of the number of viewers.
const TTL_FACTOR: u32 = 150;
const LONGEST: Duration = Duration::from_secs(60);
/// How much of a single query's time may be discounted as noise.
const MAX_NOISE: Duration = Duration::from_millis(300);
/// How long a request waits for a refresh before it uses the expired result.
pub(super) const REFRESH_WAIT: Duration = Duration::from_secs(1);
/// How long an expired result may stand in for a slow refresh: the minimum, plus a multiple of its query time, up to the
/// maximum. After that it says nothing about the present.
const MIN_GRACE: Duration = Duration::from_secs(10);
const GRACE_FACTOR: u32 = 10;
const MAX_GRACE: Duration = Duration::from_secs(120);

/// The last result of one query. Cheap to clone.
#[derive(Debug)]
pub(crate) struct Cached<T>(Arc<Inner<T>>);

#[derive(Debug)]
struct Inner<T> {
    answer: Mutex<Answer<T>>,
    /// Held while the query runs, so that concurrent requests share one query.
    refreshing: tokio::sync::Mutex<()>,
    weight: fn(&T) -> u32,
    /// The longest lifetime of a result, before its weight.
    longest: Duration,
}

#[derive(Debug)]
struct Answer<T> {
    value: Option<Arc<T>>,
    error: Option<QueryError>,
    until: Option<Instant>,
    /// The end of the grace period of `error` or `value`.
    usable_until: Option<Instant>,
    took: Duration,
    /// Whether the data has changed since the last query began, so that its result may be outdated.
    is_invalidated: bool,
    /// Whether requests wait for a refresh, however slow, instead of using `value`.
    is_discarded: bool,
}

impl<T> Clone for Cached<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self::with_weight(|_| 1)
    }
}

impl<T> Cached<T> {
    /// Creates a cache whose lifetime is multiplied by `weight`, for expensive or slowly changing results.
    pub(crate) fn with_weight(weight: fn(&T) -> u32) -> Self {
        Self::new(weight, LONGEST)
    }

    /// Creates a cache with the shortest lifetime, for a cheap result that is wrong as soon as it is old.
    pub(crate) fn brief() -> Self {
        Self::new(|_| 1, MIN_TTL)
    }

    fn new(weight: fn(&T) -> u32, longest: Duration) -> Self {
        let answer = Mutex::new(Answer {
            value: None,
            error: None,
            until: None,
            usable_until: None,
            took: Duration::ZERO,
            is_invalidated: false,
            is_discarded: false,
        });
        Self(Arc::new(Inner { answer, refreshing: tokio::sync::Mutex::default(), weight, longest }))
    }
}

impl<T: Send + Sync + 'static> Cached<T> {
    /// Returns the cached result, or refreshes it if it has expired. If the refresh is slow, it falls back to a result or
    /// an error that has only recently expired.
    pub(crate) async fn get(
        &self,
        query: impl Future<Output = vtq::Result<T>> + Send + 'static,
    ) -> Result<Arc<T>, QueryError> {
        if let Some(answer) = self.0.fresh() {
            return answer;
        }
        let inner = self.0.clone();
        // The query runs in its own task, so that a dropped request does not cancel it for the others.
        let refresh = tokio::spawn(async move {
            let _turn = inner.refreshing.lock().await;
            if inner.fresh().is_none() {
                inner.begin();
                let began = Instant::now();
                let answer = query.await;
                inner.put(answer, began.elapsed());
            }
        });
        let last = self.0.recent().filter(|_| !lock(&self.0.answer).is_discarded);
        let max_wait = if last.is_some() { REFRESH_WAIT } else { LONGEST };
        if let (Err(_), Some(last)) = (timeout(max_wait, refresh).await, last) {
            return last;
        }
        self.0.recent().unwrap_or_else(|| Err(QueryError::no_answer(LONGEST)))
    }

    /// Like `get`, but returns `None` if the query is slow and there is no recent result. That query continues in the background.
    pub(crate) async fn get_soon(
        &self,
        query: impl Future<Output = vtq::Result<T>> + Send + 'static,
    ) -> Result<Option<Arc<T>>, QueryError> {
        let max_wait = if self.0.recent().is_some() { LONGEST } else { REFRESH_WAIT / 2 };
        timeout(max_wait, self.get(query)).await.ok().transpose()
    }

    /// Returns the last result, even if it has expired.
    pub(crate) fn last(&self) -> Option<Arc<T>> {
        lock(&self.0.answer).value.clone()
    }

    /// Makes the next request run the query again.
    pub(crate) fn invalidate(&self) {
        lock(&self.0.answer).is_invalidated = true;
    }

    /// Like `invalidate`, but requests do not fall back to the old result if the query is slow.
    pub(crate) fn discard(&self) {
        let mut answer = lock(&self.0.answer);
        (answer.is_invalidated, answer.is_discarded) = (true, true);
    }
}

impl<T> Answer<T> {
    fn result(&self) -> Option<Result<Arc<T>, QueryError>> {
        self.error.clone().map(Err).or_else(|| self.value.clone().map(Ok))
    }
}

impl<T> Inner<T> {
    fn fresh(&self) -> Option<Result<Arc<T>, QueryError>> {
        let answer = lock(&self.answer);
        answer.until.filter(|until| *until > Instant::now() && !answer.is_invalidated)?;
        answer.result()
    }

    /// Returns the last result or error, unless its grace period is over.
    fn recent(&self) -> Option<Result<Arc<T>, QueryError>> {
        let answer = lock(&self.answer);
        answer.usable_until.filter(|until| *until > Instant::now())?;
        answer.result()
    }

    /// Expires the cached result at the start of a refresh.
    fn begin(&self) {
        let mut answer = lock(&self.answer);
        (answer.until, answer.is_invalidated) = (None, false);
    }

    fn put(&self, new: vtq::Result<T>, took: Duration) {
        let mut answer = lock(&self.answer);
        answer.is_discarded = answer.is_discarded && answer.is_invalidated;
        let weight = new.as_ref().map_or(1, self.weight);
        let grace = (MIN_GRACE + took * GRACE_FACTOR).min(MAX_GRACE);
        // One slow query may be an outlier, as when a new session plans its statements. Its time counts in full only if
        // the previous query was slow too.
        let least = took.saturating_sub(MAX_NOISE).max(took / 4);
        let took = std::mem::replace(&mut answer.took, took).clamp(least, took);
        answer.until = Some(Instant::now() + MIN_TTL.max(took * TTL_FACTOR).min(self.longest) * weight);
        match new {
            Ok(value) => (answer.value, answer.error) = (Some(Arc::new(value)), None),
            // An error is cached only briefly.
            Err(error) => {
                // The next request may follow the creation of that queue.
                if error.kind() == vtq::ErrorKind::QueueNotFound {
                    (answer.is_invalidated, answer.is_discarded) = (true, true);
                }
                answer.error = Some(error.into());
                answer.until = Some(Instant::now() + MIN_TTL / 2);
            }
        }
        answer.usable_until = answer.until.map(|until| until + grace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn slow(value: u8) -> vtq::Result<u8> {
        tokio::time::sleep(Duration::from_secs(5)).await;
        Ok(value)
    }

    #[tokio::test]
    async fn result_is_shared_until_it_is_invalidated() {
        let cached = Cached::default();
        let query = |value: u8| async move { Ok(value) };

        assert_eq!(*cached.get(query(1)).await.unwrap(), 1);
        assert_eq!(*cached.get(query(2)).await.unwrap(), 1);
        cached.invalidate();
        assert_eq!(*cached.last().unwrap(), 1);
        assert_eq!(*cached.get(query(3)).await.unwrap(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn brief_result_expires_soon_even_if_its_query_was_slow() {
        let cached = Cached::brief();
        cached.get(slow(1)).await.unwrap();

        tokio::time::sleep(MIN_TTL).await;

        assert_eq!(*cached.get(async { Ok(2) }).await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_refresh_returns_the_previous_result() {
        let cached = Cached::default();

        assert_eq!(*cached.get(slow(1)).await.unwrap(), 1);
        cached.invalidate();
        assert_eq!(*cached.get(slow(2)).await.unwrap(), 1);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(*cached.get(slow(3)).await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn old_result_is_not_returned_during_a_slow_refresh() {
        let cached = Cached::default();
        cached.get(slow(1)).await.unwrap();

        tokio::time::sleep(LONGEST + MAX_GRACE).await;

        assert_eq!(cached.get_soon(slow(2)).await, Ok(None));
        assert_eq!(*cached.get(slow(3)).await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn refresh_that_never_ends_becomes_an_error() {
        let cached = Cached::default();
        cached.get(async { Ok(1) }).await.unwrap();

        tokio::time::sleep(MIN_TTL + MIN_GRACE).await;

        assert!(cached.get(std::future::pending()).await.unwrap_err().is_unavailable());
    }

    #[tokio::test(start_paused = true)]
    async fn result_from_before_an_error_is_not_returned_during_a_slow_refresh() {
        let cached = Cached::default();
        cached.get(slow(1)).await.unwrap();
        cached.invalidate();
        let fail = async { vtq::ConnectOptions::from_url("postgres://[").map(|_| 0) };
        let error = cached.get(fail).await.unwrap_err();

        tokio::time::sleep(MIN_TTL).await;

        assert_eq!(cached.get(slow(2)).await, Err(error));
    }

    #[tokio::test(start_paused = true)]
    async fn discarded_result_is_not_returned_during_a_slow_refresh() {
        let cached = Cached::default();
        cached.get(slow(1)).await.unwrap();

        cached.discard();

        assert_eq!(*cached.get(slow(2)).await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn result_requested_before_a_change_is_not_shared() {
        let cached = Cached::default();
        assert_eq!(cached.get_soon(slow(1)).await.unwrap(), None);

        cached.invalidate();

        assert_eq!(*cached.get(slow(2)).await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_refresh_does_not_empty_a_page_that_had_a_result() {
        let cached = Cached::default();
        cached.get(slow(1)).await.unwrap();

        cached.invalidate();

        assert_eq!(cached.get_soon(slow(2)).await.unwrap().as_deref(), Some(&1));
    }
}
