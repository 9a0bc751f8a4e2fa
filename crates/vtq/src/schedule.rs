//! Recurring messages.
//!
//! Define a [`Schedule`] with a cron expression or an interval, and add it with [`Vtq::schedule_add`]. A running [`Worker`](crate::Worker)
//! sends its messages.

mod cron;
mod due;
mod expression;
mod info;
mod interval;
mod missed;
mod runs;
mod zone;

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::{Map, Value};
use tokio_postgres::types::FromSqlOwned;

pub use self::cron::Cron;
pub(crate) use self::due::{Due, due, due_for, due_in};
pub use self::info::{ScheduleInfo, ScheduleState};
#[doc(hidden)]
pub use self::interval::readable;
pub use self::missed::Missed;
pub use self::runs::{Run, RunOutcome, ScheduleOutcome};
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::message::{KIND_HEADER, MessageId, payload};
use crate::name::QueueName;
use crate::queue::backoff::Backoff;
use crate::queue::options::Created;
pub use crate::queue::reschedule::{DueTime, RescheduleOutcome};
use crate::queue::send::{Keys, Outgoing, SendOptions};
use crate::sql;
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::wire::{Interval, Json};

/// Returns the expression for a fixed interval, which must be whole seconds from 1 s to 365 days.
///
/// # Examples
/// ```
/// # use std::time::Duration;
/// use vtq::schedule::{Schedule, every};
///
/// let schedule = Schedule::new("sync", every(Duration::from_secs(90 * 60)), "feeds", vtq::Outgoing::new(&())?);
/// # Ok::<(), vtq::Error>(())
/// ```
pub fn every(interval: Duration) -> String {
    format!("@every {}s", interval.as_secs_f64())
}

/// A message that is sent at each occurrence of a cron expression, or at [`every`] interval.
///
/// `Debug` shows the timing, but not the payload.
#[derive(derive_more::Debug, Clone)]
pub struct Schedule {
    name: String,
    cron: String,
    timezone: String,
    queue: String,
    #[debug(skip)]
    message: Outgoing,
    /// `None` selects the database's default.
    missed: Option<Missed>,
    grace: Duration,
    #[debug(skip)]
    headers: Map<String, Value>,
    /// The kind of a typed job. It is separate from `headers`, which the caller may replace.
    kind: Option<&'static str>,
    /// The headers and the keys that a typed job declares. `headers` and `keys` override them.
    #[debug(skip)]
    job_headers: Map<String, Value>,
    #[debug(skip)]
    job_keys: Keys,
    delay: Option<Duration>,
    priority: Option<i16>,
    max_attempts: Option<u16>,
    #[debug(skip)]
    policy: Map<String, Value>,
    expires_in: Option<Duration>,
    #[debug(skip)]
    keys: Keys,
    /// The digest of the manifest that declares it.
    code: Option<String>,
}

impl Schedule {
    /// Creates a schedule from a unique name, a cron expression, a queue and a message.
    ///
    /// The expression uses UTC unless a [`timezone`](Self::timezone) is set. The schedule is validated when it is added.
    pub fn new(
        name: impl Into<String>,
        cron: impl Into<String>,
        queue: impl Into<String>,
        message: Outgoing,
    ) -> Self {
        Self {
            name: name.into(),
            cron: cron.into(),
            timezone: "UTC".into(),
            queue: queue.into(),
            message,
            missed: None,
            grace: Duration::from_secs(60),
            headers: Map::new(),
            kind: None,
            job_headers: Map::new(),
            job_keys: Keys::default(),
            delay: None,
            priority: None,
            max_attempts: None,
            policy: Map::new(),
            expires_in: None,
            keys: Keys::default(),
            code: None,
        }
    }

    /// Sets the IANA time zone of the expression. Default: UTC.
    pub fn timezone(mut self, timezone: impl Into<String>) -> Self {
        self.timezone = timezone.into();
        self
    }

    /// Sets the policy for missed runs. Default: [`Missed::Once`].
    pub fn missed(mut self, missed: Missed) -> Self {
        self.missed = Some(missed);
        self
    }

    /// Sets how late a run can be before it counts as missed, 1 s to 36500 days. Default: 1 min.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Sets the headers. Keys that start with `vtq_` are rejected, except [`KIND_HEADER`].
    pub fn headers(mut self, headers: Map<String, Value>) -> Self {
        self.headers = headers;
        self
    }

