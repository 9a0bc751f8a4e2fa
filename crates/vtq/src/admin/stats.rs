//! Queue statistics: counts, wait times and run times.
//!
//! Counts are summed across shards. Percentiles cannot be, so the slowest shard's are used as an upper bound.

use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::queue::Queue;
use crate::shards::merge::{Listed, Merge, listed, merge_fields};
use crate::sql::call::{self, column};
use crate::sql::param::Params;
use crate::sql::wire::Interval;

/// The statistics of a queue for one interval.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Figures {
    /// The start of the interval.
    pub began_at: DateTime<Utc>,
    /// Completed messages.
    pub done: u64,
    /// Failed attempts of messages that had attempts left.
    pub failed: u64,
    /// Messages that were dead-lettered, for any reason.
    pub dead: u64,
    /// How long messages waited between becoming due and starting.
    pub waited: Option<Percentiles>,
    /// How long handlers ran.
    pub ran: Option<Percentiles>,
    /// Whether the values are estimated from a sample of the queue's archive.
    pub is_estimated: bool,
}

impl FromRow for Figures {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            began_at: column(row, "began_at", what)?,
            done: call::count(row, "done_ct", what)?,
            failed: call::count(row, "failed_ct", what)?,
            dead: call::count(row, "dead_ct", what)?,
            waited: Percentiles::from_columns(row, "wait", what)?,
            ran: Percentiles::from_columns(row, "run", what)?,
            is_estimated: column(row, "estimated", what)?,
        })
    }
}

listed!(Figures: |row| row.began_at, merge(done, failed, dead, waited, ran, is_estimated));

/// The largest backlog of a queue in one interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BacklogSample {
    /// The start of the interval.
    pub began_at: DateTime<Utc>,
    /// Messages that were ready or waited behind others. `None` if the queue was not maintained then, on any one shard.
    pub messages: Option<u64>,
}

impl FromRow for BacklogSample {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let messages = column::<Option<i64>>(row, "message_ct", what)?.map(i64::unsigned_abs);
        Ok(Self { began_at: column(row, "began_at", what)?, messages })
    }
}

impl Listed for BacklogSample {
    fn key(&self) -> impl Ord + use<> {
        self.began_at
    }

    fn add(&mut self, other: Self) {
        self.messages = self.messages.zip(other.messages).map(|(one, other)| one + other);
    }
}

/// Percentiles of a duration, accurate to 9 %.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Percentiles {
    /// The median.
    pub p50: Duration,
    /// The 95th percentile.
    pub p95: Duration,
    /// The 99th percentile.
    pub p99: Duration,
}

impl Percentiles {
    /// Decodes the columns `PREFIX_p50`, `PREFIX_p95` and `PREFIX_p99`.
    pub(super) fn from_columns(row: &Row, prefix: &str, what: &str) -> Result<Option<Self>> {
        let [p50, p95, p99] =
            ["p50", "p95", "p99"].map(|name| duration(row, &format!("{prefix}_{name}"), what));
        Ok(p50?.zip(p95?).zip(p99?).map(|((p50, p95), p99)| Self { p50, p95, p99 }))
    }
}

impl Merge for Percentiles {
    fn merge(&mut self, other: Self) {
        merge_fields!(self, other: p50, p95, p99);
    }
}

/// The cumulative statistics of a queue. The counters only increase, for monitoring systems that keep their own history.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Totals {
    /// The queue name.
    pub queue: String,
    /// Completed messages.
    pub done: u64,
    /// Failed attempts of messages that had attempts left.
    pub failed: u64,
    /// Attempts after which the message was dead-lettered.
    pub dead: u64,
    /// How long messages waited between becoming due and starting.
    pub waited: Histogram,
    /// How long handlers ran.
    pub ran: Histogram,
}

impl FromRow for Totals {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let count = |index| call::count(row, index, what);
        let histogram =
            |index| Ok(Histogram::new(column(row, index + 1, what)?, &column::<Vec<i64>>(row, index, what)?));
        Ok(Self {
            queue: column(row, 0, what)?,
            done: count(1)?,
            failed: count(2)?,
            dead: count(3)?,
            waited: histogram(4)?,
            ran: histogram(6)?,
        })
    }
}

listed!(Totals: |row| row.queue.clone(), merge(done, failed, dead, waited, ran));

/// A histogram of durations.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Histogram {
    /// The sum of all durations, in seconds.
    pub sum: f64,
    /// Each bucket's upper bound in seconds and its count, in ascending order. The bound doubles every four buckets.
    pub buckets: Vec<(f64, u64)>,
}

