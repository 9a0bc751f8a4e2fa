//! Outcomes that are recorded one by one: failures, and deliveries that are deferred.

use futures_util::future::{join_all, join3};

use crate::connect::NamingClient;
use crate::error::{Error, ErrorKind, Result};
use crate::failure::{Failure, Wish};
use crate::message::Lease;
use crate::name::QueueName;
use crate::queue::dead_letter;
use crate::queue::settle::{self, Fate, Holder, Settled};
use crate::sql::call::Caller;
use crate::worker::event::{Ending, WorkerEvent};
use crate::worker::settle::breaker;
use crate::worker::settle::finish::{Answer, apply_answers, finish};
use crate::worker::shared::report::{Ended, Verdict};
use crate::worker::shared::state::Shared;

/// How many are under way at once.
const PIPELINE: usize = 64;

/// Records them all, or as many as the database takes before it fails.
pub(crate) async fn record(
    shared: &Shared,
    client: &NamingClient,
    all: &[&Ended],
    holder: Holder,
) -> Result<()> {
    for batch in all.chunks(PIPELINE) {
        if let Some(answers) = together(shared, client, batch, holder).await? {
            apply_answers(shared, client, batch, answers).await?;
            continue;
        }
        let results = join_all(batch.iter().map(|ended| record_one(shared, client, ended, holder))).await;
        let mut first_error = None;
        for (ended, result) in batch.iter().zip(results) {
            match result {
                Ok(answer) => apply_answers(shared, client, &[ended], vec![answer]).await?,
                Err(error) if error.kind() == ErrorKind::TableMissing => {
                    keep_without_dlq(shared, client, ended, &error, holder).await;
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        if let Some(error) = first_error {
            return Err(error);
        }
    }
    Ok(())
}

/// Records them in one transaction: each commit waits for the disk, and when something fails that all handlers need,
/// there are thousands of failures at once. Answers nothing when one of them cannot be recorded. Then the caller
/// records them one by one, which changes nothing where an outcome is recorded already.
///
/// All statements are sent before the first answer comes. On a slow network the heartbeats wait for no more than one
/// round trip, and a worker that is cut off leaves no transaction open, whose rows others would pass over.
async fn together(
    shared: &Shared,
    client: &NamingClient,
    batch: &[&Ended],
    holder: Holder,
) -> Result<Option<Vec<Answer>>> {
    if batch.len() < 2 {
        return Ok(None);
    }
    let what = "record outcomes together";
    let db = |error: tokio_postgres::Error| Error::db(what, &error);
    let (begin, transaction) = client.transaction().await.map_err(db)?;
    let (begun, answers, ended) = join3(
        client.batch_execute(begin),
        join_all(batch.iter().map(|ended| record_one(shared, &transaction, ended, holder))),
        // After an error, this rolls back.
        client.batch_execute("COMMIT"),
    )
    .await;
    begun.and(ended).map_err(db)?;
    match answers.into_iter().collect::<Result<_>>() {
        // These are not tried one by one: each message that is locked would hold up the others for as long again.
        Err(error) if error.is_lock_timeout() => Err(error),
        answers => Ok(answers.ok()),
    }
}

async fn record_one(shared: &Shared, client: &impl Caller, ended: &Ended, holder: Holder) -> Result<Answer> {
    let queue = &shared.queues[ended.queue].name;
    let (lease, is_failure) = (ended.lease, matches!(ended.verdict, Verdict::Fail(_)));
    let fate = match &ended.verdict {
        Verdict::Fail(failure) => match failure.0.wish {
            Wish::Retry(wait) if breaker::is_spared(shared, ended, failure) => {
                settle::fail_resting(client, queue, lease, &failure.0.error, wait, holder).await?
            }
            _ => fail(client, queue, lease, failure, holder).await?,
        },
        Verdict::Defer(delay, reason) => {
            settle::defer(client, queue, lease, *delay, reason.as_deref(), holder).await?
        }
        Verdict::Done | Verdict::Release(_) | Verdict::Late { .. } => {
            unreachable!("`record.rs` writes these as batches")
        }
    };
    Ok(match fate {
        Fate::Again { visible_at } if is_failure => (Ending::Retried, Some(visible_at)),
        Fate::Again { .. } => (Ending::GivenBack, None),
        Fate::Dead => (Ending::Dead, None),
        Fate::Superseded => (Ending::Superseded, None),
        Fate::LeaseLost => (Ending::LeaseLost, None),
    })
}

async fn fail(
    client: &impl Caller,
    queue: &QueueName,
    lease: Lease,
    failure: &Failure,
    holder: Holder,
) -> Result<Fate> {
    let error = &failure.0.error;
    let reason = match failure.0.wish {
        Wish::Retry(wait) => return settle::fail(client, queue, lease, error, wait, holder).await,
        Wish::Die(reason) => reason,
    };
    Ok(match dead_letter::dead_letter(client, queue, lease, reason, error, holder).await? {
        Settled::Done => Fate::Dead,
        Settled::LeaseLost => Fate::LeaseLost,
    })
}

/// Keeps a message in its queue that should be dead, because the table of dead letters is missing. Its error is on
/// record, and the sweep holds it back.
async fn keep_without_dlq(
    shared: &Shared,
    client: &NamingClient,
    ended: &Ended,
    error: &Error,
    holder: Holder,
) {
    let queue = &shared.queues[ended.queue].name;
    let error = crate::error::chain(error);
    shared.events.emit(WorkerEvent::Unburied { queue: queue.clone(), id: ended.lease.id, error });
    shared.emit_failure(ended, Ending::Dead, None);
    if let Verdict::Fail(failure) = &ended.verdict {
        let reason = match failure.0.wish {
            Wish::Retry(_) => None,
            Wish::Die(reason) => Some(reason),
        };
        match settle::fail_without_dlq(client, queue, ended.lease, reason, &failure.0.error, holder).await {
            Ok(Settled::Done) => return finish(shared, &[ended], vec![Ending::Retried]),
            Ok(Settled::LeaseLost) => return finish(shared, &[ended], vec![Ending::LeaseLost]),
            // The lease will lapse, and that is what will be on record instead of the failure.
            Err(_) => {}
        }
    }
    shared.flights().remove(ended.queue, ended.lease);
}
