//! The rules that each call must follow, and the call's effect on the model's state.
//!
//! A safety rule applies to every call. It is violated if it fails in all the states that the call may have seen. A call
//! that no other transaction has disturbed must also do everything that the model predicts.

/// Returns a violation unless the condition is true.
macro_rules! ensure {
    ($condition:expr, $($violation:tt)+) => {
        let is_satisfied: bool = $condition;
        if !is_satisfied {
            return Err(format!($($violation)+));
        }
    };
}

mod archive;
mod batch;
mod bulk;
mod by_id;
mod children;
mod copies;
mod held_keys;
mod orphans;
mod paced;
mod queue;
mod read;
mod redrive;
mod restart;
mod rows;
mod send;
mod settle;
mod steps;
mod tries;
mod undo;

use std::iter;

use serde_json::{Value, json};

pub(super) use self::queue::may_miss_queue;
use super::change::Changes;
use super::database::Response;
use super::jobs::Former;
use super::order::{Position, serial};
use super::statement::Statement;
use super::step::{Call, Redrive, RedriveFunction, UNIQUE_FOR};
use super::transactions::{Visibility, Writes};
use super::world::{BatchEvent, Id, KeyEvent, Message, Queue, Saved, Span, Stage, Time, World};

type Verdict<T = ()> = Result<T, String>;

/// The check of one call.
pub(super) struct Check<'a> {
    statement: &'a Statement,
    queue: Queue,
    rows: &'a [Value],
    changes: &'a Changes,
    visibility: &'a Visibility,
    is_alone: bool,
    /// The number of earlier batches of this operation, unless something else has changed the queues meanwhile.
    undisturbed_batch_ct: Option<usize>,
    now: Span,
    before: &'a World,
    after: World,
    position_ct: i64,
    situations: Vec<&'static str>,
}

impl<'a> Check<'a> {
    pub(super) fn new(
        statement: &'a Statement,
        response: &'a Response,
        visibility: &'a Visibility,
        now: Time,
        undisturbed_batch_ct: Option<usize>,
    ) -> Self {
        Self {
            statement,
            queue: statement.queue,
            rows: &response.rows,
            changes: &response.changes,
            visibility,
            is_alone: visibility.is_alone,
            undisturbed_batch_ct,
            now: Span { from: statement.started_at, to: now },
            before: &visibility.latest,
            after: visibility.latest.clone(),
            position_ct: 0,
            situations: Vec::new(),
        }
    }

    /// Returns the state after the call, and the words of `coverage::SITUATIONS` that it has met. With `has_result`, it has passed the message's ID as its result.
    pub(super) fn run(mut self, has_result: bool) -> Verdict<(World, Vec<&'static str>)> {
        self.accept_resumed_parents();
        match &self.statement.call {
            Call::Send(send) => self.send(send)?,
            Call::Publish { send, receivers, offset } => self.publish(send, receivers, *offset)?,
            Call::Resend { offset, .. } => self.resend(*offset)?,
            Call::PurgeArchived { .. } => self.purge_archived()?,
            Call::Read { reader, qty } => self.read(*reader, *qty)?,
            Call::Settle { outcome, .. } => self.settle(*outcome)?,
            Call::PgmqDelete { .. } => self.remove_one(true)?,
            Call::Cancel { .. } => self.remove_one(false)?,
            Call::PgmqSetVt { delay, .. } => self.set_vt(*delay),
            Call::Batch(batch, call) => self.batch(*batch, call)?,
            Call::Handle { request, is_engine, .. } => self.handle(request, *is_engine)?,
            Call::Signal { name, value, .. } => self.signal(self.target(), &self.rows[0], name, *value)?,
            Call::SignalByKey { key, name, value } => self.signal_by_key(*key, name, *value)?,
            Call::Import { new_n, .. } => self.import(*new_n)?,
            Call::Sweep => self.sweep_orphans()?,
            Call::DropSteps | Call::ExpireSteps => {}
            Call::Maintain => {
                ensure!(self.rows[0].get("errors").is_none(), "maintenance failed: {}", self.rows[0]);
                self.sweep_orphans()?;
            }
            Call::SetLimit(limit) => self.after.options[self.queue as usize].exclusive_limit = *limit,
            Call::SetPausing(pauses) => self.after.options[self.queue as usize].pauses_groups = *pauses,
            Call::Reschedule { delay, .. } => self.reschedule(self.target(), &self.rows[0], *delay)?,
            Call::RescheduleByKey { key, delay } => self.reschedule_by_key(*key, *delay)?,
            Call::CancelWithUndo { operation, .. } => self.cancel_with_undo(*operation)?,
            Call::RedriveFamily { .. } => self.redrive_family()?,
            Call::RunNow(selection) => self.run_now(*selection)?,
            Call::CancelAll { filter, qty, operation } => self.cancel_all(*filter, *qty, *operation)?,
            Call::MoveAll { filter, qty, operation } => self.move_all(*filter, *qty, *operation)?,
            Call::Redrive(redrive) => self.redrive(redrive)?,
            Call::Purge { .. } => self.purge_one()?,
            Call::PurgeAll { filter, qty, operation } => self.purge_all(*filter, *qty, *operation)?,
            Call::Undo { operation, qty } => self.undo(*operation, *qty)?,
            Call::PurgeQueue => self.purge_queue()?,
            Call::DropQueue => self.drop_queue()?,
            Call::CreateQueue => self.create_queue()?,
            Call::RenameQueue(name) => self.rename_queue(name),
            Call::StartRedrive { redrive, is_slow } => self.start_redrive(*redrive, *is_slow)?,
            Call::RedriveStep => self.redrive_step()?,
        }
        self.accept_sweeps(&[])?;
        self.compare_rows()?;
        self.compare_slots()?;
        self.check_replacements()?;
        self.record_archived();
        self.record_former(has_result);
        self.check_ended_children()?;
        if let Call::Read { reader, qty } = self.statement.call {
            self.check_nothing_withheld(reader, qty)?;
        }
        Ok((self.after, self.situations))
    }

