//! Reports the settings that apply to an application's queues, but are not in its manifest.
//!
//! They are never removed, because an operator, another application or a call at run time may have added them.

use serde_json::{Map, Value};
use vtq::{KIND_HEADER, Vtq};

/// An application can have a schedule for each of its tenants.
const SHOWN_NAMES: usize = 10;

/// What a manifest declares.
pub(super) struct Declared<'a> {
    /// The name and the options of each queue that the application processes.
    pub(super) queues: Vec<(&'a str, Option<&'a Map<String, Value>>)>,
    pub(super) schedules: Vec<&'a str>,
    /// The queue, pattern and kind of each subscription.
    pub(super) subscriptions: Vec<(&'a str, &'a str, Option<&'a str>)>,
}

impl Declared<'_> {
    fn has_queue(&self, queue: &str) -> bool {
        self.queues.iter().any(|(name, _)| *name == queue)
    }
}

/// Returns a sentence for the options of each queue, one for the schedules, and one for each subscription.
pub(super) async fn report(declared: &Declared<'_>, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = options(declared, vtq).await?;
    sentences.extend(schedules(declared, vtq).await?);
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

async fn schedules(declared: &Declared<'_>, vtq: &Vtq) -> vtq::Result<Option<String>> {
    let mut stored = vtq.schedules().await?;
    stored.retain(|schedule| {
        let headers = serde_json::from_str::<Map<String, Value>>(schedule.headers.get());
        headers.is_ok_and(|headers| headers.contains_key(KIND_HEADER))
            && declared.has_queue(&schedule.queue)
            && !declared.schedules.contains(&schedule.name.as_str())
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

async fn subscriptions(declared: &Declared<'_>, vtq: &Vtq) -> vtq::Result<Vec<String>> {
    let mut sentences = Vec::new();
    for stored in vtq.subscriptions(None).await? {
        let is_declared =
            declared.subscriptions.contains(&(&stored.queue, &stored.pattern, stored.kind.as_deref()));
        if let (Some(kind), true) = (&stored.kind, declared.has_queue(&stored.queue) && !is_declared) {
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
