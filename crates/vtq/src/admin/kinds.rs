//! The statistics and the health of job kinds.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;
use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::admin::stats::{Percentiles, Totals};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::shards::merge::{Listed, listed};
use crate::sql::call::{self, column};
use crate::sql::param::Params;
use crate::sql::wire::Interval;

/// The statistics of one job kind for a period.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KindFigures {
    /// The kind. `None` stands for all kinds beyond the limit of 100 per queue.
    pub kind: Option<String>,
    /// Completed messages.
    pub done: u64,
    /// Failed attempts of messages that had attempts left.
    pub failed: u64,
    /// Attempts after which the message was dead-lettered.
    pub dead: u64,
    /// How long deliveries waited between becoming due and starting, including the time behind a key.
    pub waited: Option<Percentiles>,
    /// How long attempts ran, in all their deliveries.
    pub ran: Option<Percentiles>,
}

impl KindFigures {
    /// The label of the kinds beyond the limit.
    pub const OTHER_KINDS: &str = "(other kinds)";
}

impl FromRow for KindFigures {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            kind: column(row, "kind", what)?,
            done: call::count(row, "done_ct", what)?,
            failed: call::count(row, "failed_ct", what)?,
            dead: call::count(row, "dead_ct", what)?,
            waited: Percentiles::from_columns(row, "wait", what)?,
            ran: Percentiles::from_columns(row, "run", what)?,
        })
    }
}

listed!(KindFigures: |row| (row.kind.is_none(), row.kind.clone()), merge(done, failed, dead, waited, ran));

/// The mean run time of one job kind in one minute or hour. For the web UI.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KindRunTime {
    pub kind: Option<String>,
    pub began_at: DateTime<Utc>,
    pub attempts: u64,
    pub mean: Duration,
}

impl FromRow for KindRunTime {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            kind: column(row, "kind", what)?,
            began_at: column(row, "began_at", what)?,
            attempts: call::count(row, "attempt_ct", what)?,
            mean: column::<Interval>(row, "run_mean", what)?.0,
        })
    }
}

impl Listed for KindRunTime {
    fn key(&self) -> impl Ord + use<> {
        (self.kind.clone(), self.began_at)
    }

    fn add(&mut self, other: Self) {
        let total = self.mean.mul_f64(self.attempts as f64) + other.mean.mul_f64(other.attempts as f64);
        self.attempts += other.attempts;
        self.mean = total.div_f64(self.attempts as f64);
    }
}

/// The cumulative statistics of one job kind. For `/metrics`.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct KindTotals {
    /// As in [`KindFigures`].
    pub kind: Option<String>,
    /// The queue's name and the kind's counters.
    pub totals: Totals,
}

impl FromRow for KindTotals {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self { kind: column(row, "kind", what)?, totals: Totals::from_row(row, what)? })
    }
}

impl Listed for KindTotals {
    fn key(&self) -> impl Ord + use<> {
        (self.totals.queue.clone(), self.kind.clone())
    }

    fn add(&mut self, other: Self) {
        self.totals.add(other.totals);
    }
}

/// A job kind that keeps failing, as reported by `vtq.failing_kinds`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FailingKind {
    /// The kind.
    pub kind: String,
    /// The minute in which the failures began.
    pub since: DateTime<Utc>,
    /// Its recent attempts that failed.
    pub failed: u64,
    /// Its attempts that succeeded in the same period.
    pub done: u64,
    /// The message that failed last. It was still queued or dead-lettered.
    pub last_msg_id: MessageId,
    /// The class of that message's error.
    pub last_error_class: Option<String>,
}

impl FromRow for FailingKind {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            kind: column(row, "kind", what)?,
            since: column(row, "since", what)?,
            failed: call::count(row, "failed_ct", what)?,
            done: call::count(row, "done_ct", what)?,
            last_msg_id: column(row, "last_msg_id", what)?,
            last_error_class: column(row, "last_error_class", what)?,
        })
    }
}

impl Queue {
    /// Returns the statistics of each job kind for the `last` period, in order of name. A period of over two hours is
    /// rounded down to whole hours. Messages without a kind, and attempts in SQL workers, are not counted.
    ///
    /// # SQL
    /// `vtq.kind_figures`
    pub async fn kind_figures(&self, last: Duration) -> Result<Vec<KindFigures>> {
        let statement = "\
            SELECT kind, done_ct, failed_ct, dead_ct, wait_p50, wait_p95, wait_p99, run_p50, run_p95, run_p99 \
            FROM vtq.kind_figures($1, clock_timestamp() - $2)";
        let params: Params<'_> = &[&self.name.as_str(), &Interval(last)];
        self.query("read the statistics by kind of", statement, params).on_all().await
    }

    /// Returns the mean run time of each job kind over the `last` period, in order of kind and time.
    #[doc(hidden)]
    pub async fn kind_run_times(&self, last: Duration) -> Result<Vec<KindRunTime>> {
        let statement = "SELECT * FROM vtq.kind_run_times($1, clock_timestamp() - $2)";
        let params: Params<'_> = &[&self.name.as_str(), &Interval(last)];
        self.query("read the run times by kind of", statement, params).on_all().await
    }
}

impl Vtq {
    /// Returns the cumulative statistics of each kind in one database.
    pub(crate) async fn kind_totals(&self) -> Result<Vec<KindTotals>> {
        let statement = "\
            SELECT queue, done_ct, failed_ct, dead_ct, waited, waited_for, ran, ran_for, nullif(kind, '') AS kind \
            FROM vtq._kind_totals()";
        Query::new(self, "read the statistics by kind", statement, &[]).run().await
    }

    /// Returns the failing kinds of a queue in one database, the most failures first.
    pub(super) async fn failing_kinds(&self, queue: &str) -> Result<Vec<FailingKind>> {
        let statement = "\
            SELECT kind, since, failed_ct, done_ct, last_msg_id, last_error_class FROM vtq.failing_kinds($1)";
        Query::new(self, "check queue health", statement, &[&queue]).run().await
    }
}
