//! Fires due schedules: decides which runs are sent and which were missed, and records the result.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use tokio_postgres::Row;

use super::cron::Cron;
use super::missed::Missed;
use crate::error::Result;
use crate::message::MessageId;
use crate::sql;
use crate::sql::call::{self, Caller, column};
use crate::sql::param::Params;
use crate::sql::wire::Interval;

/// The most runs that one step examines, so that a long backlog does not block the worker.
const MAX_SCANNED: usize = 2000;
/// The most messages that one transaction sends.
const MAX_SENT: usize = 1000;

/// A schedule that is due now or soon.
#[derive(Debug, Clone)]
pub(crate) struct Due {
    /// The database's clock.
    pub(crate) at: DateTime<Utc>,
    /// How long until it is due; zero if it is due now.
    pub(crate) due_in: Duration,
    pub(crate) name: String,
    pub(crate) revision: i64,
    cron: String,
    timezone: String,
    missed: Missed,
    grace: TimeDelta,
    /// The first run that was neither sent nor skipped. `None` if it has not been calculated yet.
    pub(crate) next_at: Option<DateTime<Utc>>,
    /// Since when the database has denied this worker the permission to fire it.
    pub(crate) refused_at: Option<DateTime<Utc>>,
}

/// A run that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fired {
    pub(crate) tick_at: DateTime<Utc>,
    pub(crate) id: MessageId,
}

/// The action to take for a due schedule.
#[derive(Debug, PartialEq, Eq)]
struct Step {
    ticks: Vec<DateTime<Utc>>,
    skipped: i64,
    next_at: Option<DateTime<Utc>>,
}

impl Due {
    fn read(row: &Row) -> Result<Self> {
        let what = "look up due schedules";
        let missed: String = column(row, "missed", what)?;
        Ok(Self {
            at: column(row, "at", what)?,
            due_in: column::<Interval>(row, "due_in", what)?.0,
            name: column(row, "name", what)?,
            revision: column(row, "revision", what)?,
            cron: column(row, "cron", what)?,
            timezone: column(row, "timezone", what)?,
            missed: Missed::from_sql(&missed, column(row, "missed_cap", what)?),
            grace: TimeDelta::from_std(column::<Interval>(row, "grace", what)?.0).unwrap_or(TimeDelta::MAX),
            next_at: column(row, "next_at", what)?,
            refused_at: None,
        })
    }

    /// Decides which runs up to the database's current time are sent, and which are skipped.
    ///
    /// Runs within the grace period are sent, and older ones follow the [`Missed`] policy. If the backlog is too long for
    /// one step, it skips only the runs that are too old in any case, and the next step continues.
    fn step(&self, cron: &Cron) -> Step {
        let Some(first) = self.next_at else {
            let next_at = cron.next_after(self.refused_at.unwrap_or(self.at));
            return Step { ticks: Vec::new(), skipped: 0, next_at };
        };
        let mut ticks = Vec::new();
        let mut next_at = Some(first);
        while let Some(tick) = next_at.filter(|tick| *tick <= self.at && ticks.len() < MAX_SCANNED) {
            ticks.push(tick);
            next_at = cron.next_after(tick);
        }
        let sees_all = next_at.is_none_or(|next| next > self.at);
        let missed = ticks.iter().take_while(|tick| **tick < self.at - self.grace).count();
        // A schedule can be due without a run, as at the end of a pause.
        let is_all_missed = missed > 0 && missed == ticks.len();
        // The latest run is only late if this worker would have sent it in time, but was refused.
        let was_refused =
            self.refused_at.zip(ticks.last()).is_some_and(|(at, last)| at - *last <= self.grace);
        let made_up_for = match self.missed {
            Missed::Skip => usize::from(is_all_missed && was_refused),
            // A run that is sent on time also covers the missed ones.
            Missed::Once => usize::from(is_all_missed),
            Missed::All { cap } => missed.min(cap.into()),
        };
        let skipped = missed - made_up_for;
        ticks.drain(..skipped);
        if is_all_missed && !sees_all {
            next_at = ticks.first().copied().or(next_at);
            ticks.clear();
        } else if ticks.len() > MAX_SENT {
            next_at = Some(ticks[MAX_SENT]);
            ticks.truncate(MAX_SENT);
        }
        Step { ticks, skipped: i64::try_from(skipped).unwrap_or(i64::MAX), next_at }
    }

    /// Sends the due runs and advances the schedule. Nothing is sent if another worker did so first.
    pub(crate) async fn fire<C: Caller>(&self, client: &C) -> Result<Vec<Fired>> {
        let what = format!("fire schedule `{}`", self.name);
        let cron = match self.next_at {
            Some(_) => Cron::in_use(&self.cron, &self.timezone)?,
            None => Cron::new(&self.cron, &self.timezone)?,
        };
        let step = self.step(&cron);
        let params: Params<'_> =
            &[&self.name, &self.revision, &self.next_at, &step.ticks, &step.next_at, &step.skipped];
        let rows = call::rows(client, &what, sql::FIRE, params).await?;
        let fired = |row: &Row| {
            Ok(Fired { tick_at: column(row, "tick_at", &what)?, id: column(row, "msg_id", &what)? })
        };
        rows.iter().map(fired).collect()
    }

    /// Records why the schedule cannot be fired.
    pub(crate) async fn failed<C: Caller>(&self, client: &C, error: &str, retry_in: Duration) -> Result<()> {
        let params: Params<'_> = &[&self.name, &self.revision, &error, &Interval(retry_in)];
        call::rows(client, "record a schedule's error", sql::SCHEDULE_FAILED, params).await.map(|_| ())
    }
}

/// Looks up a schedule by its name, due or not.
pub(crate) async fn due<C: Caller>(client: &C, name: &str) -> Result<Vec<Due>> {
    let rows = call::rows(client, "look up due schedules", sql::DUE_SCHEDULES, &[&1, &name]).await?;
    rows.iter().map(Due::read).collect()
}

/// Lists the due and upcoming schedules that a worker of these queues may fire.
pub(crate) async fn due_for<C: Caller>(client: &C, queues: &[&str], qty: i32) -> Result<Vec<Due>> {
    let rows = call::rows(client, "look up due schedules", sql::DUE_FOR, &[&queues, &qty]).await?;
    rows.iter().map(Due::read).collect()
}

/// Like [`due_for`], but never lists the schedules of other queues.
pub(crate) async fn due_in<C: Caller>(client: &C, queues: &[&str], qty: i32) -> Result<Vec<Due>> {
    let rows = call::rows(client, "look up due schedules", sql::DUE_IN, &[&queues, &qty]).await?;
    rows.iter().map(Due::read).collect()
}

#[cfg(test)]
mod tests;
