//! Records the outcomes of deliveries, and extends leases.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;
use tokio_postgres::Row;

use crate::error::{Error, ErrorKind, Result};
use crate::failure::{Disposition, Failure, Reason, Record, clean};
use crate::message::payload;
use crate::message::{Lease, MessageId};
use crate::name::QueueName;
use crate::queue::step::Suspension;
use crate::sql;
use crate::sql::call::{self, Caller, Columns, Driver};
use crate::sql::param::{Param, Params};
use crate::sql::wire::{Interval, Json};

/// Whether a lease was still held.
#[must_use = "a lost lease means that another reader may be running the message"]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// The lease was held, and the call took effect.
    Done,
    /// The lease was lost, because the message was redelivered or cancelled, or already has an outcome. Nothing changed.
    LeaseLost,
}

/// The result of failing or deferring a message.
#[must_use = "a lost lease means that another reader may be running the message"]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The message will be delivered again.
    Again {
        /// When it is due, by the database's clock.
        visible_at: DateTime<Utc>,
    },
    /// The message had no attempts left, and was dead-lettered.
    Dead,
    /// The message was archived, because a newer message with its unique key superseded it.
    Superseded,
    /// The lease was not held. Nothing has changed.
    LeaseLost,
}

/// The number of the worker that must hold the lease; `None` for a caller that is not a worker.
type Holder = Option<i32>;

/// The first three parameters of every function that takes many leases.
struct LeaseParams<'a> {
    queue: &'a str,
    ids: Vec<MessageId>,
    read_cts: Vec<i32>,
}

impl<'a> LeaseParams<'a> {
    fn new(queue: &'a QueueName, leases: &[Lease]) -> Self {
        let (ids, read_cts) = leases.iter().map(|lease| (lease.id, lease.read_ct)).unzip();
        Self { queue: queue.as_str(), ids, read_cts }
    }

    /// Returns these parameters, followed by `rest`.
    fn and(&'a self, rest: &[&'a dyn Param]) -> Vec<&'a dyn Param> {
        let first: [&dyn Param; 3] = [&self.queue, &self.ids, &self.read_cts];
        [&first, rest].concat()
    }
}

/// Chooses the first statement to try. The per-queue function is faster, but is missing after a rename, and that error
/// would abort a transaction. The public function follows the rename.
fn first_choice<C: Driver>(per_queue: String, public: &str) -> String {
    if C::IS_BORROWED { public.to_owned() } else { per_queue }
}

/// Acknowledges messages.
pub(crate) async fn ack<C: Driver>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    holder: Holder,
) -> Result<Vec<MessageId>> {
    let leases = LeaseParams::new(queue, leases);
    let params = leases.and(&[&holder]);
    let what = format!("acknowledge messages in queue `{queue}`");
    let first = first_choice::<C>(sql::per_queue::ack(queue), sql::ACK);
    let rows = call::per_queue_rows(client, &what, &first, sql::ACK, &params).await?;
    call::only(&rows, &what)?.at(0, &what)
}

/// Extends leases.
pub(crate) async fn extend<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    visibility_timeout: Option<Duration>,
) -> Result<Vec<MessageId>> {
    let leases = LeaseParams::new(queue, leases);
    let timeout = visibility_timeout.map(Interval);
    let params = leases.and(&[&timeout]);
    let what = format!("extend leases in queue `{queue}`");
    let first = first_choice::<C>(sql::per_queue::extend(queue), sql::EXTEND);
    call::per_queue_values(client, &what, &first, sql::EXTEND, &params).await
}

/// What a renewal has found out about a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseState {
    Held,
    /// An operator has interrupted the attempt. The lease is extended too.
    Interrupted,
    /// The message was cancelled, and keeps its group or exclusive key until the handler has stopped. The lease is extended too.
    Cancelled,
    /// The handler has recorded an outcome itself, or a client has deleted the message.
    Settled,
    Gone,
}

