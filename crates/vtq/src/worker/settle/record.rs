//! Outcomes are written to the database, each kind by its verb.

use std::collections::BTreeMap;

use crate::connect::NamingClient;
use crate::error::Result;
use crate::message::Lease;
use crate::queue::settle;
use crate::worker::event::Ending;
use crate::worker::settle::finish::{Answer, apply_answers, finish};
use crate::worker::settle::{breaker, failures};
use crate::worker::shared::report::{Ended, Verdict};
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::News;

/// The most outcomes in one batch: the locks of a batch are held until its commit.
pub(super) const BATCH: usize = 1000;

/// The outcomes of a batch, by the statement that records them.
#[derive(Default)]
struct Sorted<'a> {
    /// Their handlers have settled them, so they need none.
    settled: Vec<&'a Ended>,
    done: Vec<&'a Ended>,
    /// By their reason.
    released: BTreeMap<&'a str, Vec<&'a Ended>>,
    late: Vec<(Lease, bool)>,
    failures: Vec<&'a Ended>,
}

fn sort<'a>(shared: &Shared, batch: &'a [Ended]) -> Sorted<'a> {
    let (flights, mut sorted) = (shared.flights(), Sorted::default());
    for ended in batch {
        let is_settled =
            flights.get(ended.queue, ended.lease).is_some_and(|flight| flight.cancel.is_settled());
        match &ended.verdict {
            _ if is_settled => sorted.settled.push(ended),
            Verdict::Done => sorted.done.push(ended),
            Verdict::Release(reason) => sorted.released.entry(reason).or_default().push(ended),
            Verdict::Late { is_success } => sorted.late.push((ended.lease, *is_success)),
            Verdict::Fail(_) | Verdict::Defer(..) => sorted.failures.push(ended),
        }
    }
    sorted
}

/// Records one queue's outcomes: acks and releases as batches, the rest one by one, many at a time.
pub(super) async fn record(
    shared: &Shared,
    client: &NamingClient,
    queue: usize,
    batch: &[Ended],
    is_repeat: bool,
) -> Result<()> {
    let name = &shared.queues[queue].name;
    let holder = Some(shared.holder());
    let Sorted { settled, done, released, late, failures } = sort(shared, batch);
    if !settled.is_empty() {
        breaker::on_success(shared, queue);
    }
    for ended in &settled {
        shared.emit_failure(ended, Ending::Done, None);
    }
    finish(shared, &settled, vec![Ending::Done; settled.len()]);
    for chunk in done.chunks(BATCH) {
        let settled = settle::ack(client, name, &leases(chunk), holder).await?;
        apply_answers(shared, client, chunk, answers(chunk, &settled, Ending::Done, is_repeat)).await?;
    }
    for (reason, chunk) in released {
        let reason = Some(reason).filter(|reason| !reason.is_empty());
        let settled = settle::release(client, name, &leases(&chunk), reason, holder).await?;
        // What was given back lies before the fetcher's read position.
        shared.wake_for(queue, News::BeforePosition);
        apply_answers(shared, client, &chunk, answers(&chunk, &settled, Ending::GivenBack, is_repeat))
            .await?;
    }
    if !late.is_empty() {
        settle::late(client, name, &late).await?;
    }
    failures::record(shared, client, &failures, holder).await
}

fn leases(chunk: &[&Ended]) -> Vec<Lease> {
    chunk.iter().map(|ended| ended.lease).collect()
}

/// Tells the endings of a batch: of those that were settled, and of those that were not.
fn answers(chunk: &[&Ended], settled: &[i64], ending: Ending, is_repeat: bool) -> Vec<Answer> {
    let otherwise = if is_repeat { Ending::Unknown } else { Ending::LeaseLost };
    let is_settled = |ended: &&Ended| settled.binary_search(&ended.lease.id).is_ok();
    chunk.iter().map(|ended| (if is_settled(ended) { ending } else { otherwise }, None)).collect()
}
