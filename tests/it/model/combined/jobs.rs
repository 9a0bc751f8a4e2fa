//! The model of jobs with steps: the steps that a history implies, compared with `vtq.steps`.
//!
//! The model stores steps by job, not by ID. So a step that stays behind in a move, or that another message inherits, is a difference.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::history::STEP;
use super::world::{BatchEvent, Id, Message, Span, Time, World};

/// The name of a step determines its kind.
pub(super) type Name = &'static str;

pub(super) const CHECKPOINTS: [Name; 2] = ["checkpoint 1", "checkpoint 2"];
pub(super) const SIGNALS: [Name; 2] = ["signal 1", "signal 2"];
pub(super) const CHILDREN: [Name; 2] = ["children 1", "children 2"];
pub(super) const SLEEP: Name = "sleep";
pub(super) const ANY: Name = "any";
/// A step with attempts, whose function never succeeds.
pub(super) const TRIES: Name = "failure";

pub(super) fn kind(name: Name) -> &'static str {
    name.split(' ').next().unwrap()
}

/// What stays the same when a message changes its ID or its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Job {
    /// The number of the payload that was sent.
    pub(super) n: i64,
    /// The operation that has retried it from the start or from a step, or 0.
    pub(super) run: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StepState {
    Open,
    Done,
    TimedOut,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobStep {
    pub(super) state: StepState,
    /// The results of children are also kept after a timeout or a failure. A failed checkpoint has its error.
    pub(super) value: Value,
    pub(super) due: Option<Span>,
    pub(super) ended_at: Option<Span>,
    pub(super) among: Vec<Name>,
    /// The payload numbers of the children. The first is also the ID of their batch.
    pub(super) children: Vec<i64>,
    pub(super) was_awaited: bool,
    pub(super) was_reopened: bool,
    pub(super) added_at: Span,
    /// The run that has added it.
    pub(super) added_in: i64,
    /// When it last suspended the job.
    pub(super) awaited_at: Option<Span>,
}

impl JobStep {
    pub(super) fn end(&mut self, state: StepState, value: Value, now: Span) {
        (self.state, self.value, self.ended_at) = (state, value, Some(now));
    }

    pub(super) fn reopen(&mut self) {
        (self.state, self.due, self.was_reopened) = (StepState::Done, None, true);
        if self.value.is_null() {
            (self.state, self.ended_at) = (StepState::Open, None);
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.state, StepState::Failed | StepState::TimedOut)
    }

    /// The batch of its children, unless it has their results.
    pub(super) fn unfinished_batch(&self) -> Option<i64> {
        self.children.first().copied().filter(|_| self.value.is_null())
    }

    pub(super) fn shown(&self) -> Shown {
        let value = if self.state == StepState::Done { self.value.clone() } else { Value::Null };
        Shown { state: self.state, value }
    }
}

/// A step as a handler sees it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Shown {
    pub(super) state: StepState,
    pub(super) value: Value,
}

/// An ID whose message has been moved or removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Former {
    pub(super) job: Job,
    /// Its result, if it has succeeded.
    pub(super) result: Option<Value>,
}

/// A row of `model.steps`, which `jobs.sql` defines.
#[derive(Debug, Deserialize)]
pub(super) struct Observed {
    queue: String,
    msg_id: i64,
    name: String,
    #[serde(flatten)]
    shown: Shown,
    due: Option<Time>,
    is_waiting: bool,
}

impl World {
    pub(super) fn steps_of(&self, job: Job) -> impl Iterator<Item = (Name, &JobStep)> {
        self.steps.iter().filter(move |(key, _)| key.0 == job).map(|(key, step)| (key.1, step))
    }

    /// The steps of a job, with those that a retry from the start has hidden.
    pub(super) fn steps_of_all_runs(&self, job: Job) -> impl Iterator<Item = (Name, &JobStep)> {
        self.steps.iter().filter(move |(key, _)| key.0.n == job.n).map(|(key, step)| (key.1, step))
    }

    pub(super) fn message_of(&self, job: Job) -> Option<&Message> {
        self.messages.values().find(|m| m.job.n == job.n)
    }

    /// Whether a send treats the job as if it were in flight.
    pub(super) fn was_suspended(&self, job: Job) -> bool {
        self.steps_of(job).any(|(_, step)| step.was_awaited)
    }

    /// Whether another payload could find steps or signals that were meant for this one.
    pub(super) fn has_begun(&self, job: Job) -> bool {
        job.run != 0 || self.steps_of_all_runs(job).next().is_some()
    }

    /// The message that a signal to this ID must reach.
    pub(super) fn addressee(&self, id: Id) -> Option<&Message> {
        self.messages.get(&id).or_else(|| self.message_of(self.former.get(&id)?.job))
    }

