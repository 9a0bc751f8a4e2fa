//! Reports the settings that apply to an application's queues, but are not in its manifest.
//!
//! Options stay, because an operator may have set them. A subscription stays if its kind has no handler here, because
//! another application may have one.

use serde_json::{Map, Value};
use vtq::Vtq;
use vtq::worker::QueuePattern;

/// What a manifest declares.
pub(super) struct Declared<'a> {
    /// The name and the options of each queue that the application processes.
    pub(super) queues: Vec<(&'a str, Option<&'a Map<String, Value>>)>,
    /// The kinds that have a handler, by queue.
    pub(super) kinds: Vec<(QueuePattern, Vec<String>)>,
    /// The queue, pattern and kind of each subscription.
    pub(super) subscriptions: Vec<(&'a str, &'a str, Option<&'a str>)>,
}

impl Declared<'_> {
    fn has_queue(&self, queue: &str) -> bool {
        self.queues.iter().any(|(name, _)| *name == queue)
    }

    fn has_handler(&self, queue: &str, kind: &str) -> bool {
        self.kinds
            .iter()
            .any(|(pattern, kinds)| pattern.matches(queue) && kinds.iter().any(|own| own == kind))
    }
}

/// Returns a sentence for the options of each queue, and one for each subscription.
pub(super) async fn report(declared: &Declared<'_>, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = options(declared, vtq).await?;
    sentences.extend(subscriptions(declared, vtq).await?);
    Ok(sentences)
}

async fn options(declared: &Declared<'_>, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = Vec::new();
    for &(queue, options) in &declared.queues {
        let is_declared = |option: &str| options.is_some_and(|all| all.contains_key(option));
        let settings = vtq.queue(queue)?.settings().await?;
        let own = settings.iter().filter(|setting| setting.source == "queue");
        let names: Vec<_> =
            own.map(|setting| setting.option.as_str()).filter(|option| !is_declared(option)).collect();
        if !names.is_empty() {
            sentences.push(format!(
                "queue `{queue}` keeps options that the application does not declare: {}. \
                 To reset them, run: vtq queue set {queue} --unset {}",
                names.join(", "),
                names.join(",").replace('_', "-"),
            ));
        }
    }
    Ok(sentences)
}

async fn subscriptions(declared: &Declared<'_>, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = Vec::new();
    for stored in vtq.subscriptions(None).await? {
        let is_declared =
            declared.subscriptions.contains(&(&stored.queue, &stored.pattern, stored.kind.as_deref()));
        let Some(kind) = &stored.kind else { continue };
        if declared.has_queue(&stored.queue) && !is_declared && !declared.has_handler(&stored.queue, kind) {
            sentences.push(format!(
                "queue `{queue}` keeps a subscription for a kind that the application does not handle. \
                 To remove it, run: vtq topic unsubscribe {queue} '{}' --kind '{kind}'",
                stored.pattern,
                queue = stored.queue,
            ));
        }
    }
    Ok(sentences)
}