    /// Applies what the type of a job declares.
    pub(crate) fn of_job_type(self, kind: Option<&'static str>, declared: SendOptions) -> Self {
        Self {
            kind,
            delay: declared.delay,
            priority: declared.priority,
            max_attempts: declared.max_attempts,
            policy: declared.policy(),
            job_headers: declared.headers,
            job_keys: declared.keys,
            ..self
        }
    }

    /// Replaces the backoff and the timeout with the `policy` argument of `vtq.send`. For `vtq migrate --manifest`.
    #[doc(hidden)]
    pub fn policy(mut self, policy: Map<String, Value>) -> Self {
        self.policy = policy;
        self
    }

    /// Marks the schedule as part of a manifest, so that it is held once no code declares it. For the CLI.
    #[doc(hidden)]
    pub fn declared_by(mut self, code: Option<&str>) -> Self {
        self.code = code.map(str::to_owned);
        self
    }

    /// Delays each message by up to 36500 days after it is sent. Default: no delay.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = Some(delay);
        self
    }

    /// Sets the priority of the messages. Default: 0, or the queue's last level if it has no level 0.
    pub fn priority(mut self, priority: i16) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Sets the maximum number of attempts, including the first, 1 to 32767. Default: the queue's.
    pub fn max_attempts(mut self, max_attempts: u16) -> Self {
        self.max_attempts = Some(max_attempts);
        self
    }

    /// Sets the backoff of the messages. Default: the queue's.
    pub fn backoff(mut self, backoff: &Backoff) -> Self {
        self.policy.insert("backoff".into(), backoff.json());
        self
    }

    /// Sets the time limit of one attempt, or `None` for no limit. Default: the queue's.
    pub fn timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        let seconds = timeout.into().map(|limit| limit.as_secs_f64());
        self.policy.insert("timeout".into(), seconds.into());
        self
    }

    /// Makes each message expire this long after it is sent.
    pub fn expires_in(mut self, duration: Duration) -> Self {
        self.expires_in = Some(duration);
        self
    }

    /// Skips a run while a queued message has this key, such as the previous run. [`ScheduleInfo::overlap_total`] counts
    /// the skipped runs.
    pub fn unique_key(mut self, key: impl Into<String>) -> Self {
        self.keys.unique = Some(key.into());
        self
    }

    /// Adds the messages to a group, so that each run waits for the previous one.
    pub fn group_key(mut self, key: impl Into<String>) -> Self {
        self.keys.group = Some(key.into());
        self
    }

    /// Sets the [exclusive key](crate::SendOptions::exclusive_key) of the messages. It cannot be combined with a group.
    pub fn exclusive_key(mut self, key: impl Into<String>) -> Self {
        self.keys.exclusive = Some(key.into());
        self
    }
}

/// Schedules. A missing schedule is reported as [`ErrorKind::ScheduleNotFound`](crate::ErrorKind::ScheduleNotFound).
impl Vtq {
    /// Adds a schedule, or updates the schedule with the same name.
    ///
    /// An existing schedule keeps its pause and its counters. It also keeps its next run if the expression and the time
    /// zone are unchanged, so adding it at every startup misses no runs.
    ///
    /// If the expression or the zone changes, the runs that were due are sent first, as the previous definition and its
    /// [`Missed`] policy specify. A worker sends them instead if the schedule is paused or this role may not send.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if the expression, the time zone or an option is
    /// invalid. `QueueNotFound` if the queue does not exist.
    /// # SQL
    /// `vtq.schedule_add_v2`
    pub async fn schedule_add(&self, schedule: &Schedule) -> Result<Created> {
        let cron = Cron::new(&schedule.cron, &schedule.timezone)?;
        QueueName::new(&schedule.queue)?;
        // The database accepts only the canonical spelling of the zone.
        let schedule = &schedule.clone().timezone(cron.timezone());
        let client = self.first().await?.client().await?;
        client.bounded("add a schedule", add(&*client, schedule)).await
    }

    /// Lists the schedules, in order of name.
    ///
    /// # SQL
    /// `vtq.schedule_list_v2`
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>> {
        let client = self.first().await?.client().await?;
        client.bounded("list the schedules", info::list(&*client)).await
    }

    /// Pauses a schedule until [`schedule_resume`](Self::schedule_resume) is called or `until` passes. Returns `false` if
    /// it was already paused.
    ///
    /// # SQL
    /// `vtq.schedule_pause`
    pub async fn schedule_pause(
        &self,
        name: &str,
        reason: Option<&str>,
        until: Option<DateTime<Utc>>,
    ) -> Result<bool> {
        let what = format!("pause schedule `{name}`");
        self.value_on_first(&what, sql::SCHEDULE_PAUSE, &[&name, &reason, &until]).await
    }

