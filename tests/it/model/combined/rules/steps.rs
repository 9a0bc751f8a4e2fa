//! The rules of the calls that a handler makes for its steps, and of signals. `../jobs.rs` checks the stored steps.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::super::change::Row;
use super::super::jobs::{ANY, JobStep, Name, SLEEP, Shown, StepState, TRIES, kind};
use super::super::step::Request;
use super::super::world::{Id, Message, Span, World};
use super::{Check, Verdict};

impl<'a> Check<'a> {
    pub(super) fn handle(&mut self, request: &Request, is_engine: bool) -> Verdict {
        for (index, &(id, read_ct)) in self.statement.targets.iter().enumerate() {
            let is_held = |world: &World| {
                let message = world.get_queued(id).filter(|m| m.observed.read_ct == read_ct);
                message.and_then(|m| m.lease).is_some_and(|lease| !lease.is_interrupted)
            };
            if let Request::Reopen { name } = request {
                self.reopen(id, name, &is_held)?;
                continue;
            }
            let reply = self.reply(request, is_engine, index);
            // A repeated outcome returns the result of the first.
            let is_ignored =
                request.ends_delivery() && !(is_held(self.before) && self.changes.queued.contains_key(&id));
            if is_ignored || reply.is_null() || reply == "stale" || reply["outcome"] == "stale" {
                ensure!(self.may_have_seen(|world| !is_held(world)), "the lease of {id} was not accepted");
                ensure!(self.written_steps(id).is_empty(), "a stale lease has written a step of {id}");
                continue;
            }
            // A delivery can end while its handler adds a step, but no other delivery can begin.
            let message = self.existing(id)?;
            let may_have_ended = !request.ends_delivery() && message.observed.read_ct == read_ct;
            ensure!(
                is_held(self.before) || may_have_ended && self.may_have_seen(is_held),
                "the stale lease of {id} was accepted"
            );
            match request {
                Request::Load => self.load(message, &reply)?,
                Request::Save { name, value } => self.save_step(message, name, *value, &reply)?,
                Request::Fail { name, value } => self.save_failure(message, name, *value),
                Request::Reopen { .. } => {}
                Request::Tried { number } => self.end_try(message, *number),
                Request::Pass => self.pass_failure(message),
                Request::CancelChildren { name } => {
                    let step = self
                        .before
                        .steps
                        .get(&(message.job, *name))
                        .filter(|step| step.state == StepState::TimedOut);
                    if let Some(batch) = step.and_then(JobStep::unfinished_batch) {
                        self.situations.push("late_children");
                        self.cancel_descendants(vec![batch], None)?;
                    }
                }
                Request::Start { name, children } => self.start(message, name, children, &reply)?,
                Request::Suspend { name, timeout, among } => {
                    self.suspend(message, name, *timeout, among, &reply["outcome"])?;
                }
                Request::GiveUp { name } => self.give_up(message, name)?,
            }
        }
        Ok(())
    }

    /// The result for one lease. An answer to the engine is converted to that of the public function, as far as possible.
    fn reply(&self, request: &Request, is_engine: bool, index: usize) -> Value {
        if !is_engine || request.ends_delivery() {
            return self.rows[index].clone();
        }
        let parse =
            |text: &Value| text.as_str().map_or(Value::Null, |text| serde_json::from_str(text).unwrap());
        let mut steps = parse(&self.rows[0][index]);
        for step in steps.as_object_mut().into_iter().flat_map(|steps| steps.values_mut()) {
            step["value"] = parse(&step["value"]);
        }
        match request {
            Request::Save { name, .. } if !steps.is_null() => json!({"stored": steps[name]["value"]}),
            _ => steps,
        }
    }

