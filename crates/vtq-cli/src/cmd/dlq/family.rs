//! `vtq dlq retry --family`.

use std::collections::HashSet;

use serde_json::json;
use vtq::{MessageId, Queue, Vtq};

use crate::args::name::OfQueue;
use crate::exit::Exit;
use crate::output::{Output, letters};
use crate::support::bulk::stopped;

pub(super) async fn run(
    vtq: &Vtq,
    output: Output,
    names: Vec<OfQueue<MessageId>>,
    is_dry_run: bool,
) -> anyhow::Result<Exit> {
    let (done, key) =
        if is_dry_run { ("would be retried", "would_send_back") } else { ("retried", "sent_back") };
    let (mut retried, mut unmatched) = (Vec::new(), Vec::new());
    // Several of the named jobs can belong to one family.
    let mut seen = HashSet::new();
    for (name, ids) in names {
        let queue = vtq.queue(&name)?;
        for id in ids {
            if seen.contains(&(name.to_string(), id)) {
                continue;
            }
            let number = retried.len() as u64;
            let jobs = retry(&queue, id, is_dry_run)
                .await
                .map_err(|error| stopped(error, number, &letters(number), done))?;
            if jobs.is_empty() {
                unmatched.push(format!("{name}/{id}"));
            }
            let new = jobs.into_iter().filter(|job| seen.insert(job.clone()));
            retried.extend(new.map(|(queue, id)| format!("{queue}/{id}")));
        }
    }
    if output.is_json() || !retried.is_empty() {
        let text = retried.iter().map(|name| format!("{name} {done}")).collect::<Vec<_>>().join("\n");
        let document = json!({key: retried, "unmatched": unmatched});
        match is_dry_run {
            true => output.result(&text, &document)?,
            false => output.done(&text, &document)?,
        }
    }
    if unmatched.is_empty() {
        return Ok(Exit::Done);
    }
    output.remark(&format!("no dead letter to retry in the family of: {}", unmatched.join(", ")));
    Ok(Exit::Nothing)
}

async fn retry(queue: &Queue, id: MessageId, is_dry_run: bool) -> vtq::Result<Vec<(String, MessageId)>> {
    if !is_dry_run {
        return queue.redrive_family(id).await;
    }
    let jobs = queue.awaited_family(id).await?;
    Ok(jobs.into_iter().filter(|job| job.is_dead).map(|job| (job.queue, job.id)).collect())
}
