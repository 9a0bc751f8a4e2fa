//! `vtq maintain`: runs retention, partition creation and compaction on request.

use serde_json::{Map, Value};
use vtq::Queue;

use crate::args::{Global, MaintainArgs};
use crate::exit::Exit;
use crate::output::{Output, print_error};
use crate::support::per_queue::{NO_QUEUES, QueueErrors, queues};

/// The counts in a report. A caller repeats the command while one of them is `FULL`.
const COUNTS: [&str; 4] = ["partitions_dropped", "attempts_removed", "dead_removed", "results_expired"];
const FULL: u64 = 10_000;
/// The keys of a report that has left work for another call.
const UNFINISHED: [&str; 2] = ["has_more", "is_only_checking"];
/// One call expires 1,000 batches, and checks as many unfinished ones.
const MAX_CALLS: usize = 10;

pub(super) async fn run(global: &Global, output: Output, args: &MaintainArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect_for_slow_statements().await?;
    let queues = queues(&vtq, &args.queues).await?;
    let mut documents = Vec::new();
    let mut printed = Ok(());
    let mut errors = QueueErrors::new(queues.len());
    let mut has_failed_step = false;
    for queue in &queues {
        let name = queue.name().as_str();
        let mut done = match maintain(queue).await {
            Ok(done) => done,
            Err(error) => {
                errors.keep(error)?;
                continue;
            }
        };
        let failed_steps = done.get("errors").and_then(Value::as_object);
        if let Some(failed_steps) = failed_steps {
            has_failed_step = true;
            print_error(&failure(name, failed_steps));
        } else if !output.is_json() {
            // A broken pipe is returned last, so that the remaining queues are still maintained.
            printed = printed.and(output.line(&sentence(name, &done)));
        }
        if done.contains_key("has_more") {
            output.advise(&format!("queue `{name}` has more to maintain: run the command again"));
        }
        done.insert("queue".into(), name.into());
        documents.push(done);
    }
    if output.is_json() {
        output.json(&documents)?;
    } else if queues.is_empty() {
        output.remark(NO_QUEUES);
    }
    let failed_exit = errors.report(global).await;
    printed?;
    Ok(failed_exit.unwrap_or(if has_failed_step { Exit::Failed } else { Exit::Done }))
}

/// Maintains a queue, and continues with the work that no count shows. Returns the combined report.
async fn maintain(queue: &Queue) -> vtq::Result<Map<String, Value>> {
    let mut done = queue.maintain().await?;
    for _ in 1..MAX_CALLS {
        let is_unfinished = UNFINISHED.iter().any(|key| done.contains_key(*key));
        if !is_unfinished || COUNTS.iter().any(|key| count(&done, key) >= FULL) {
            break;
        }
        done.retain(|key, _| !UNFINISHED.contains(&key.as_str()));
        for (key, value) in queue.maintain().await? {
            if COUNTS.contains(&key.as_str()) {
                let total = count(&done, &key) + value.as_u64().unwrap_or(0);
                done.insert(key, total.into());
            } else {
                done.entry(key).or_insert(value);
            }
        }
    }
    Ok(done)
}

fn count(done: &Map<String, Value>, key: &str) -> u64 {
    done.get(key).and_then(Value::as_u64).unwrap_or(0)
}

/// Describes the failed steps of a queue on one line.
fn failure(name: &str, errors: &Map<String, Value>) -> String {
    let steps =
        errors.iter().map(|(step, error)| format!("step {step}: {}", error.as_str().unwrap_or_default()));
    format!("cannot maintain queue `{name}`: {}", steps.collect::<Vec<_>>().join("; "))
}

/// Summarizes the maintenance of a queue.
fn sentence(name: &str, done: &Map<String, Value>) -> String {
    if done.get("ran") != Some(&Value::Bool(true)) {
        return format!("queue `{name}`: another session is maintaining it");
    }
    let number = |key: &str| count(done, key);
    let compaction = match done.get("compaction").and_then(Value::as_str) {
        Some("done") => "; compacted".to_owned(),
        Some("disabled") | None => String::new(),
        Some(why) => format!("; not compacted: {why}"),
    };
    format!(
        "queue `{name}`: {} archive partitions, {} attempts and {} dead letters removed{compaction}",
        number("partitions_dropped"),
        number("attempts_removed"),
        number("dead_removed"),
    )
}