    /// The result of a job, if it has succeeded.
    pub(super) fn result_of(&self, n: i64) -> Option<Value> {
        self.former.values().filter(|f| f.job.n == n).find_map(|f| f.result.clone())
    }

    /// The open steps of a job whose children have all left their queues.
    pub(super) fn drained_steps(&self, job: Job) -> impl Iterator<Item = (Name, &JobStep)> {
        self.steps_of(job).filter(|(_, step)| {
            step.state == StepState::Open
                && step.unfinished_batch().is_some_and(|batch| self.batch_counts(batch)[1] == 0)
        })
    }

    /// A signal on which a message is suspended.
    pub(super) fn awaited_signal(&self, message: &Message) -> Option<Name> {
        let is_open = |name| self.steps.get(&(message.job, name)).is_some_and(|s| s.state == StepState::Open);
        message
            .waits_for
            .iter()
            .copied()
            .find(|name| !message.is_dead && kind(name) == "signal" && is_open(*name))
    }

    /// The results of a step's children, if all have succeeded.
    pub(super) fn results(&self, step: &JobStep) -> Option<Value> {
        let results: Option<Vec<Value>> = step.children.iter().map(|n| self.result_of(*n)).collect();
        let [total, _, succeeded, ..] = self.batch_counts(step.children[0]);
        results.filter(|_| total == succeeded).map(|results| json!(results))
    }
}

/// Checks the committed state.
pub(super) fn check(world: &World, observed: &[Observed], now: Time) -> Result<(), String> {
    let mut rows: BTreeMap<_, _> = observed.iter().map(|o| ((&*o.queue, o.msg_id, &*o.name), o)).collect();
    for message in world.messages.values() {
        let id = message.id;
        for (name, step) in world.steps_of(message.job) {
            let Some(row) = rows.remove(&(world.entry(id.0).name, id.1, name)) else {
                return Err(format!("{id} has lost a step\n{name}"));
            };
            let is_due_right = match (step.due, row.due) {
                (Some(span), Some(due)) => (span.from..span.to + STEP).contains(&due),
                (expected, due) => expected.is_none() && due.is_none(),
            };
            let is_awaited = !message.is_dead && message.waits_for.contains(&name);
            let violation = match () {
                () if row.shown != step.shown() => "has a step with the wrong state or value",
                () if !is_due_right => "has a step with the wrong timeout",
                () if !is_awaited => continue,
                () if row.is_waiting != (step.state == StepState::Open) => "is not shown as waiting",
                () if step.state != StepState::Open && message.due.is_after(Span::at(now)) => {
                    "is still suspended on a step that has ended"
                }
                () => continue,
            };
            return Err(format!("{id} {violation}\n{row:?} instead of {step:?}"));
        }
    }
    rows.values()
        .next()
        .map_or(Ok(()), |row| Err(format!("a message has a step that is not its own\n{row:?}")))
}

/// Checks that no job waits for children that have all ended. The queues were swept, and the running parents have loaded their steps.
pub(super) fn check_children_ended(world: &World, now: Time) -> Result<(), String> {
    for message in world.messages.values() {
        for (name, step) in world.steps_of(message.job) {
            let Some(batch) = step.unfinished_batch().filter(|batch| world.batch_counts(*batch)[1] == 0)
            else {
                continue;
            };
            // A parent that was retried or restored learns it when it next loads its steps.
            let was_away = step.was_reopened || message.was_restored || message.dead_at.is_some();
            let is_waiting =
                !message.is_dead && message.waits_for.contains(&name) && message.due.is_after(Span::at(now));
            let has_loaded = message.lease.is_some_and(|lease| !lease.is_interrupted);
            let may_wait = step.state != StepState::Open || was_away && !is_waiting && !has_loaded;
            if !may_wait || world.results(step).is_some() {
                return Err(format!(
                    "{} was not told that its children have ended\nbatch {batch}",
                    message.id
                ));
            }
        }
    }
    Ok(())
}

/// Checks that the run that has started each queued child still exists. The queues were swept.
pub(super) fn check_no_orphans(world: &World) -> Result<(), String> {
    for child in world.messages.values().filter(|m| !m.is_dead) {
        let Some((batch, (job, _))) = child.batch.and_then(|b| Some((b, world.step_of_batch(b)?))) else {
            continue;
        };
        // A parent may succeed or be superseded without waiting, and an operator may restore a child alone.
        let may_remain = world.message_of(job).is_some_and(|parent| parent.job == job)
            || world.result_of(job.n).is_some()
            || world.superseded_jobs.contains(&job.n)
            || world
                .batch_events
                .iter()
                .any(|event| event.0 == batch && matches!(event.1, BatchEvent::Adopted(_)));
        if world.is_orphan(child) || !may_remain {
            return Err(format!("{} has survived the end of its parent's run and a sweep", child.id));
        }
    }
    Ok(())
}