/// Extends leases without waiting for the WAL flush, and reports for each whether its attempt has started. Returns their
/// states in the same order.
pub(crate) async fn renew<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[(Lease, bool)],
    visibility_timeout: Duration,
    holder: i32,
) -> Result<Vec<LeaseState>> {
    let (leases, started): (Vec<Lease>, Vec<bool>) = leases.iter().copied().unzip();
    let leases = LeaseParams::new(queue, &leases);
    let timeout = Interval(visibility_timeout);
    let params = leases.and(&[&timeout, &started, &holder]);
    let words: Vec<String> =
        call::values(client, &format!("extend leases in queue `{queue}`"), sql::RENEW, &params).await?;
    let state = |word: &String| match word.as_str() {
        "held" => LeaseState::Held,
        "interrupted" => LeaseState::Interrupted,
        "cancelled" => LeaseState::Cancelled,
        "settled" => LeaseState::Settled,
        _ => LeaseState::Gone,
    };
    Ok(words.iter().map(state).collect())
}

/// Looks up the outcomes that handlers recorded themselves for leases that are gone; see `vtq._endings`.
pub(crate) async fn endings<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
) -> Result<Vec<(MessageId, String)>> {
    if leases.is_empty() {
        return Ok(Vec::new());
    }
    let leases = LeaseParams::new(queue, leases);
    let params = leases.and(&[]);
    let what = format!("look up recorded outcomes in queue `{queue}`");
    let rows = call::rows(client, &what, sql::ENDINGS, &params).await?;
    rows.iter().map(|row| Ok((call::column(row, 0, &what)?, call::column(row, 1, &what)?))).collect()
}

/// Returns the messages that another transaction has locked.
pub(crate) async fn locked<C: Caller>(
    client: &C,
    queue: &QueueName,
    ids: &[MessageId],
) -> Result<Vec<MessageId>> {
    let params: Params<'_> = &[&queue.as_str(), &ids];
    call::values(client, &format!("look up locks in queue `{queue}`"), sql::LOCKED, params).await
}

/// Records the outcomes of runs that ended after their leases were lost.
pub(crate) async fn late<C: Caller>(client: &C, queue: &QueueName, runs: &[(Lease, bool)]) -> Result<i64> {
    let (leases, successes): (Vec<Lease>, Vec<bool>) = runs.iter().copied().unzip();
    let leases = LeaseParams::new(queue, &leases);
    let outcomes: Vec<&str> = successes
        .iter()
        .map(|is_success| if *is_success { "late_success" } else { "late_failure" })
        .collect();
    let params = leases.and(&[&outcomes]);
    call::value(client, &format!("record late outcomes in queue `{queue}`"), sql::LATE, &params).await
}

/// Renews the leases that expired while this worker could not reach the database.
pub(crate) async fn renew_lapsed<C: Caller>(
    client: &C,
    queue: &QueueName,
    away: Duration,
    holder: i32,
) -> Result<i64> {
    let params: Params<'_> = &[&queue.as_str(), &Interval(away), &holder];
    call::value(client, &format!("renew leases of queue `{queue}`"), sql::RENEW_LAPSED, params).await
}

/// Records a failed attempt.
pub(crate) async fn fail<C: Caller>(
    client: &C,
    queue: &QueueName,
    lease: Lease,
    failure: &Failure,
) -> Result<Fate> {
    let what = format!("record a failure in queue `{queue}`");
    let error = payload::encode("error", &failure.0.error)?;
    let params: Params<'_> =
        &[&queue.as_str(), &lease.id, &lease.read_ct, &Json(&error), &failure.wait().map(Interval)];
    fate(&call::row(client, &what, sql::FAIL, params).await?, &what)
}

