//! `--dry-run` of `vtq dlq retry` and `vtq dlq retry-all`: the saved steps that would run again.

use std::collections::BTreeMap;

use serde_json::json;
use vtq::admin::{RedriveFilter, RedriveOptions, RepeatedStep};
use vtq::{MessageId, QueueName, Vtq};

use crate::args::name::OfQueue;
use crate::exit::Exit;
use crate::output::{Output, clean, letters};
use crate::support::locate;

pub(super) async fn by_id(
    vtq: &Vtq,
    output: Output,
    names: Vec<OfQueue<MessageId>>,
    options: &RedriveOptions,
) -> anyhow::Result<Exit> {
    let (mut matched, mut unmatched, mut lines) = (Vec::new(), Vec::new(), Vec::new());
    let mut steps = BTreeMap::new();
    for (name, ids) in names {
        let queue = vtq.queue(&name)?;
        for id in ids {
            let name = format!("{name}/{id}");
            let preview = queue.redrive_preview(1, &RedriveFilter::new().ids(&[id]), options).await?;
            if preview.dead_letters == 0 {
                output.remark(&match locate::is_at(&queue, id, locate::DEAD).await {
                    true => format!("{name} has no matching step: `vtq explain {name}` lists its steps"),
                    false => format!("{name} is not in the dead-letter queue"),
                });
                unmatched.push(name);
                continue;
            }
            lines.push(format!("{name} would be retried"));
            lines.extend(preview.steps.iter().map(|step| format!("{name} would repeat {}", describe(step))));
            steps.insert(name.clone(), preview.steps);
            matched.push(name);
        }
    }
    if output.is_json() || !lines.is_empty() {
        let document = json!({"would_send_back": matched, "would_repeat": steps, "unmatched": unmatched});
        output.result(&lines.join("\n"), &document)?;
    }
    Ok(if unmatched.is_empty() { Exit::Done } else { Exit::Nothing })
}

/// Lists the steps on standard error, because scripts read the count from standard output.
pub(super) fn list_steps(output: Output, queue: &QueueName, steps: &[RepeatedStep]) {
    for step in steps {
        output.advise(&format!("{queue}: {} would repeat {}", letters(step.dead_letters), describe(step)));
    }
}

fn describe(step: &RepeatedStep) -> String {
    format!("step \"{}\" ({}, {})", clean(&step.name), step.kind, step.state)
}
