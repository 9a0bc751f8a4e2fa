//! The model of batches: the counts that a history implies, compared with `vtq.batches` and with the follow-ups.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::world::{BatchEvent, Message, World};

/// The arguments that give a batch its ID and its two follow-ups.
pub(super) fn definition(batch: i64) -> String {
    let follow_up = |event| format!(r#"{event} => '{{"queue": "follow_ups", "message": "{event}"}}'"#);
    format!("name => model.next_batch({batch}), {}, {}", follow_up("on_end"), follow_up("on_success"))
}

/// A row of `model.batches`, which `harness.sql` defines.
#[derive(Debug, Deserialize)]
pub(super) struct Observed {
    batch_id: i64,
    state: String,
    /// Total, queued, succeeded, dead and dropped.
    counts: [usize; 5],
    /// How many `on_end` and `on_success` messages are in the follow-ups' queue.
    follow_ups: [usize; 2],
    /// Members whose header differs from their column, or the reverse.
    wrong_header_ct: usize,
    /// The successes that would count after a restore.
    recorded_ct: usize,
    error: Option<String>,
}

impl World {
    pub(super) fn batch_ids(&self) -> impl Iterator<Item = i64> {
        self.batch_events.iter().filter(|(_, event)| *event == BatchEvent::Created).map(|(batch, _)| *batch)
    }

    pub(super) fn has(&self, batch: i64, event: BatchEvent) -> bool {
        self.batch_events.contains(&(batch, event))
    }

    /// The batch of a member, and the batches that count it in place of a skipped member.
    pub(super) fn batches_of(&self, message: &Message) -> Vec<i64> {
        let n = message.job.n;
        let awaiting = self.batch_events.iter().filter(|(_, event)| *event == BatchEvent::Awaits(n));
        let awaiting =
            awaiting.map(|(batch, _)| *batch).filter(|batch| !self.has(*batch, BatchEvent::StopsAwaiting(n)));
        message.batch.into_iter().chain(awaiting).collect()
    }

    /// Total, queued, succeeded, dead and dropped.
    pub(super) fn batch_counts(&self, batch: i64) -> [usize; 5] {
        let events = |event| self.batch_events.iter().filter(|other| **other == (batch, event)).count();
        let members = |is_dead| {
            self.messages
                .values()
                .filter(|m| m.is_dead == is_dead && self.batches_of(m).contains(&batch))
                .count()
        };
        let (total, succeeded) = (events(BatchEvent::Added), events(BatchEvent::Succeeded));
        let (queued, dead) = (members(false), members(true));
        [total, queued, succeeded, dead, total - queued - succeeded - dead]
    }

    /// Whether the batch is sealed, was not cancelled before that point, and has only members that have succeeded.
    pub(super) fn may_succeed(&self, batch: i64) -> bool {
        let [total, _, succeeded, ..] = self.batch_counts(batch);
        total == succeeded && self.has(batch, BatchEvent::Sealed) && !self.has(batch, BatchEvent::Cancelled)
    }
}

/// The batches that were seen to have ended.
#[derive(Default)]
pub(super) struct Ended(BTreeSet<i64>);

impl Ended {
    /// Checks the committed state. `is_one_statement` tells whether at most one statement was committed since the last check.
    pub(super) fn check(
        &mut self,
        world: &World,
        observed: &[Observed],
        is_one_statement: bool,
    ) -> Result<(), String> {
        let ids: BTreeSet<i64> = observed.iter().map(|batch| batch.batch_id).collect();
        if ids != world.batch_ids().collect() {
            return Err(format!("the wrong batches exist: {ids:?}"));
        }
        for batch in observed {
            let (id, counts) = (batch.batch_id, world.batch_counts(batch.batch_id));
            let has_succeeded = batch.state == "succeeded";
            let has_ended = has_succeeded || batch.state == "ended";
            let was_ended = self.0.contains(&id);
            // A redrive or an undo may have been committed together with the end, or shortly before it.
            let may_have_returned = !is_one_statement && world.has(id, BatchEvent::Returned);
            let has_follow_ups = world.step_of_batch(id).is_none();
            let violation = match () {
                () if batch.counts != counts => "has the wrong counts",
                () if !has_succeeded && batch.recorded_ct != counts[2] => "has recorded the wrong successes",
                () if batch.error.is_some() => "has an error",
                () if batch.wrong_header_ct > 0 => "has members with the wrong header",
                () if (batch.state == "open") == world.has(id, BatchEvent::Sealed) => "has the wrong seal",
                () if batch.follow_ups
                    != [has_ended, has_succeeded].map(|is| usize::from(is && has_follow_ups)) =>
                {
                    "has sent the wrong follow-ups"
                }
                () if has_succeeded && !world.may_succeed(id) => "has succeeded too early",
                () if has_ended && !was_ended && counts[1] > 0 && !may_have_returned => "has ended too early",
                () if was_ended && !has_ended => "has been reopened",
                () => {
                    self.0.extend(has_ended.then_some(id));
                    continue;
                }
            };
            return Err(format!("batch {id} {violation}\n{batch:?} instead of {counts:?}"));
        }
        Ok(())
    }
}

/// Checks that sweeps of the empty queues have finished every sealed batch.
pub(super) fn check_finished(world: &World, observed: &[Observed]) -> Result<(), String> {
    for Observed { batch_id, state, .. } in observed {
        let must_succeed =
            world.may_succeed(*batch_id) && !world.has(*batch_id, BatchEvent::CancelledWhenDone);
        if state == "sealed" || must_succeed && state != "succeeded" {
            return Err(format!("batch {batch_id} was never finished"));
        }
    }
    Ok(())
}