    /// Checks a call that has raised VT005, VT007 or VT009, or a rescheduling that has raised 22023.
    pub(super) fn rejection(
        code: &str,
        statement: &Statement,
        visibility: &Visibility,
        now: Time,
    ) -> Verdict {
        let response = Response { rows: Vec::new(), changes: Changes::default() };
        let check = Check::new(statement, &response, visibility, now, None);
        if code != "VT007" {
            let is_justified = match statement.call {
                Call::RenameQueue(name) => check.may_reject_rename(name),
                Call::StartRedrive { .. } => check.may_reject_start(),
                Call::Reschedule { delay, .. } => check.may_expire_within(delay),
                Call::RescheduleByKey { key, delay } => check.may_copy_expire_within(key, delay),
                Call::Signal { .. } => check.may_reject_signal(),
                _ => check.may_reject_batch(code),
            };
            ensure!(is_justified, "the call was rejected with {code} without a reason");
            return Ok(());
        }
        let is_justified = match &statement.call {
            Call::Send(send) => check.may_reject_send(send),
            Call::RedriveFamily { .. } => check.may_reject_family(),
            Call::Redrive(Redrive { function: RedriveFunction::One, .. }) => {
                let key = check.before.messages.get(&check.target()).and_then(|message| message.key);
                !check.is_alone || check.before.is_key_in_use(check.queue, key, check.now)
            }
            _ => false,
        };
        ensure!(is_justified, "the call was rejected although its unique key is free");
        Ok(())
    }

    /// The message that a call for one message names.
    fn target(&self) -> Id {
        self.statement.targets[0].0
    }

    /// Whether a condition was true before the call, in any state that the call may have seen.
    fn may_have_seen(&self, condition: impl Fn(&World) -> bool) -> bool {
        iter::once(self.before).chain(&self.visibility.older).any(condition)
    }

    /// The same, with the effects of the call so far.
    fn may_see(&self, condition: impl Fn(&World) -> bool) -> bool {
        condition(&self.after) || {
            let mut writes = Writes::default();
            writes.add(self.before, &self.after);
            self.visibility.older.iter().any(|world| condition(&writes.applied_to(world)))
        }
    }

    /// Whether the call may have found no row. A call that waits misses a row that is deleted and inserted again.
    fn may_miss(&self, exists: impl Fn(&World) -> bool) -> bool {
        self.now.from < self.now.to || self.may_have_seen(|world| !exists(world))
    }

