//! Writes outcomes to the database, with one statement per kind, and converts the results to endings.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::client::CachingClient;
use crate::error::{Error, Result, chain};
use crate::message::{Lease, MessageId};
use crate::name::QueueName;
use crate::queue::result::{HandlerResult, ack_results};
use crate::queue::settle::{self, Answer, CrashRecord, Settlement};
use crate::queue::step;
use crate::worker::attempt::Location;
use crate::worker::ending::Ending;
use crate::worker::event::WorkerEvent;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::record::Blame;
use crate::worker::settle::breaker;
use crate::worker::settle::finish::{Recorded, account_for, finish};
use crate::worker::shared::held::HeldDeliveries;
use crate::worker::shared::report::Ended;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::News;

/// The most successes in one statement: their locks are held until its commit.
pub(super) const BATCH: usize = 1000;
/// The maximum number of failures in one statement. Each can have 32 kB of error text.
const FAILURES: usize = 250;
/// The maximum number of results in one statement. Each can have 1 MiB.
const RESULTS: usize = 64;
/// The limit of `vtq._suspend_many`.
const SUSPENSIONS: usize = 32;
const WITHOUT_FLUSH: &str = "; SET LOCAL synchronous_commit = off";

/// Records outcomes of one queue.
pub(super) struct Recorder<'a> {
    shared: &'a Shared,
    client: &'a CachingClient,
    queue: usize,
    name: &'a QueueName,
    /// Whether the outcomes were sent before. If so, a lease may be gone because the earlier try succeeded.
    is_repeat: bool,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(shared: &'a Shared, client: &'a CachingClient, queue: usize, is_repeat: bool) -> Self {
        Self { shared, client, queue, name: &shared.queues[queue].name, is_repeat }
    }

    /// Records the outcomes. After an error, some of them may already be recorded.
    pub(super) async fn record(&self, outcomes: &[Ended]) -> Result<()> {
        let Sorted { settled, done, with_result, released, postponed, late, failed, culprits } =
            Sorted::new(outcomes, &self.shared.deliveries());
        let (client, name, holder) = (self.client, self.name, Some(self.shared.holder()));
        self.conclude(settled).await?;
        for batch in done.chunks(BATCH) {
            let held = settle::ack(client, name, &leases(batch), holder).await?;
            self.conclude(self.endings(batch, &held, Ending::Done)).await?;
        }
        for batch in with_result.chunks(RESULTS) {
            let (batch, results): (Vec<_>, Vec<_>) =
                batch.iter().map(|&(ended, result)| (ended, (ended.lease, result))).unzip();
            let held = ack_results(client, name, &results, self.shared.holder()).await?;
            self.conclude(self.endings(&batch, &held, Ending::Done)).await?;
        }
        let is_supervised = self.shared.capsules[self.shared.queues[self.queue].source.capsule].location
            == Location::Supervised;
        for ((reason, blame), batch) in released {
            let held = match blame {
                Some(blame) => {
                    let record = match blame {
                        _ if !is_supervised => CrashRecord::SuspectOfWorker,
                        Blame::Present => CrashRecord::Counted { was_alone: false },
                        Blame::Alone => CrashRecord::Counted { was_alone: true },
                        Blame::Suspect | Blame::Culprit => CrashRecord::SuspectOfProcess,
                    };
                    settle::release_after_crash(client, name, &leases(&batch), reason, holder, record).await?
                }
                None => settle::release(client, name, &leases(&batch), reason, holder).await?,
            };
            // Released messages are before the fetcher's read position.
            self.shared.wake_for(self.queue, News::BeforePosition);
            self.conclude(self.endings(&batch, &held, Ending::GivenBack)).await?;
        }
        for (delay, batch) in postponed {
            let held = settle::postpone_suspects(client, name, &leases(&batch), delay, holder).await?;
            self.conclude(self.endings(&batch, &held, Ending::GivenBack)).await?;
        }
        if !late.is_empty() {
            settle::late(client, name, &late).await?;
        }
        let mut refusals = Vec::new();
        breaker::on_failures(self.shared, self.queue, failed.iter().map(|(ended, _)| *ended));
        let (on_steps, failed): (Vec<_>, Vec<_>) =
            failed.into_iter().partition(|(_, settlement)| settlement.names_step());
        let mut batches: Vec<_> = failed.chunks(FAILURES).chain(on_steps.chunks(SUSPENSIONS)).rev().collect();
        while let Some(batch) = batches.pop() {
            let deliveries = batch.iter().map(|(ended, settlement)| (ended.lease, settlement));
            let answers = settle::fail_many(client, name, deliveries, self.shared.holder()).await?;
            if answers.is_empty() && batch.len() > 1 {
                // The database rejects one of them, and can single it out only in a smaller batch.
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            } else {
                refusals.extend(self.conclude_failures(batch, answers).await?);
            }
        }
        for culprit in culprits.chunks(1) {
            let delivery = (culprit[0].0.lease, &culprit[0].1);
            let answers = settle::fail_culprit(client, name, delivery, self.shared.holder()).await?;
            refusals.extend(self.conclude_failures(culprit, answers).await?);
        }
        refusals.pop().map_or(Ok(()), Err)
    }

    /// Gives `ending` to each delivery whose id is in the sorted list `held`. The others have lost their leases.
    fn endings<'e>(&self, batch: &[&'e Ended], held: &[MessageId], ending: Ending) -> Vec<Recorded<'e>> {
        let otherwise = if self.is_repeat { Ending::Unknown } else { Ending::LeaseLost };
        let was_held = |ended: &Ended| held.binary_search(&ended.lease.id).is_ok();
        batch
            .iter()
            .map(|ended| Recorded::new(ended, if was_held(ended) { ending } else { otherwise }))
            .collect()
    }

    /// Finishes failures and deferrals. Returns the errors of the rejected ones, which stay unrecorded.
    async fn conclude_failures(
        &self,
        batch: &[(&Ended, Settlement<'_>)],
        answers: Vec<Answer>,
    ) -> Result<Vec<Error>> {
        let (mut recorded, mut refusals) = (Vec::new(), Vec::new());
        for (&(ended, _), Answer { outcome, visible_at, refusal }) in batch.iter().zip(answers) {
            match (outcome.as_deref().map(ending_of), refusal) {
                (Some(ending), None) => recorded.push(Recorded { ended, ending, visible_at }),
                (Some(ending), Some(error)) => self.finish_without_dlq(Recorded::new(ended, ending), &error),
                (None, error) => refusals.extend(error),
            }
        }
        self.conclude(recorded).await?;
        Ok(refusals)
    }

    /// Finishes a delivery whose message stays in its queue because it could not be dead-lettered.
    fn finish_without_dlq(&self, kept: Recorded<'_>, error: &Error) {
        let (queue, id) = (self.name.clone(), kept.ended.lease.id);
        self.shared.events.emit(WorkerEvent::Unburied { queue, id, error: chain(error) });
        self.shared.emit_failure(kept.ended, Ending::Dead, None);
        account_for(self.shared, &[kept]);
    }

    /// Finishes deliveries after the database has responded. If a lease was gone, it first looks up the reason, because
    /// the handler may have recorded the outcome itself.
    async fn conclude(&self, mut batch: Vec<Recorded<'_>>) -> Result<()> {
        let is_gone = |one: &Recorded<'_>| matches!(one.ending, Ending::LeaseLost | Ending::Unknown);
        let gone: Vec<Lease> = batch.iter().filter(|one| is_gone(one)).map(|one| one.ended.lease).collect();
        let mut endings = settle::endings(self.client, self.name, &gone).await?;
        // Every outcome of an interrupted attempt is stale, but shows that its handler has stopped.
        for id in settle::release_interrupted(self.client, self.name, &gone, self.shared.holder()).await? {
            self.shared.wake_for(self.queue, News::BeforePosition);
            endings.push((id, "released".to_owned()));
        }
        for (id, word) in endings {
            for one in batch.iter_mut().filter(|one| one.ended.lease.id == id && is_gone(one)) {
                one.ending = ending_of(&word);
            }
        }
        finish(self.shared, &batch);
        let with_steps = batch.iter().filter(|one| one.ending == Ending::Done && one.ended.has_steps);
        let ids: Vec<MessageId> = with_steps.map(|one| one.ended.lease.id).collect();
        if !ids.is_empty() {
            // The outcomes are recorded, and maintenance deletes whatever this leaves.
            let _ = step::drop_steps(&self.client.with(WITHOUT_FLUSH), self.name, &ids).await;
        }
        Ok(())
    }
}

/// Outcomes, by the statement that records them.
#[derive(Default)]
struct Sorted<'a> {
    /// Their handlers have acknowledged them, so they need no statement.
    settled: Vec<Recorded<'a>>,
    done: Vec<&'a Ended>,
    with_result: Vec<(&'a Ended, &'a HandlerResult)>,
    /// By their reason.
    released: BTreeMap<(Option<&'a str>, Option<Blame>), Vec<&'a Ended>>,
    /// By their delay.
    postponed: BTreeMap<Duration, Vec<&'a Ended>>,
    /// Each with whether it was a success.
    late: Vec<(Lease, bool)>,
    failed: Vec<(&'a Ended, Settlement<'a>)>,
    culprits: Vec<(&'a Ended, Settlement<'a>)>,
}

impl<'a> Sorted<'a> {
    fn new(outcomes: &'a [Ended], deliveries: &HeldDeliveries) -> Self {
        let mut sorted = Self::default();
        for ended in outcomes {
            match &ended.outcome {
                _ if deliveries.is_settled(ended.queue, ended.lease) => {
                    sorted.settled.push(Recorded::new(ended, Ending::Done))
                }
                outcome if ended.is_late => sorted.late.push((ended.lease, matches!(outcome, Outcome::Done))),
                Outcome::Done => match ended.result.as_deref() {
                    Some(result) => sorted.with_result.push((ended, result)),
                    None => sorted.done.push(ended),
                },
                Outcome::Released { reason } => {
                    let reason = reason.as_deref().filter(|reason| !reason.is_empty());
                    match ended.postponed_for {
                        Some(delay) => sorted.postponed.entry(delay).or_default().push(ended),
                        None => sorted.released.entry((reason, ended.blame)).or_default().push(ended),
                    }
                }
                Outcome::Failed(failure) if ended.blame == Some(Blame::Culprit) => {
                    sorted.culprits.push((ended, Settlement::of_failure(failure)))
                }
                Outcome::Failed(failure) => sorted.failed.push((ended, Settlement::of_failure(failure))),
                Outcome::Deferred { delay, reason } if ended.lacks_handler => {
                    sorted.failed.push((ended, Settlement::unhandled(*delay, reason.as_deref())))
                }
                Outcome::Deferred { delay, reason } => {
                    let caught = ended.caught.as_ref();
                    let deferral = || Settlement::defer(*delay, reason.as_deref(), caught, &ended.reopen);
                    sorted
                        .failed
                        .push((ended, ended.suspension.as_deref().map_or_else(deferral, Settlement::Suspend)))
                }
            }
        }
        sorted
    }
}

/// Parses an outcome that the database returned.
fn ending_of(word: &str) -> Ending {
    match word {
        "done" => Ending::Done,
        "retry" => Ending::Retried,
        "deferred" | "released" => Ending::GivenBack,
        "dead" => Ending::Dead,
        "superseded" => Ending::Superseded,
        "stale" => Ending::LeaseLost,
        // A newer vtq has migrated the database while this worker runs.
        _ => Ending::Unknown,
    }
}

fn leases(batch: &[&Ended]) -> Vec<Lease> {
    batch.iter().map(|ended| ended.lease).collect()
}