/// Fails a batch atomically, and returns the results in the order of `leases`. With a `reason`, dead-letters it instead.
pub(crate) async fn fail_batch<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    failure: &Failure,
    reason: Option<Reason>,
) -> Result<Vec<Fate>> {
    let what = format!("record failures in queue `{queue}`");
    let leases = LeaseParams::new(queue, leases);
    let error = payload::encode("error", &failure.0.error)?;
    let (error, wait) = (Json(&error), failure.wait().map(Interval));
    let word = reason.map(Reason::as_str);
    let (statement, params) = match reason {
        Some(_) => (sql::DEAD_LETTER_BATCH, leases.and(&[&word, &error])),
        None => (sql::FAIL_BATCH, leases.and(&[&error, &wait])),
    };
    call::rows(client, &what, statement, &params).await?.iter().map(|row| fate(row, &what)).collect()
}

/// Defers a batch atomically, and returns the results in the order of `leases`.
pub(crate) async fn defer_batch<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    delay: Duration,
    reason: Option<&str>,
) -> Result<Vec<Fate>> {
    let what = format!("defer messages in queue `{queue}`");
    let leases = LeaseParams::new(queue, leases);
    let reason = reason.map(clean);
    let delay = Interval(delay);
    let params = leases.and(&[&delay, &reason]);
    call::rows(client, &what, sql::DEFER_BATCH, &params).await?.iter().map(|row| fate(row, &what)).collect()
}

/// The SQL function and arguments that record an unsuccessful delivery. Delays are in seconds.
#[derive(Serialize)]
#[serde(tag = "verb", rename_all = "snake_case")]
pub(crate) enum Settlement<'a> {
    Fail {
        error: &'a Record,
        wait: Option<f64>,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        reopen: &'a [String],
    },
    BackOff {
        error: &'a Record,
        wait: f64,
    },
    Throttle {
        error: &'a Record,
        wait: Option<f64>,
    },
    DeadLetter {
        error: &'a Record,
        reason: &'static str,
        step: Option<&'a str>,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        reopen: &'a [String],
    },
    Defer {
        wait: f64,
        reason: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<&'a Record>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        lacks_handler: bool,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        reopen: &'a [String],
    },
    Suspend(&'a Suspension),
}

impl<'a> Settlement<'a> {
    pub(crate) fn of_failure(failure: &'a Failure) -> Self {
        let (error, reopen) = (&failure.0.error, &failure.0.reopen);
        match failure.0.disposition {
            Disposition::Retry(wait) => {
                Self::Fail { error, wait: wait.as_ref().map(Duration::as_secs_f64), reopen }
            }
            Disposition::BackOff(wait) => Self::BackOff { error, wait: wait.as_secs_f64() },
            Disposition::Throttle(wait) => {
                Self::Throttle { error, wait: wait.as_ref().map(Duration::as_secs_f64) }
            }
            Disposition::DeadLetter(reason) => {
                Self::DeadLetter { error, reason: reason.as_str(), step: failure.0.step.as_deref(), reopen }
            }
        }
    }

    pub(crate) fn names_step(&self) -> bool {
        match self {
            Self::Suspend(_) | Self::DeadLetter { step: Some(_), .. } => true,
            Self::BackOff { .. } | Self::Throttle { .. } => false,
            Self::Fail { reopen, .. } | Self::DeadLetter { reopen, .. } | Self::Defer { reopen, .. } => {
                !reopen.is_empty()
            }
        }
    }

    pub(crate) fn defer(
        delay: Duration,
        reason: Option<&str>,
        caught: Option<&'a Failure>,
        reopen: &'a [String],
    ) -> Self {
        let error = caught.map(|failure| &failure.0.error);
        Self::Defer {
            wait: delay.as_secs_f64(),
            reason: reason.map(clean),
            error,
            reopen,
            lacks_handler: false,
        }
    }

    /// Defers a message for whose kind the worker has no handler.
    pub(crate) fn unhandled(delay: Duration, reason: Option<&str>) -> Self {
        Self::Defer {
            wait: delay.as_secs_f64(),
            reason: reason.map(clean),
            error: None,
            reopen: &[],
            lacks_handler: true,
        }
    }
}

