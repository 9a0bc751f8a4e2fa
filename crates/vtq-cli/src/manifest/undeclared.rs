//! Reports the settings that apply to an application's queues, but are not in its manifest.
//!
//! They are never removed, because an operator, another application or a call at run time may have added them.

use serde_json::{Map, Value};
use vtq::{KIND_HEADER, Vtq};

use super::Manifest;

/// An application can have a schedule for each of its tenants.
const SHOWN_NAMES: usize = 10;

/// Returns a sentence for the options of each queue, one for the schedules, and one for each subscription.
pub(super) async fn report(manifest: &Manifest, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = options(manifest, vtq).await?;
    sentences.extend(schedules(manifest, vtq).await?);
    sentences.extend(subscriptions(manifest, vtq).await?);
    Ok(sentences)
}

async fn options(manifest: &Manifest, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = Vec::new();
    for entry in manifest.named_queues() {
        let is_declared = |option: &str| entry.options.as_ref().is_some_and(|all| all.contains_key(option));
        let settings = vtq.queue(&entry.name)?.settings().await?;
        let own = settings.iter().filter(|setting| setting.source == "queue");
        let names: Vec<_> =
            own.map(|setting| setting.option.as_str()).filter(|option| !is_declared(option)).collect();
        if !names.is_empty() {
            sentences.push(format!(
                "queue `{queue}` keeps options that the application does not declare: {}. \
                 To reset them, run: vtq queue set {queue} --unset {}",
                names.join(", "),
                names.join(",").replace('_', "-"),
                queue = entry.name,
            ));
        }
    }
    Ok(sentences)
}

async fn schedules(manifest: &Manifest, vtq: &Vtq) -> vtq::Result<Option<String>> {
    let mut stored = vtq.schedules().await?;
    stored.retain(|schedule| {
        let headers = serde_json::from_str::<Map<String, Value>>(schedule.headers.get());
        headers.is_ok_and(|headers| headers.contains_key(KIND_HEADER))
            && has_queue(manifest, &schedule.queue)
            && manifest.schedules.iter().all(|(name, _)| *name != schedule.name)
    });
    let mut names: Vec<_> = stored.iter().take(SHOWN_NAMES).map(|one| format!("`{}`", one.name)).collect();
    if stored.len() > SHOWN_NAMES {
        names.push(format!("and {} more", stored.len() - SHOWN_NAMES));
    }
    Ok((!names.is_empty()).then(|| {
        format!(
            "the application's queues keep schedules that it does not declare: {}. \
             To remove one, run: vtq schedule remove NAME",
            names.join(", ")
        )
    }))
}

async fn subscriptions(manifest: &Manifest, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = Vec::new();
    for stored in vtq.subscriptions(None).await? {
        let is_declared = manifest.subscriptions.iter().any(|entry| {
            (&entry.queue, &entry.pattern, &entry.kind) == (&stored.queue, &stored.pattern, &stored.kind)
        });
        if let (Some(kind), true) = (&stored.kind, has_queue(manifest, &stored.queue) && !is_declared) {
            sentences.push(format!(
                "queue `{queue}` keeps a subscription that the application does not declare. \
                 To remove it, run: vtq topic unsubscribe {queue} '{}' --kind '{kind}'",
                stored.pattern,
                queue = stored.queue,
            ));
        }
    }
    Ok(sentences)
}

fn has_queue(manifest: &Manifest, queue: &str) -> bool {
    manifest.named_queues().any(|entry| entry.name == queue)
}