    /// A message that the call has changed, so it must exist.
    fn existing(&self, id: Id) -> Verdict<&'a Message> {
        self.before.messages.get(&id).ok_or_else(|| format!("{id} was changed, but does not exist"))
    }

    fn message_mut(&mut self, id: Id) -> &mut Message {
        self.after.messages.get_mut(&id).unwrap()
    }

    fn new_position(&mut self, joins_at: Span) -> Position {
        self.position_ct += 1;
        Position::new(serial(self.statement.started_at, self.position_ct), joins_at)
    }

    /// Adds a message to its queue. It follows the messages `behind`, which the same call has added.
    fn enqueue(&mut self, mut message: Message, behind: &[Id]) {
        if !matches!(
            self.statement.call,
            Call::Send(_) | Call::Batch(..) | Call::MoveAll { .. } | Call::Handle { .. }
        ) {
            let batches = self.after.batches_of(&message);
            self.after.batch_events.extend(batches.into_iter().map(|batch| (batch, BatchEvent::Returned)));
        }
        (message.is_dead, message.lease) = (false, None);
        message.waits_for.clear();
        message.observed.stage = Stage::Arriving;
        message.observed.holds_key = message.key.is_some() && !message.has_left_key;
        for id in behind {
            let earlier = &mut self.message_mut(*id).position;
            if earlier.joins_at == message.position.joins_at {
                earlier.ahead_of.push(message.position.serial);
            }
        }
        self.after.messages.insert(message.id, message);
    }

    /// Requires the head of its group to yield to a message that returns with a lower position.
    fn displace_head(&mut self, id: Id) {
        let message = &self.after.messages[&id];
        let head =
            self.after.lane_of(message).find(|m| m.observed.stage == Stage::Head && !m.is_started_head());
        let is_displaced = |head: &&Message| message.position.precedes(&head.position);
        let is_certain = self.is_alone && !self.after.is_paused(message);
        self.message_mut(id).position.displaces =
            head.filter(is_displaced).filter(|_| is_certain).map(|head| head.position.serial);
    }

    fn record_key_event(&mut self, message: &Message, event: KeyEvent) {
        self.after.key_events.extend(message.key.map(|key| (message.id.0, key, event)));
    }

    /// Makes a queued message due now, as `vtq.run_now` does.
    fn make_due(&mut self, id: Id) {
        let now = self.now;
        if self.after.get_queued(id).is_some_and(|m| m.due.is_after(now)) {
            let position = self.new_position(now);
            let message = self.message_mut(id);
            message.due = now;
            if message.position.joins_at.is_after(now) {
                message.position = position;
            }
        }
    }

    /// Remembers the IDs that have lost their message.
    fn record_former(&mut self, has_result: bool) {
        let after = &mut self.after;
        for message in self.before.messages.values() {
            let id = message.id;
            if !after.messages.contains_key(&id) && after.entry(id.0).exists {
                let former = after.former.entry(id).or_insert(Former { job: message.job, result: None });
                if has_result && former.result.is_some() {
                    former.result = Some(json!(id.1));
                }
            }
        }
        after.former.retain(|id, _| {
            id.1 < 0 || !after.messages.contains_key(id) && after.entries[id.0 as usize].exists
        });
    }

    fn complete(&mut self, message: &Message) {
        self.after.former.insert(message.id, Former { job: message.job, result: Some(Value::Null) });
        self.after.messages.remove(&message.id);
        let batches = self.after.batches_of(message);
        self.after.batch_events.extend(batches.into_iter().map(|batch| (batch, BatchEvent::Succeeded)));
        self.record_key_event(message, KeyEvent::Finished(message.id.1));
        if message.reserves_key {
            self.record_key_event(message, KeyEvent::Reserved(message.id.1, self.now.plus(UNIQUE_FOR)));
        }
    }

    fn dead_letter(&mut self, id: Id) {
        let now = self.now;
        let message = self.message_mut(id);
        (message.is_dead, message.lease, message.has_max_wait) = (true, None, false);
        message.dead_at = Some(now);
    }

    /// Records that an operation has saved a message for undo.
    fn save(&mut self, operation_id: i64, message: &Message, became: Option<Id>) {
        let position = self.before.saved_position(message, self.visibility.has_overlapped);
        let message = Message { position, ..message.clone() };
        let became = became.map(|id| (id, self.after.messages[&id].payload, self.after.messages[&id].job));
        self.after.saved.insert((operation_id, message.id), Saved { message, became });
    }

    /// Compares a count in the result with the rows that were changed.
    fn check_count(&self, reported: &Value, actual: usize) -> Verdict {
        ensure!(*reported == actual, "the call reports {reported} messages, but has changed {actual}");
        Ok(())
    }
}
