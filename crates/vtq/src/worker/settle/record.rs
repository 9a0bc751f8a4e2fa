//! Outcomes are written to the database, each kind by its verb.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, join3};

use crate::connect::NamingClient;
use crate::error::{Error, ErrorKind, Result, chain};
use crate::failure::{Failure, Reason, Wish};
use crate::message::{Lease, MessageId};
use crate::name::QueueName;
use crate::queue::dead_letter::dead_letter;
use crate::queue::settle::{self, Cost, Fate, Holder, Settled};
use crate::sql::call::Caller;
use crate::worker::event::{Ending, WorkerEvent};
use crate::worker::handler::outcome::Outcome;
use crate::worker::settle::breaker;
use crate::worker::settle::finish::{Recorded, account_for, finish};
use crate::worker::shared::report::Ended;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::News;

/// The most outcomes in one statement: their locks are held until its commit.
pub(super) const BATCH: usize = 1000;
/// The most statements in one transaction, where each outcome takes one of its own.
const PIPELINE: usize = 64;

/// Outcomes, by the statement that records them.
#[derive(Default)]
struct Sorted<'a> {
    /// Their handlers have settled them, so they need none.
    settled: Vec<Recorded<'a>>,
    done: Vec<&'a Ended>,
    /// By their reason.
    released: BTreeMap<Option<&'a str>, Vec<&'a Ended>>,
    /// Each with whether it was a success.
    late: Vec<(Lease, bool)>,
    singles: Vec<(&'a Ended, Single<'a>)>,
}