/// The result of `vtq._fail_many` for one delivery.
pub(crate) struct Answer {
    /// An outcome of `vtq.fail`, such as `retry`. `None`: nothing was recorded.
    pub(crate) outcome: Option<String>,
    pub(crate) visible_at: Option<DateTime<Utc>>,
    /// The error, if the database rejected the outcome.
    pub(crate) refusal: Option<Error>,
}

/// Records a separate outcome for each delivery, and returns the results in order. Returns none if the batch must be
/// split; see `vtq._fail_many`. Either all of them or none must name a step.
pub(crate) async fn fail_many<'a, C: Caller>(
    client: &C,
    queue: &QueueName,
    deliveries: impl Iterator<Item = (Lease, &'a Settlement<'a>)>,
    holder: i32,
) -> Result<Vec<Answer>> {
    let deliveries: Vec<_> = deliveries.collect();
    let has_steps = deliveries.first().is_some_and(|(_, settlement)| settlement.names_step());
    fail_with(
        if has_steps { sql::SUSPEND_MANY } else { sql::FAIL_MANY },
        client,
        queue,
        deliveries.into_iter(),
        holder,
    )
    .await
}

/// Records the failure of a message that has ended its handler process; see `vtq._fail_culprit`.
pub(crate) async fn fail_culprit<'a, C: Caller>(
    client: &C,
    queue: &QueueName,
    delivery: (Lease, &'a Settlement<'a>),
    holder: i32,
) -> Result<Vec<Answer>> {
    fail_with(sql::FAIL_CULPRIT, client, queue, std::iter::once(delivery), holder).await
}

async fn fail_with<'a, C: Caller>(
    statement: &str,
    client: &C,
    queue: &QueueName,
    deliveries: impl Iterator<Item = (Lease, &'a Settlement<'a>)>,
    holder: i32,
) -> Result<Vec<Answer>> {
    #[derive(Serialize)]
    struct Delivery<'a> {
        msg_id: MessageId,
        read_ct: i32,
        #[serde(flatten)]
        verb: &'a Settlement<'a>,
    }

    let what = format!("record failures in queue `{queue}`");
    let deliveries =
        deliveries.map(|(lease, verb)| Delivery { msg_id: lease.id, read_ct: lease.read_ct, verb });
    let deliveries = payload::encode("error", &deliveries.collect::<Vec<_>>())?;
    let params: Params<'_> = &[&queue.as_str(), &Json(&deliveries), &holder];
    let rows = call::rows(client, &what, statement, params).await?;
    let answer = |row| {
        let text = |column| call::column::<Option<String>>(row, column, &what);
        let refusal = text("refusal_code")?.zip(text("refusal")?);
        Ok(Answer {
            outcome: text("outcome")?,
            visible_at: call::column(row, "vt", &what)?,
            refusal: refusal.map(|(code, sentence)| Error::from_sqlstate(&what, &code, &sentence)),
        })
    };
    rows.iter().map(answer).collect()
}

/// Postpones a leased message.
pub(crate) async fn defer<C: Caller>(
    client: &C,
    queue: &QueueName,
    lease: Lease,
    delay: Duration,
    reason: Option<&str>,
) -> Result<Fate> {
    let what = format!("defer messages in queue `{queue}`");
    let reason = reason.map(clean);
    let params: Params<'_> = &[&queue.as_str(), &lease.id, &lease.read_ct, &Interval(delay), &reason];
    fate(&call::row(client, &what, sql::DEFER, params).await?, &what)
}

/// Releases leased messages.
pub(crate) async fn release<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    reason: Option<&str>,
    holder: Holder,
) -> Result<Vec<MessageId>> {
    let leases = LeaseParams::new(queue, leases);
    let reason = reason.map(clean);
    let params = leases.and(&[&reason, &holder]);
    call::values(client, &format!("release messages in queue `{queue}`"), sql::RELEASE, &params).await
}

