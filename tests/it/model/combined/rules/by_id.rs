//! The rules of `reschedule`, `cancel_with_undo` and `redrive_family`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::super::jobs::{CHILDREN, JobStep, StepState};
use super::super::step::{Filter, Redrive, RedriveFunction, operation_id};
use super::super::world::{Id, Message, Queue, Stage, World};
use super::{Check, Verdict};

impl Check<'_> {
    /// A key names its holder, or else the newest queued message that has it.
    pub(super) fn reschedule_by_key(&mut self, key: u8, delay: i64) -> Verdict {
        let (queue, row) = (self.queue, &self.rows[0]);
        let named = |world: &World| {
            let copies = world.queued(queue).filter(|m| m.key == Some(key));
            copies.max_by_key(|m| (m.observed.holds_key, m.id)).map(|m| m.id)
        };
        let id = row["msg_id"].as_i64().map(|msg_id| Id(queue, msg_id));
        ensure!(self.may_have_seen(|world| named(world) == id), "the key has named the wrong message\n{row}");
        let Some(id) = id else {
            ensure!(row["outcome"] == "missing", "a key without a message returned {row}");
            return Ok(());
        };
        self.reschedule(id, &row["outcome"], delay)
    }

    pub(super) fn reschedule(&mut self, id: Id, outcome: &Value, delay: i64) -> Verdict {
        let due = self.now.plus(delay);
        if outcome == "missing" {
            ensure!(self.may_miss(|world| world.get_queued(id).is_some()), "{id} was not found");
            return Ok(());
        }
        let message = self.existing(id)?;
        let expected = if message.lease.is_some() {
            "running"
        } else if !message.waits_for.is_empty() && message.due.is_after(self.now) {
            "suspended"
        } else {
            "rescheduled"
        };
        ensure!(outcome == expected, "rescheduling {id} returned {outcome} instead of {expected}");
        if expected != "rescheduled" {
            return Ok(());
        }
        ensure!(!message.is_expired(due), "{id} was rescheduled beyond its deadline");
        if delay == 0 {
            self.make_due(id);
            return Ok(());
        }
        let stays_first = message.observed.stage == Stage::Head && message.observed.read_ct > 0;
        if message.is_in_group() && !stays_first {
            self.message_mut(id).position = self.new_position(due);
        }
        self.message_mut(id).due = due;
        Ok(())
    }

    pub(super) fn may_expire_within(&self, delay: i64) -> bool {
        self.before.get_queued(self.target()).is_some_and(|m| m.is_expired(self.now.plus(delay)))
    }

    pub(super) fn may_copy_expire_within(&self, key: u8, delay: i64) -> bool {
        self.before.queued(self.queue).any(|m| m.key == Some(key) && m.is_expired(self.now.plus(delay)))
    }

    pub(super) fn cancel_with_undo(&mut self, operation: i64) -> Verdict {
        let id = self.target();
        if self.rows[0] == false || self.rows[0] == 0 {
            ensure!(self.may_miss(|world| world.get_queued(id).is_some()), "{id} was not cancelled");
            return Ok(());
        }
        self.cancel(id, Some(operation_id(operation)))
    }

    /// A wait that is open joins a parent and its children. One that has failed may join them, and is then reopened.
    pub(super) fn redrive_family(&mut self) -> Verdict {
        let redrive = Redrive {
            function: RedriveFunction::Batch,
            filter: Filter::All,
            qty: usize::MAX,
            delay: None,
            to_other_queue: false,
            restart: None,
        };
        let mut retried = Vec::new();
        for queue in Queue::ALL {
            self.queue = queue;
            retried.extend(self.retry_removed(&redrive)?);
        }
        self.queue = self.statement.queue;
        ensure!(self.rows.len() == retried.len(), "the call has not returned each retried job");
        let related = self.family(|step| step.state != StepState::Done);
        for message in &retried {
            ensure!(related.contains(&message.id), "{} was retried, but is not in the family", message.id);
            // Children are retried first, so the IDs do not give the order within a group.
            self.message_mut(message.id).position.ahead_of.clear();
            self.reopen_children(message);
        }
        for id in self.family(|step| step.state == StepState::Open) {
            ensure!(!self.after.messages[&id].is_dead, "{id} is in the family, but was not retried");
        }
        if retried.len() > 1 {
            self.situations.push("retried_family");
        }
        Ok(())
    }

    pub(super) fn may_reject_family(&self) -> bool {
        let has_rival =
            |m: &Message| self.before.dead(m.id.0).any(|other| other.id != m.id && other.key == m.key);
        let family = self.family(|step| step.state != StepState::Done);
        let mut keyed =
            family.iter().map(|id| &self.before.messages[id]).filter(|m| m.is_dead && m.key.is_some());
        keyed.any(|m| has_rival(m) || self.before.is_key_in_use(m.id.0, m.key, self.now))
    }

    fn reopen_children(&mut self, parent: &Message) {
        for name in CHILDREN {
            let step = self.before.steps.get(&(parent.job, name));
            if step.is_some_and(|step| step.state == StepState::Failed)
                && self.written_steps(parent.id).contains(&name)
            {
                self.step_mut(parent, name).reopen();
            }
        }
    }

    /// The target, and the jobs that are connected to it by such steps.
    fn family(&self, joins: impl Fn(&JobStep) -> bool) -> BTreeSet<Id> {
        let awaits = |parent: &Message, child: &Message| {
            self.before
                .steps_of(parent.job)
                .any(|(_, step)| joins(step) && step.children.contains(&child.job.n))
        };
        let mut family = BTreeSet::new();
        let mut pending = Vec::from_iter(self.before.messages.get(&self.target()));
        while let Some(job) = pending.pop() {
            if family.insert(job.id) {
                pending.extend(self.before.messages.values().filter(|m| awaits(job, m) || awaits(m, job)));
            }
        }
        family
    }
}
