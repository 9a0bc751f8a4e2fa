//! The rules of a read: which messages it may deliver, and which it must deliver.

use std::collections::BTreeSet;

use super::super::step::{FREE_SLOTS, Reader, VISIBILITY_TIMEOUT};
use super::super::world::{Id, Lane, Lease, Message, Observed, Stage, State, World};
use super::{Check, Verdict};

const LANES_PER_ADMISSION: usize = 40;

impl Check<'_> {
    pub(super) fn read(&mut self, reader: Reader, qty: usize) -> Verdict {
        let ids: Vec<Id> =
            self.rows.iter().map(|row| Id(self.queue, row["msg_id"].as_i64().unwrap())).collect();
        ensure!(ids.len() <= qty, "the read delivered too many messages");
        self.accept_cancelled_orphans(&ids)?;
        self.accept_sweeps(&ids)?;
        for (index, (id, row)) in ids.iter().zip(self.rows).enumerate() {
            let Some(message) = self.after.get_queued(*id).cloned() else {
                return Err(format!("{id} was delivered, but is not queued"));
            };
            ensure!(row["message"]["n"] == message.payload.n, "{id} was delivered with the wrong payload");
            self.check_deliverable(&message)?;
            if reader == Reader::Prefetcher {
                self.check_prefetch(&message, index)?;
            }
            if reader == Reader::PgmqPop {
                self.complete(&message);
                continue;
            }
            let has_started = matches!(reader, Reader::Client | Reader::PgmqRead);
            let until = self.now.plus(VISIBILITY_TIMEOUT);
            let lease = Lease { until, has_started, is_of_worker: !has_started, is_interrupted: false };
            let leased = self.message_mut(*id);
            leased.lease = Some(lease);
            leased.waits_for.clear();
            leased.observed.read_ct += 1;
            leased.observed.holds_key &= !leased.frees_key_at_start;
        }
        // The read may also sweep after it has claimed an orphan.
        self.accept_cancelled_orphans(&[])
    }

    /// A read ends with the first message that may have to wait for a slot, and that a crash would dead-letter or isolate.
    fn check_prefetch(&mut self, message: &Message, index: usize) -> Verdict {
        let (id, row) = (message.id, &self.rows[index]);
        let Observed { attempts, unstarted_ct, .. } = message.observed;
        let attempts_left = self.after.options(self.queue).max_attempts - attempts - unstarted_ct;
        let is_at_risk = attempts_left <= 2 || message.lease.is_some() || row["is_suspect"] == true;
        let must_end = is_at_risk && index + 1 >= FREE_SLOTS;
        ensure!(
            !must_end || index + 1 == self.rows.len(),
            "the read continued after {id}, which must not wait"
        );
        ensure!(row["ends_claim"] == must_end, "the read has the wrong ends_claim for {id}");
        self.situations.extend(must_end.then_some("ended_prefetch"));
        Ok(())
    }

    fn check_deliverable(&self, message: &Message) -> Verdict {
        let id = message.id;
        let is_ready = |world: &World| world.state(message, self.now) == State::Ready;
        let state = self.after.state(message, self.now);
        ensure!(self.may_have_seen(is_ready) || self.may_see(is_ready), "{id} was delivered while {state:?}");
        match message.lane {
            Some(Lane::Group(_)) => {
                let is_free = self.may_see(|world| world.kept_slot_ct(message) == 0)
                    || self.changes.slots.values().any(|exists| !exists);
                ensure!(is_free, "{id} was delivered while a cancelled message of its group may be running");
                let mut passed = self.after.predecessors(message);
                if let Some(first) =
                    passed.find(|m| self.must_see(m) && !self.after.state(m, self.now).is_final())
                {
                    return Err(format!(
                        "{id} was delivered before {}, which precedes it in the group",
                        first.id
                    ));
                }
                let may_run =
                    message.observed.stage == Stage::Head || self.may_see(|w| !w.is_paused(message));
                ensure!(may_run, "{id} was delivered in a paused group");
            }
            // An expired lease keeps its slot.
            Some(Lane::Exclusive(_)) if message.lease.is_none() => {
                let has_slot = self.may_see(|world| {
                    let limit = world.options(self.queue).exclusive_limit.max(self.visibility.old_limit);
                    leased_ct(world, message) < limit
                });
                ensure!(has_slot, "{id} was delivered although its exclusive key has no free slot");
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that a read that returned fewer messages than requested has left none that it could deliver.
    pub(super) fn check_nothing_withheld(&self, reader: Reader, qty: usize) -> Verdict {
        // A read may resume a parent after it has claimed its messages.
        let is_full = self.rows.len() == qty || self.rows.iter().any(|row| row["ends_claim"] == true);
        if !self.is_alone || is_full || !self.changes.ended_children.is_empty() {
            return Ok(());
        }
        let world = &self.after;
        let repairs = !matches!(reader, Reader::QuickClaim | Reader::Prefetcher | Reader::PgmqPop);
        // A removal lets the next message of a lane run, but only in the next read.
        let has_removed = self.changes.queued.values().any(Option::is_none);
        let skips_lanes = self.visibility.has_snapshot
            || has_removed
            || !repairs && self.visibility.needs_repair[self.queue as usize];
        let state = |message: &Message| world.state(message, self.now);
        let is_arriving = |message: &Message| message.observed.stage == Stage::Arriving;
        let is_admitted =
            |m: &&Message| !is_arriving(m) && self.before.get_queued(m.id).is_some_and(is_arriving);
        let admitted_lanes: BTreeSet<_> =
            world.queued(self.queue).filter(is_admitted).map(|m| m.lane).collect();
        let is_admission_full = admitted_lanes.len() >= LANES_PER_ADMISSION;
        for message in world.queued(self.queue).filter(|m| state(m) == State::Ready) {
            let is_deliverable = match message.lane {
                // A concurrent removal of its older copy may not have woken it.
                _ if message.observed.is_held_back => false,
                // A sweep frees these slots for the next read.
                _ if world.kept_slot_ct(message) > 0 || self.before.kept_slot_ct(message) > 0 => false,
                _ if world
                    .lane_of(message)
                    .any(|m| m.observed.is_held_back || state(m) == State::Following) =>
                {
                    false
                }
                None => !has_removed || self.before.state(message, self.now) == State::Ready,
                _ if is_admission_full && world.lane_of(message).any(is_arriving) => false,
                _ if skips_lanes || !repairs && world.lane_of(message).any(|m| state(m).is_final()) => false,
                Some(Lane::Exclusive(_)) => {
                    message.lease.is_some()
                        || leased_ct(world, message) < world.options(self.queue).exclusive_limit
                }
                // The order may be partial, so every message that could be next must be ready.
                Some(Lane::Group(_)) => {
                    let mut next = world.lane_of(message).filter(|m| world.predecessors(m).next().is_none());
                    let is_head = message.observed.stage == Stage::Head;
                    is_head || !world.is_paused(message) && next.all(|m| state(m) == State::Ready)
                }
            };
            ensure!(
                !is_deliverable,
                "{} or another message of its lane is ready, but was not delivered",
                message.id
            );
        }
        Ok(())
    }
}

fn leased_ct(world: &World, message: &Message) -> usize {
    world.lane_of(message).filter(|m| m.lease.is_some()).count()
}