/// Releases the messages that an operator has interrupted, and ignores the others; see `vtq._release_interrupted`.
pub(crate) async fn release_interrupted<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    holder: i32,
) -> Result<Vec<MessageId>> {
    if leases.is_empty() {
        return Ok(Vec::new());
    }
    let leases = LeaseParams::new(queue, leases);
    let what = format!("release interrupted messages in queue `{queue}`");
    call::values(client, &what, sql::RELEASE_INTERRUPTED, &leases.and(&[&holder])).await
}

/// What the release of a message records about the crash of its handler process; see `sql/core/suspects.sql`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CrashRecord {
    /// The crash is counted, and a second one makes a suspect.
    Counted { was_alone: bool },
    /// The message becomes a suspect that runs in an extra process.
    SuspectOfProcess,
    /// The message becomes a suspect that needs a whole worker.
    SuspectOfWorker,
}

/// Releases messages whose handler process has crashed.
pub(crate) async fn release_after_crash<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    reason: Option<&str>,
    holder: Holder,
    record: CrashRecord,
) -> Result<Vec<MessageId>> {
    let leases = LeaseParams::new(queue, leases);
    let (statement, params) = match &record {
        CrashRecord::Counted { was_alone } => {
            (sql::RELEASE_AFTER_CRASH, leases.and(&[&reason, &holder, was_alone]))
        }
        CrashRecord::SuspectOfProcess => (sql::RELEASE_TO_ISOLATE, leases.and(&[&reason, &holder])),
        CrashRecord::SuspectOfWorker => (sql::RELEASE_SUSPECTS, leases.and(&[&reason, &holder])),
    };
    call::values(client, &format!("release messages in queue `{queue}`"), statement, &params).await
}

/// Returns suspects to their queue for a while.
pub(crate) async fn postpone_suspects<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    delay: Duration,
    holder: Holder,
) -> Result<Vec<MessageId>> {
    let leases = LeaseParams::new(queue, leases);
    let delay = Interval(delay);
    let params = leases.and(&[&delay, &holder]);
    call::values(client, &format!("postpone suspects in queue `{queue}`"), sql::POSTPONE_SUSPECTS, &params)
        .await
}

/// Records that the worker of these leases was asked to stop.
pub(crate) async fn record_stop<C: Caller>(
    client: &C,
    queue: &QueueName,
    leases: &[Lease],
    holder: i32,
) -> Result<()> {
    let leases = LeaseParams::new(queue, leases);
    let what = format!("record the shutdown in queue `{queue}`");
    call::rows(client, &what, sql::RECORD_STOP, &leases.and(&[&holder])).await.map(drop)
}

fn fate(row: &Row, what: &str) -> Result<Fate> {
    let outcome: String = call::column(row, 0, what)?;
    Ok(match outcome.as_str() {
        "retry" | "deferred" => Fate::Again { visible_at: call::column(row, 1, what)? },
        "dead" => Fate::Dead,
        "superseded" => Fate::Superseded,
        "stale" => Fate::LeaseLost,
        other => {
            return Err(Error::new(
                ErrorKind::Database,
                format!("the database returned the unknown failure outcome `{other}`"),
            ));
        }
    })
}

/// Converts the ids that a batch call returned into the result for one lease.
pub(crate) fn settled(lease: Lease, ids: &[MessageId]) -> Settled {
    if ids.contains(&lease.id) { Settled::Done } else { Settled::LeaseLost }
}

/// Dead-letters a leased message.
pub(crate) async fn dead_letter<C: Caller>(
    client: &C,
    queue: &QueueName,
    lease: Lease,
    reason: Reason,
    error: &Record,
) -> Result<Settled> {
    let error = payload::encode("error", error)?;
    let params: Params<'_> = &[&queue.as_str(), &lease.id, &lease.read_ct, &reason.as_str(), &Json(&error)];
    let answer: String =
        call::value(client, &format!("dead-letter a message in queue `{queue}`"), sql::DEAD_LETTER, params)
            .await?;
    Ok(if answer == "dead" { Settled::Done } else { Settled::LeaseLost })
}