/// The statement for an outcome that takes one of its own.
#[derive(Clone, Copy)]
enum Single<'a> {
    Fail(&'a Failure, Cost),
    DeadLetter(&'a Failure, Reason),
    Defer(Duration, Option<&'a str>),
}

/// Records outcomes of one queue.
pub(super) struct Recorder<'a> {
    shared: &'a Shared,
    client: &'a NamingClient,
    queue: usize,
    name: &'a QueueName,
    holder: Holder,
    /// Whether they were sent before: then a lease that is gone may have been settled by that try.
    is_repeat: bool,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(shared: &'a Shared, client: &'a NamingClient, queue: usize, is_repeat: bool) -> Self {
        Self {
            shared,
            client,
            queue,
            name: &shared.queues[queue].name,
            holder: Some(shared.holder()),
            is_repeat,
        }
    }

    /// Records them all, or as many as the database takes before it fails.
    pub(super) async fn record(&self, outcomes: &[Ended]) -> Result<()> {
        let Sorted { settled, done, released, late, singles } = self.sort(outcomes);
        finish(self.shared, &settled);
        for batch in done.chunks(BATCH) {
            let held = settle::ack(self.client, self.name, &leases(batch), self.holder).await?;
            self.conclude(self.endings(batch, &held, Ending::Done)).await?;
        }
        for (reason, batch) in released {
            let held = settle::release(self.client, self.name, &leases(&batch), reason, self.holder).await?;
            // What was given back lies before the fetcher's read position.
            self.shared.wake_for(self.queue, News::BeforePosition);
            self.conclude(self.endings(&batch, &held, Ending::GivenBack)).await?;
        }
        if !late.is_empty() {
            settle::late(self.client, self.name, &late).await?;
        }
        for batch in singles.chunks(PIPELINE) {
            match self.write_together(batch).await? {
                Some(recorded) => self.conclude(recorded).await?,
                None => self.write_each(batch).await?,
            }
        }
        Ok(())
    }

    fn sort<'e>(&self, outcomes: &'e [Ended]) -> Sorted<'e> {
        let (settled, open): (Vec<_>, Vec<_>) = {
            let flights = self.shared.flights();
            outcomes.iter().partition(|ended| flights.is_settled(ended.queue, ended.lease))
        };
        let mut sorted = Sorted::default();
        for ended in settled {
            breaker::on_success(self.shared, self.queue);
            sorted.settled.push(Recorded::new(ended, Ending::Done));
        }
        for ended in open {
            match &ended.outcome {
                outcome if ended.is_late => sorted.late.push((ended.lease, matches!(outcome, Outcome::Done))),
                Outcome::Done => sorted.done.push(ended),
                Outcome::Released { reason } => {
                    let reason = reason.as_deref().filter(|reason| !reason.is_empty());
                    sorted.released.entry(reason).or_default().push(ended);
                }
                Outcome::Deferred { delay, reason } => {
                    sorted.singles.push((ended, Single::Defer(*delay, reason.as_deref())));
                }
                Outcome::Failed(failure) => {
                    let single = match failure.0.wish {
                        Wish::Retry(_) => {
                            Single::Fail(failure, breaker::on_failure(self.shared, ended, failure))
                        }
                        Wish::Die(reason) => Single::DeadLetter(failure, reason),
                    };
                    sorted.singles.push((ended, single));
                }
            }
        }
        sorted
    }

    /// Reads the answer to a batch: the ids, in order, of those whose leases were still `held`.
    fn endings<'e>(&self, batch: &[&'e Ended], held: &[MessageId], ending: Ending) -> Vec<Recorded<'e>> {
        let otherwise = if self.is_repeat { Ending::Unknown } else { Ending::LeaseLost };
        let ending_of =
            |ended: &Ended| if held.binary_search(&ended.lease.id).is_ok() { ending } else { otherwise };
        batch.iter().map(|ended| Recorded::new(ended, ending_of(ended))).collect()
    }

    /// Writes them in one transaction: each commit waits for the disk, and when something fails that all handlers need,
    /// there are thousands of failures at once. `None`: nothing is written, for one of them was refused, or there is only one.
    ///
    /// All statements are sent before the first answer comes. On a slow network the heartbeats wait for no more than one
    /// round trip, and a worker that is cut off leaves no transaction open, whose rows others would pass over.
    async fn write_together<'e>(
        &self,
        batch: &[(&'e Ended, Single<'_>)],
    ) -> Result<Option<Vec<Recorded<'e>>>> {
        if batch.len() == 1 {
            return Ok(None);
        }
        let db = |error: tokio_postgres::Error| Error::db("record outcomes together", &error);
        let (begin, transaction) = self.client.transaction().await.map_err(db)?;
        let (begun, answers, committed) = join3(
            self.client.batch_execute(begin),
            join_all(batch.iter().map(|&(ended, single)| self.write(&transaction, ended, single))),
            // After an error, this rolls back.
            self.client.batch_execute("COMMIT"),
        )
        .await;
        begun.and(committed).map_err(db)?;
        match answers.into_iter().collect::<Result<_>>() {
            // These are not tried one by one: each message that is locked would hold up the others for as long again.
            Err(error) if error.is_lock_timeout() => Err(error),
            answers => Ok(answers.ok()),
        }
    }

    /// Writes each in a transaction of its own, so that one that is refused does not stop the others.
    async fn write_each(&self, batch: &[(&Ended, Single<'_>)]) -> Result<()> {
        let answers =
            join_all(batch.iter().map(|&(ended, single)| self.write(self.client, ended, single))).await;
        let mut first_error = None;
        for ((ended, _), answer) in batch.iter().zip(answers) {
            match answer {
                Ok(recorded) => self.conclude(vec![recorded]).await?,
                Err(error) if error.kind() == ErrorKind::TableMissing => {
                    self.keep_without_dlq(ended, &error).await
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    async fn write<'e>(
        &self,
        client: &impl Caller,
        ended: &'e Ended,
        single: Single<'_>,
    ) -> Result<Recorded<'e>> {
        let (queue, lease, holder) = (self.name, ended.lease, self.holder);
        let fate = match single {
            Single::Fail(failure, cost) => settle::fail(client, queue, lease, failure, cost, holder).await?,
            Single::Defer(delay, reason) => {
                settle::defer(client, queue, lease, delay, reason, holder).await?
            }
            Single::DeadLetter(failure, reason) => {
                match dead_letter(client, queue, lease, reason, &failure.0.error, holder).await? {
                    Settled::Done => Fate::Dead,
                    Settled::LeaseLost => Fate::LeaseLost,
                }
            }
        };
        Ok(Recorded::of_fate(ended, fate))
    }

    /// Keeps a message in its queue that should be dead, because the table of dead letters is missing. Its error is on
    /// record, and the sweep holds it back.
    async fn keep_without_dlq(&self, ended: &Ended, error: &Error) {
        let (shared, lease) = (self.shared, ended.lease);
        shared.events.emit(WorkerEvent::Unburied {
            queue: self.name.clone(),
            id: lease.id,
            error: chain(error),
        });
        shared.emit_failure(ended, Ending::Dead, None);
        if let Outcome::Failed(failure) = &ended.outcome
            && let Ok(settled) =
                settle::fail_without_dlq(self.client, self.name, lease, failure, self.holder).await
        {
            let ending = if settled == Settled::Done { Ending::Retried } else { Ending::LeaseLost };
            return account_for(shared, &[Recorded::new(ended, ending)]);
        }
        // The lease will lapse, and that is what will be on record instead of the failure.
        shared.flights().remove(ended.queue, lease);
    }

    /// Finishes deliveries that the database has answered for. Where a lease was gone, it first looks up why: a handler
    /// that has settled its message itself has lost nothing.
    async fn conclude(&self, mut batch: Vec<Recorded<'_>>) -> Result<()> {
        let is_gone = |one: &Recorded<'_>| matches!(one.ending, Ending::LeaseLost | Ending::Unknown);
        let gone: Vec<Lease> = batch.iter().filter(|one| is_gone(one)).map(|one| one.ended.lease).collect();
        for (id, how) in settle::endings(self.client, self.name, &gone).await? {
            for one in batch.iter_mut().filter(|one| one.ended.lease.id == id && is_gone(one)) {
                one.ending = match how.as_str() {
                    "done" => Ending::Done,
                    "retry" => Ending::Retried,
                    "dead" => Ending::Dead,
                    "superseded" => Ending::Superseded,
                    _ => Ending::GivenBack,
                };
            }
        }
        finish(self.shared, &batch);
        Ok(())
    }
}

fn leases(batch: &[&Ended]) -> Vec<Lease> {
    batch.iter().map(|ended| ended.lease).collect()
}
