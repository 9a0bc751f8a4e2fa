//! Lists schedules.

use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use tokio_postgres::Row;

use super::missed::Missed;
use crate::error::Result;
use crate::message::MessageId;
use crate::sql;
use crate::sql::call::{self, Caller, column};
use crate::sql::wire::{Interval, RawJson};

/// A schedule and its status.
///
/// Neither `Debug` nor `Serialize` shows the message or its headers.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// Its name.
    #[serde(rename = "schedule")]
    pub name: String,
    /// Its state.
    pub state: ScheduleState,
    /// The expression.
    pub cron: String,
    /// The time zone of the expression.
    pub timezone: String,
    /// The queue that it sends to.
    pub queue: String,
    /// The next run. `None` if there is none, or if no worker has calculated it yet.
    pub next_at: Option<DateTime<Utc>>,
    /// The scheduled time of the last run that was sent.
    pub last_tick_at: Option<DateTime<Utc>>,
    /// When it last sent a message, on schedule or manually.
    pub last_sent_at: Option<DateTime<Utc>>,
    /// The id of the last message that it sent.
    #[serde(rename = "last_msg_id")]
    pub last_id: Option<MessageId>,
    /// How many messages it has sent.
    #[serde(rename = "sent")]
    pub sent_total: u64,
    /// The number of missed runs that were skipped.
    #[serde(rename = "skipped")]
    pub skipped_total: u64,
    /// The number of runs that were skipped because a message had the unique key.
    #[serde(rename = "overlaps", skip_serializing_if = "is_zero")]
    pub overlap_total: u64,
    /// The scheduled time of the last of those runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_overlap_at: Option<DateTime<Utc>>,
    /// The unique key of its messages.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique_key: Option<String>,
    /// The group key of its messages.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_key: Option<String>,
    /// The exclusive key of its messages.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclusive_key: Option<String>,
    /// The policy for missed runs.
    #[serde(flatten, serialize_with = "as_word_and_cap")]
    pub missed: Missed,
    /// How late a run can be before it counts as missed.
    #[serde(rename = "grace_ms", serialize_with = "as_millis")]
    pub grace: Duration,
    /// When it resumes automatically.
    pub paused_until: Option<DateTime<Utc>>,
    /// Why it is paused.
    #[debug(skip)]
    pub pause_reason: Option<String>,
    /// Why it cannot send.
    pub error: Option<String>,
    /// When the error began.
    pub error_at: Option<DateTime<Utc>>,
    /// The headers of its messages, as JSON text; `null` where it has none.
    #[debug(skip)]
    #[serde(skip)]
    pub headers: Box<RawValue>,
    /// Its message, as JSON text. This and the headers are `null` for a role with only the grant `read` or `operate`.
    #[debug(skip)]
    #[serde(skip)]
    pub body: Box<RawValue>,
}

fn as_word_and_cap<S: Serializer>(missed: &Missed, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    let (word, cap) = missed.to_sql();
    let mut fields = serializer.serialize_map(Some(2))?;
    fields.serialize_entry("missed", word)?;
    fields.serialize_entry("missed_cap", &matches!(missed, Missed::All { .. }).then_some(cap))?;
    fields.end()
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

fn as_millis<S: Serializer>(duration: &Duration, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).serialize(serializer)
}

impl ScheduleInfo {
    /// Says why a held or active schedule has not sent its latest run. For the CLI and the web UI.
    #[doc(hidden)]
    pub fn skip_reason(&self) -> Option<&'static str> {
        match self.state {
            ScheduleState::Held => Some("its application no longer declares it"),
            ScheduleState::Active if self.last_overlap_at > self.last_tick_at => {
                Some("the latest run was skipped, because its unique key was taken")
            }
            _ => None,
        }
    }
}

/// The state of a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ScheduleState {
    /// It is sending on schedule.
    Active,
    /// It is paused.
    Paused,
    /// It cannot send, and is being retried. See [`ScheduleInfo::error`].
    Failing,
    /// No worker has processed it yet.
    New,
    /// It has no more runs.
    Ended,
    /// It sends nothing, because its application no longer declares it.
    Held,
}

impl fmt::Display for ScheduleState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Active => "active",
            Self::Paused => "paused",
            Self::Failing => "failing",
            Self::New => "new",
            Self::Ended => "ended",
            Self::Held => "held",
        })
    }
}

/// All schedules, in order of name.
pub(super) async fn list<C: Caller>(client: &C) -> Result<Vec<ScheduleInfo>> {
    let what = "list the schedules";
    let null = || RawJson(RawValue::NULL.to_owned());
    let schedule = |row: &Row| {
        let state: String = column(row, "state", what)?;
        let missed: String = column(row, "missed", what)?;
        Ok(ScheduleInfo {
            name: column(row, "name", what)?,
            state: match state.as_str() {
                "active" => ScheduleState::Active,
                "paused" => ScheduleState::Paused,
                "new" => ScheduleState::New,
                "ended" => ScheduleState::Ended,
                "held" => ScheduleState::Held,
                _ => ScheduleState::Failing,
            },
            cron: column(row, "cron", what)?,
            timezone: column(row, "timezone", what)?,
            queue: column(row, "queue", what)?,
            next_at: column(row, "next_at", what)?,
            last_tick_at: column(row, "last_tick_at", what)?,
            last_sent_at: column(row, "last_sent_at", what)?,
            last_id: column(row, "last_msg_id", what)?,
            sent_total: call::count(row, "sent_ct", what)?,
            skipped_total: call::count(row, "skipped_ct", what)?,
            overlap_total: call::count(row, "overlap_ct", what)?,
            last_overlap_at: column(row, "last_overlap_at", what)?,
            unique_key: column(row, "unique_key", what)?,
            group_key: column(row, "group_key", what)?,
            exclusive_key: column(row, "exclusive_key", what)?,
            missed: Missed::from_sql(&missed, column(row, "missed_cap", what)?),
            grace: column::<Interval>(row, "grace", what)?.0,
            paused_until: column(row, "paused_until", what)?,
            pause_reason: column(row, "pause_reason", what)?,
            error: column(row, "error", what)?,
            error_at: column(row, "error_at", what)?,
            headers: column::<Option<RawJson>>(row, "headers", what)?.unwrap_or_else(null).0,
            body: column::<Option<RawJson>>(row, "message", what)?.unwrap_or_else(null).0,
        })
    };
    call::rows(client, what, sql::SCHEDULE_LIST, &[]).await?.iter().map(schedule).collect()
}
