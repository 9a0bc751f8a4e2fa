//! `vtq messages`: lists the queued or archived messages that match a filter.

mod common;
mod running;
mod waiting;

use serde_json::json;
use vtq::QueueName;
use vtq::admin::{FoundMessage, Payload};

use crate::args::Global;
use crate::args::messages::MessagesArgs;
use crate::args::reveal::RevealArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, error_line, messages, wait_reason};
use crate::support::dead_letters::{self, Next};
use crate::support::per_queue::WithQueue;
use crate::support::reveal::{self, Shown};

pub(super) async fn run(global: &Global, output: Output, args: MessagesArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let queue = vtq.queue(&args.queue)?;
    let filter = args.select.at(vtq.now().await?)?;
    if args.running {
        anyhow::ensure!(
            !args.select.is_given(),
            "--running takes no filter; to filter, use --state in_flight"
        );
        return running::run(output, &queue, args.limit).await;
    }
    if args.waiting {
        anyhow::ensure!(!args.select.is_given(), "--waiting takes no filter; to filter, use --wait-reason");
        return waiting::run(output.with_ages(&vtq).await, &queue).await;
    }
    if args.common {
        let shown = Shown { command: "messages --common", queue: Some(&args.queue), ids: &[] };
        reveal::record(&vtq, output, args.secrets, shown).await;
        return common::run(output, &queue, &filter, args.secrets).await;
    }
    if args.count {
        let number = queue.count(&filter).await?;
        output.result(&messages(number), &json!({"queue": args.queue.as_str(), "messages": number}))?;
        return Ok(if number == 0 { Exit::Nothing } else { Exit::Done });
    }
    let has_payload = args.payload || args.secrets.reveal;
    let payload = if has_payload { Payload::With } else { Payload::Without };
    let found = queue.find(&filter, args.limit, args.before, payload).await?;
    let ids: Vec<_> = found.iter().map(|message| message.id).collect();
    let shown = Shown { command: "messages", queue: Some(&args.queue), ids: &ids };
    reveal::record(&vtq, output, args.secrets, shown).await;
    output
        .with_ages(&vtq)
        .await
        .list(found.iter().map(|item| WithQueue { queue: args.queue.as_str(), item }), || {
            table(&args.queue, &found, has_payload, args.secrets)
        })?;
    let Some(last) = found.last() else {
        output.remark(match args.select.state.is_empty() {
            true => "no queued messages match; use --state done to search the archive",
            false => "no messages match",
        });
        dead_letters::mention(output, &queue, Next::Inspect).await;
        return Ok(Exit::Nothing);
    };
    if found.len() == usize::from(args.limit) {
        output.advise(&format!("there may be more: --before {}", last.id));
    }
    Ok(Exit::Done)
}

fn table(queue: &QueueName, found: &[FoundMessage], has_payload: bool, secrets: RevealArgs) -> Table {
    let has_keys = found.iter().any(|message| keys(message).is_some());
    let has_kinds = found.iter().any(|message| message.kind.is_some());
    // The column is last, and omitted if the states say it all, so that the other columns keep their positions.
    // Scripts read a payload to the end of its line, so nothing may follow it.
    let is_news = |reason: &str, state: &str| reason != state && !matches!(reason, "worker" | "sweep");
    let has_reasons = !has_payload
        && found.iter().any(|one| one.wait_reason.as_ref().is_some_and(|reason| is_news(reason, &one.state)));
    let mut heads = vec!["message"];
    heads.extend(has_kinds.then_some("kind"));
    heads.extend(["state", "sent", "due", "attempts"]);
    heads.extend(has_keys.then_some("key"));
    heads.push("last error");
    heads.extend(has_payload.then_some("headers and payload"));
    heads.extend(has_reasons.then_some("wait reason"));
    let mut table =
        Table::new(heads).spare(&["kind", "last error", "wait reason", "due", "sent", "attempts", "key"]);
    for message in found {
        let error = error_line(&[&message.error_class, &message.error_message]);
        let mut cells = vec![Cell::text(format!("{queue}/{}", message.id))];
        cells.extend(has_kinds.then(|| Cell::optional(message.kind.as_deref())));
        cells.extend([
            Cell::text(&message.state),
            Cell::time(message.enqueued_at),
            Cell::time(message.archived_at.or(message.visible_at)),
            Cell::number(message.attempts),
        ]);
        cells.extend(has_keys.then(|| Cell::optional(keys(message))));
        cells.push(Cell::error_excerpt(error.as_deref()));
        let payload =
            [&message.headers, &message.body].into_iter().flatten().map(|json| secrets.apply(json.get()));
        cells.extend(has_payload.then(|| Cell::whole(payload.collect::<Vec<_>>().join(" "))));
        let reason = message
            .wait_reason
            .as_deref()
            .map(|reason| wait_reason(reason, message.step_kind.as_deref(), message.step.as_deref()));
        cells.extend(has_reasons.then(|| Cell::optional(reason)));
        table.row(cells);
    }
    table
}

/// The keys of a message, each with its type.
fn keys(message: &FoundMessage) -> Option<String> {
    let keys = [
        ("unique", &message.unique_key),
        ("group", &message.group_key),
        ("exclusive", &message.exclusive_key),
    ];
    let keys = keys.iter().filter_map(|(kind, key)| key.as_ref().map(|key| format!("{kind} {key}")));
    Some(keys.collect::<Vec<_>>().join(", ")).filter(|keys| !keys.is_empty())
}