impl Histogram {
    fn new(sum: f64, counts: &[i64]) -> Self {
        let bucket = |(position, count): (usize, &i64)| {
            (((position as f64 - 52.0) / 4.0).exp2(), count.unsigned_abs())
        };
        Self { sum, buckets: counts.iter().enumerate().map(bucket).collect() }
    }
}

impl Merge for Histogram {
    fn merge(&mut self, other: Self) {
        self.sum += other.sum;
        for (position, bucket) in other.buckets.into_iter().enumerate() {
            match self.buckets.get_mut(position) {
                Some((_, count)) => *count += bucket.1,
                None => self.buckets.push(bucket),
            }
        }
    }
}

/// A queue's throughput in the last minute. If the queue deletes acknowledged messages, the measurements are `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Throughput {
    /// The queue name.
    pub queue: String,
    /// The number of completed messages.
    pub done: Option<u64>,
    /// When the last message was completed, if that was today or yesterday.
    pub last_done_at: Option<DateTime<Utc>>,
    /// The median and the 95th percentile of the run time.
    pub ran: Option<(Duration, Duration)>,
    /// The median and the 95th percentile of the wait for the first attempt.
    pub waited: Option<(Duration, Duration)>,
    /// Whether the count is extrapolated from a shorter period.
    pub is_estimated: bool,
}

impl FromRow for Throughput {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let duration = |name| duration(row, name, what);
        Ok(Self {
            queue: column(row, "queue_name", what)?,
            done: column::<Option<i64>>(row, "done_ct", what)?.map(i64::unsigned_abs),
            last_done_at: column(row, "last_done_at", what)?,
            ran: duration("run_p50")?.zip(duration("run_p95")?),
            waited: duration("wait_p50")?.zip(duration("wait_p95")?),
            is_estimated: column::<Option<bool>>(row, "estimated", what)?.unwrap_or(false),
        })
    }
}

impl Listed for Throughput {
    fn key(&self) -> impl Ord + use<> {
        self.queue.clone()
    }

    fn add(&mut self, other: Self) {
        merge_fields!(self, other: done, ran, waited, is_estimated);
        self.last_done_at = self.last_done_at.max(other.last_done_at);
    }
}

fn duration(row: &Row, name: &str, what: &str) -> Result<Option<Duration>> {
    Ok(column::<Option<Interval>>(row, name, what)?.map(|interval| interval.0))
}

impl Queue {
    /// Returns statistics for the `last` period, up to eight days, in intervals of `step`. The step must be in whole
    /// minutes, or in whole hours if the period exceeds a day.
    ///
    /// Workers report their counts every 15 seconds, but SQL clients do not. If only SQL clients processed the queue, the
    /// statistics come from the archive. Without an archive, the result is then empty.
    ///
    /// # SQL
    /// `vtq.figures`
    pub async fn figures(&self, last: Duration, step: Duration) -> Result<Vec<Figures>> {
        let statement = "\
            SELECT began_at, done_ct, failed_ct, dead_ct, wait_p50, wait_p95, wait_p99, run_p50, \
            run_p95, run_p99, estimated \
            FROM vtq.figures($1, clock_timestamp() - $2, $3)";
        let params: Params<'_> = &[&self.name.as_str(), &Interval(last), &Interval(step)];
        self.query("read statistics of", statement, params).on_all().await
    }

    /// Returns the backlog in the intervals of [`figures`](Self::figures). Maintenance samples it at most once a minute.
    pub async fn backlog_history(&self, last: Duration, step: Duration) -> Result<Vec<BacklogSample>> {
        let statement =
            "SELECT began_at, message_ct FROM vtq._backlog_history($1, clock_timestamp() - $2, $3)";
        let params: Params<'_> = &[&self.name.as_str(), &Interval(last), &Interval(step)];
        self.query("read the backlog history of", statement, params).on_all().await
    }
}

impl Vtq {
    /// Returns the cumulative statistics of each queue. Queues for which no worker has reported are omitted.
    pub async fn totals(&self) -> Result<Vec<Totals>> {
        let statement = "\
            SELECT queue, done_ct, failed_ct, dead_ct, waited, waited_for, ran, ran_for \
            FROM vtq._totals()";
        // Every shard must respond: a partial sum would drop, which monitoring takes for a counter reset.
        Query::new(self, "read statistics", statement, &[]).on_all().await
    }

    /// Returns each queue's throughput and latency in the last minute.
    ///
    /// # SQL
    /// `vtq.throughput`
    pub async fn throughput(&self) -> Result<Vec<Throughput>> {
        let statement = "\
            SELECT queue_name, done_ct, last_done_at, run_p50, run_p95, wait_p50, wait_p95, estimated \
            FROM vtq.throughput()";
        Query::new(self, "read throughput statistics", statement, &[]).on_available().await
    }
}