    pub(super) fn written_steps(&self, id: Id) -> Vec<&'a str> {
        let (queue, written) = (self.before.entry(id.0).name, &self.changes.steps);
        written.iter().filter(|step| step.0 == queue && step.1 == id.1).map(|step| &*step.2).collect()
    }

    /// A step of a message, which is added if it does not exist.
    pub(super) fn step_mut(&mut self, message: &Message, name: Name) -> &mut JobStep {
        self.after.steps.entry((message.job, name)).or_insert(JobStep {
            state: StepState::Open,
            value: Value::Null,
            due: None,
            ended_at: None,
            among: Vec::new(),
            children: Vec::new(),
            was_awaited: false,
            was_reopened: false,
            added_at: self.now,
            added_in: message.job.run,
            awaited_at: None,
        })
    }

    fn load(&mut self, message: &Message, reply: &Value) -> Verdict {
        let (id, job, now) = (message.id, message.job, self.now);
        let mut loaded: BTreeMap<String, Shown> = serde_json::from_value(reply.clone()).unwrap();
        // The value of a failed step is checked separately.
        for shown in loaded.values_mut().filter(|shown| shown.state == StepState::Failed) {
            shown.value = Value::Null;
        }
        // A load fails the steps whose children have ended while the job was away.
        self.check_ended_children()?;
        let is_loaded = |(name, step): &(Name, &JobStep)| (*name, step.state) != (TRIES, StepState::Open);
        let mut steps: Vec<_> = self.before.steps_of(job).filter(is_loaded).collect();
        steps.retain(|(name, step)| self.after.steps[&(job, *name)].state == step.state);
        steps.sort_by_key(|(name, _)| *name == ANY);
        for (name, step) in steps {
            let is_due = step.due.is_some_and(|due| !due.is_after(now));
            let ended_at = |world: &World, member| {
                world.steps.get(&(job, member)).filter(|step| step.state != StepState::TimedOut)?.ended_at
            };
            let is_decided =
                |world: &World| step.among.iter().any(|member| ended_at(world, member).is_some());
            if !self.written_steps(id).contains(&name) {
                let must_end = step.state == StepState::Open && (is_due || is_decided(&self.after));
                ensure!(!must_end || !self.is_alone, "the load has left a due step of {id} open");
                continue;
            }
            ensure!(step.state == StepState::Open, "the load has changed a step of {id} that had ended");
            let Shown { state, value } = loaded[name].clone();
            let is_right = match step.among.iter().find(|member| value == **member) {
                Some(winner) => self.may_see(|world| {
                    let is_first = |at: Span| {
                        step.among.iter().filter_map(|m| ended_at(world, m)).all(|other| !at.is_after(other))
                    };
                    state == StepState::Done && ended_at(world, winner).is_some_and(is_first)
                }),
                None => {
                    let expected = if name == SLEEP { StepState::Done } else { StepState::TimedOut };
                    is_due && state == expected && self.may_see(|world| !is_decided(world))
                }
            };
            ensure!(is_right, "the load has ended a step of {id} wrongly");
            self.step_mut(message, name).end(state, value, now);
        }
        let shows = |world: &World| {
            world
                .steps_of(job)
                .filter(is_loaded)
                .map(|(name, step)| (name.to_owned(), step.shown()))
                .eq(loaded.clone())
        };
        ensure!(self.may_see(shows), "the load of {id} returned the wrong steps");
        let failed =
            self.after.steps_of(job).filter(|(_, step)| self.is_alone && step.state == StepState::Failed);
        for (name, step) in failed.map(|(name, step)| (name, step.clone())).collect::<Vec<_>>() {
            if kind(name) == "children" {
                self.check_outcomes(id, &step, &reply[name])?;
            } else {
                let is_equal = |key: &&str| reply[name]["value"][key] == step.value[key];
                ensure!(
                    ["code", "failed_tries", "is_passed"].iter().all(is_equal),
                    "the load of {id} returned the wrong failure"
                );
            }
        }
        Ok(())
    }

    fn save_step(&mut self, message: &Message, name: Name, value: i64, reply: &Value) -> Verdict {
        let now = self.now;
        let step = self.step_mut(message, name);
        let is_new = step.state != StepState::Done;
        if is_new {
            step.end(StepState::Done, json!(value), now);
        }
        let expected = if is_new { "saved" } else { "duplicate" };
        ensure!(
            reply["stored"] == step.value && reply.get("outcome").is_none_or(|outcome| outcome == expected),
            "the first value of a checkpoint of {} did not win",
            message.id
        );
        Ok(())
    }

    /// A failure replaces an earlier failure, but never a checkpoint.
    fn save_failure(&mut self, message: &Message, name: Name, value: i64) {
        let now = self.now;
        let step = self.step_mut(message, name);
        if step.state != StepState::Done {
            step.end(StepState::Failed, json!({"code": value}), now);
            self.situations.push("saved_failure");
        }
    }

    fn reopen(&mut self, id: Id, name: Name, is_held: &dyn Fn(&World) -> bool) -> Verdict {
        let has_failure = |world: &World| {
            is_held(world)
                && world
                    .steps
                    .get(&(world.messages[&id].job, name))
                    .is_some_and(|s| s.state == StepState::Failed)
        };
        if self.changes.has_deleted_steps {
            ensure!(has_failure(self.before), "{id} has lost a step that was not a failure of its delivery");
            self.after.steps.remove(&(self.before.messages[&id].job, name));
        } else {
            ensure!(self.may_have_seen(|world| !has_failure(world)), "the failure of {id} was not reopened");
        }
        Ok(())
    }

    fn suspend(
        &mut self,
        message: &Message,
        name: Name,
        timeout: i64,
        among: &[Name],
        outcome: &Value,
    ) -> Verdict {
        let (id, now) = (message.id, self.now);
        // Like a load, it fails the steps whose children have ended while the job was away.
        self.check_ended_children()?;
        let step = self.step_mut(message, name);
        if step.state == StepState::Open {
            step.due.get_or_insert(now.plus(timeout));
            step.among = among.to_vec();
        }
        let mut waits_for = [among, &[name]].concat();
        let retry_until = message.retry_until.filter(|_| message.observed.attempts > 1);
        let deadline = message.expires_at.into_iter().chain(retry_until).min();
        let mut dues: Vec<Span> = deadline.map(Span::at).into_iter().collect();
        waits_for.retain(|member| {
            let step = self.step_mut(message, member);
            (step.was_awaited, step.awaited_at) = (true, Some(now));
            // A wait that has timed out never wins.
            let counts = *member == name || step.state != StepState::TimedOut;
            dues.extend(if step.state == StepState::Open { step.due } else { counts.then_some(now) });
            counts
        });
        let due = dues.into_iter().reduce(Span::earlier).filter(|due| due.is_after(now)).unwrap_or(now);
        let suspended = self.message_mut(id);
        suspended.has_left_key = message.key.is_some() && !message.observed.holds_key;
        let expected = if deadline.is_some_and(|deadline| deadline <= now.to) {
            self.dead_letter(id);
            "dead"
        } else {
            (suspended.due, suspended.lease, suspended.waits_for) = (due, None, waits_for);
            let is_refunded = |row: Row| row.observed.attempts < message.observed.attempts;
            ensure!(
                self.changes.row(id).is_none_or(is_refunded),
                "the suspension of {id} has used an attempt"
            );
            "deferred"
        };
        ensure!(outcome == expected, "the outcome of suspending {id} is {outcome} instead of {expected}");
        Ok(())
    }

    fn give_up(&mut self, message: &Message, name: Name) -> Verdict {
        let id = message.id;
        let has_failed = |world: &World| {
            // Neither a saved failure nor a step of imported children is reopened.
            let step = world.steps.get(&(message.job, name)).filter(|step| match kind(name) {
                "checkpoint" | "failure" => false,
                "children" => !step.children.is_empty(),
                _ => true,
            });
            step.is_some_and(|step| matches!(step.state, StepState::TimedOut | StepState::Failed))
        };
        let awaited = self.before.steps.get(&(message.job, name)).filter(|step| step.due.is_some());
        let others = || {
            let steps = self.before.steps_of(message.job);
            steps.filter(|(other, step)| *other != name && (step.was_awaited || kind(other) != "signal"))
        };
        let ended_at = awaited.and_then(|step| step.ended_at);
        let has_gone_on = ended_at.is_some_and(|at| others().any(|(_, other)| other.added_at.is_after(at)));
        let may_have_gone_on = awaited.zip(ended_at).is_some_and(|(step, at)| {
            let is_later = |at: Span| step.awaited_at.is_some_and(|own| at.is_after(own));
            others().any(|(_, other)| !at.is_after(other.added_at) || other.awaited_at.is_some_and(is_later))
        });
        if self.written_steps(id).contains(&name) {
            ensure!(has_failed(self.before), "a step of {id} was reopened, but had not failed");
            ensure!(
                !has_gone_on || !self.is_alone,
                "a step of {id} was reopened after the handler had continued"
            );
            self.step_mut(message, name).reopen();
        } else {
            ensure!(
                may_have_gone_on || self.may_have_seen(|world| !has_failed(world)),
                "the step of {id} was not reopened"
            );
        }
        self.dead_letter(id);
        Ok(())
    }

    /// A key names its holder, or else the newest queued message or dead letter that has it. A replacement that waits
    /// yields to its older copy.
    pub(super) fn signal_by_key(&mut self, key: u8, name: Name, value: i64) -> Verdict {
        let (queue, row) = (self.queue, &self.rows[0]);
        let id = row["msg_id"].as_i64().map(|msg_id| Id(queue, msg_id));
        let is_named = |world: &World| {
            let copies = world.messages.values().filter(|m| m.id.0 == queue && m.key == Some(key));
            let newest = copies.max_by_key(|m| (!m.is_dead, !m.is_dead && m.observed.holds_key, m.id));
            match newest.filter(|m| {
                !m.is_dead && m.observed.follows_copy && world.unfinished_copy(m, self.now).is_some()
            }) {
                Some(waiting) => {
                    id.is_some_and(|id| id < waiting.id && world.copies(queue, Some(key)).any(|m| m.id == id))
                }
                None => newest.map(|m| m.id) == id,
            }
        };
        ensure!(self.may_have_seen(is_named), "the signal by key has chosen the wrong message\n{row}");
        let Some(id) = id else {
            ensure!(
                row["outcome"] == "unknown" && self.changes.is_empty(),
                "a signal without a job had an effect"
            );
            return Ok(());
        };
        self.signal(id, &row["outcome"], name, value)
    }

    pub(super) fn signal(&mut self, id: Id, outcome: &Value, name: Name, value: i64) -> Verdict {
        let now = self.now;
        let is_outcome = |world: &World| {
            let Some(message) = world.addressee(id) else { return outcome == "unknown" };
            let expected = match world.steps.get(&(message.job, name)).map(|step| step.state) {
                None | Some(StepState::Open) => "stored",
                Some(StepState::Done) => "duplicate",
                Some(_) => "too_late",
            };
            outcome == expected
        };
        if outcome != "stored" {
            ensure!(self.may_have_seen(is_outcome), "the signal to {id} wrongly returned {outcome}");
            ensure!(self.changes.steps.is_empty(), "the signal to {id} was rejected, but has written a step");
            return Ok(());
        }
        let message = self.before.addressee(id).filter(|_| is_outcome(self.before));
        let message = message.ok_or_else(|| format!("the signal to {id} was wrongly stored"))?;
        self.step_mut(message, name).end(StepState::Done, json!(value), now);
        self.accept_resumption(message.id);
        ensure!(
            self.before.awaited_signal(message).is_none()
                || !self.after.messages[&message.id].due.is_after(now),
            "{} waits for a signal, but was not woken",
            message.id
        );
        let earlier_ct = self.before.former.values().filter(|former| former.job.n == message.job.n).count();
        self.situations.extend((id != message.id && earlier_ct > 1).then_some("second_move"));
        Ok(())
    }

    /// Makes a message due if the call has done so. `jobs::check` notices if that is missing.
    pub(super) fn accept_resumption(&mut self, id: Id) {
        if self.changes.queued.get(&id).is_some_and(|row| row.is_none_or(|row| !row.is_delayed)) {
            self.make_due(id);
        }
    }

    /// A job that has been suspended is due when it is moved or restored, and leaves a key that a read would release.
    pub(super) fn resume_if_suspended(&mut self, id: Id) {
        if self.after.steps_of_all_runs(self.after.messages[&id].job).any(|(_, step)| step.was_awaited) {
            let resumed = self.message_mut(id);
            if resumed.frees_key_at_start {
                (resumed.has_left_key, resumed.observed.holds_key) = (true, false);
            }
            self.make_due(id);
        }
    }
}