    /// Resumes a schedule. Only [`Missed::All`] sends the runs of the pause. Returns `false` if it was not paused.
    ///
    /// # SQL
    /// `vtq.schedule_resume`
    pub async fn schedule_resume(&self, name: &str) -> Result<bool> {
        let what = format!("resume schedule `{name}`");
        self.value_on_first(&what, sql::SCHEDULE_RESUME, &[&name]).await
    }

    /// Sends a schedule's message immediately, even if the schedule is paused. Scheduled runs are not affected.
    ///
    /// # Errors
    /// [`ErrorKind::KeyTaken`](crate::ErrorKind::KeyTaken) if a queued message has the schedule's unique key.
    /// # SQL
    /// `vtq.schedule_run`
    pub async fn schedule_run(&self, name: &str) -> Result<MessageId> {
        let what = format!("run schedule `{name}`");
        self.value_on_first(&what, sql::SCHEDULE_RUN, &[&name]).await
    }

    /// Removes a schedule, but not the messages that it has sent. Returns `false` if it did not exist.
    ///
    /// # SQL
    /// `vtq.schedule_remove`
    pub async fn schedule_remove(&self, name: &str) -> Result<bool> {
        let what = format!("remove schedule `{name}`");
        self.value_on_first(&what, sql::SCHEDULE_REMOVE, &[&name]).await
    }

    /// Runs a statement that returns one value on the first shard, which holds the schedules.
    async fn value_on_first<T: FromSqlOwned>(
        &self,
        what: &str,
        statement: &str,
        params: Params<'_>,
    ) -> Result<T> {
        let client = self.first().await?.client().await?;
        client.bounded(what, call::value(&*client, what, statement, params)).await
    }
}

/// Adds or updates a schedule, and calculates its next run without waiting for a worker.
async fn add<C: Caller>(client: &C, schedule: &Schedule) -> Result<Created> {
    let what = format!("add schedule `{}`", schedule.name);
    let keys = schedule.keys.clone().or(schedule.job_keys.clone());
    let mut headers = schedule.job_headers.clone();
    headers.extend(schedule.headers.clone());
    headers.extend(schedule.kind.map(|kind| (KIND_HEADER.to_owned(), kind.into())));
    let headers = payload::encode_unless_empty("headers", &headers)?;
    let policy = payload::encode_unless_empty("policy", &schedule.policy)?;
    let (missed, cap) = schedule.missed.map_or(("default", 100), Missed::to_sql);
    let params: Params<'_> = &[
        &schedule.name,
        &schedule.cron,
        &schedule.queue,
        &Json(&schedule.message.body),
        &schedule.timezone,
        &missed,
        &cap,
        &Interval(schedule.grace),
        &headers.as_deref().map(Json),
        &schedule.delay.map(Interval),
        &schedule.priority.map(i32::from),
        &schedule.max_attempts.map(i32::from),
        &policy.as_deref().map(Json),
        &schedule.expires_in.map(Interval),
        &keys.unique,
        &keys.group,
        &keys.exclusive,
    ];
    let is_new: bool = match &schedule.code {
        None => call::value(client, &what, sql::SCHEDULE_ADD, params).await?,
        Some(code) => call::value(client, &what, sql::SCHEDULE_DECLARE, &[params, &[code]].concat()).await?,
    };
    let stored = match due(client, &schedule.name).await {
        // The owner's functions have confirmed or written the schedule for this role. A worker computes its first run.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
        stored => stored?,
    };
    for new in stored.iter().filter(|due| due.next_at.is_none()) {
        new.fire(client).await?;
        if !is_new {
            send_backlog(client, &schedule.name).await;
        }
    }
    Ok(if is_new { Created::New } else { Created::Existing })
}

/// Sends the runs that were due when a schedule was changed.
///
/// The change is already committed, and workers send whatever remains, so a failure here is only logged.
async fn send_backlog<C: Caller>(client: &C, name: &str) {
    let send = async {
        let mut previous = None;
        // Each step advances `next_at`, unless a worker has locked the schedule and is sending the same runs.
        while let Some(step) = due(client, name).await?.pop()
            && step.due_in.is_zero()
            && step.next_at != previous
        {
            previous = step.next_at;
            step.fire(client).await?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = send.await {
        tracing::warn!("a worker will send the runs of schedule `{name}` that were due: {error}");
    }
}
