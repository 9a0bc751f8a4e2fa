//! The manifest: the queues, job kinds, subscriptions and schedules that an application declares in a language package.

mod jobs;
mod selection;
mod undeclared;

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use vtq::admin::{Declarations, DeclaredObject};
use vtq::schedule::{Missed, Schedule};
use vtq::topic::Subscription;
use vtq::worker::QueuePattern;
use vtq::{ErrorKind, KIND_HEADER, Outgoing, QueueOptions, Vtq};

use self::jobs::JobEntry;
pub(crate) use self::selection::Selection;
use self::undeclared::Declared;

/// The version of the protocol, which includes the manifest's format.
pub(crate) const PROTOCOL: u32 = 2;

/// A validated manifest.
#[derive(Debug)]
pub(crate) struct Manifest {
    pub(crate) worker: WorkerEntry,
    queues: Vec<QueueEntry>,
    jobs: Vec<JobEntry>,
    subscriptions: Vec<SubscriptionEntry>,
    schedules: Vec<(ScheduleEntry, Schedule)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(rename = "protocol")]
    _protocol: u32,
    #[serde(default)]
    worker: WorkerEntry,
    queues: Vec<QueueEntry>,
    jobs: Option<Vec<JobEntry>>,
    subscriptions: Option<Vec<SubscriptionEntry>>,
    schedules: Option<Vec<ScheduleEntry>>,
}

/// The process that has sent the manifest.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WorkerEntry {
    /// Whether the application's logger outputs the worker's log.
    pub(crate) has_logger: bool,
    /// Whether the process exists only to run this worker.
    pub(crate) owns_process: bool,
    /// Whether the process holds a job until its pool has a free slot.
    pub(crate) holds_spares: bool,
    /// Whether the process may find a handler for a kind that the manifest lacks.
    pub(crate) finds_kinds: bool,
    /// Whether a restart may give the worker other credentials.
    pub(crate) renews_credentials: bool,
    /// The ID of a forked process, for which the worker's own child is only a stand-in.
    pub(crate) pid: Option<std::num::NonZeroU32>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct QueueEntry {
    name: String,
    #[serde(skip_serializing)]
    kinds: Option<Vec<String>>,
    options: Option<Map<String, Value>>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct ScheduleEntry {
    name: String,
    cron: String,
    queue: String,
    kind: String,
    payload: String,
    timezone: Option<String>,
    missed: Option<String>,
    missed_cap: Option<u16>,
    grace: Option<f64>,
    headers: Option<Map<String, Value>>,
    delay: Option<f64>,
    priority: Option<i16>,
    max_attempts: Option<u16>,
    policy: Option<Map<String, Value>>,
    expires_in: Option<f64>,
    unique_key: Option<String>,
    group_key: Option<String>,
    exclusive_key: Option<String>,
}

#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct SubscriptionEntry {
    queue: String,
    pattern: String,
    kind: Option<String>,
    priority: Option<i16>,
    max_attempts: Option<u16>,
    policy: Option<Map<String, Value>>,
}

impl Manifest {
    pub(crate) fn parse(text: &[u8]) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Version {
            protocol: u32,
        }
        // Check the version first, because another version may have other keys.
        let Version { protocol } = serde_json::from_slice(text).context("the manifest is invalid")?;
        ensure!(
            protocol == PROTOCOL,
            "the package uses protocol {protocol}, but vtq {} uses protocol {PROTOCOL}: install matching versions",
            env!("CARGO_PKG_VERSION")
        );
        let Document { worker, mut queues, jobs, subscriptions, schedules, .. } =
            serde_json::from_slice(text).context("the manifest is invalid")?;
        for (position, queue) in queues.iter().enumerate() {
            let name: QueuePattern = queue.name.parse()?;
            ensure!(
                name.name().is_some() || queue.options.as_ref().is_none_or(Map::is_empty),
                "pattern `{name}` cannot have options, because it creates no queue: set them when you create each queue"
            );
            let is_repeated = queues[..position].iter().any(|other| other.name == queue.name);
            ensure!(!is_repeated, "the manifest lists queue `{name}` more than once");
        }
        // A queue that receives notices must exist first.
        queues.sort_by_key(|queue| {
            queue.options.as_ref().is_some_and(|options| {
                QueueOptions::NOTICES
                    .iter()
                    .any(|name| options.get(*name).is_some_and(|value| !value.is_null()))
            })
        });
        let mut built: Vec<(ScheduleEntry, Schedule)> = Vec::new();
        for mut entry in schedules.into_iter().flatten() {
            let name = entry.name.clone();
            ensure!(
                built.iter().all(|(other, _)| other.name != name),
                "the manifest lists schedule `{name}` more than once"
            );
            let schedule = entry
                .check_timing()
                .and_then(|()| entry.clone().build())
                .with_context(|| format!("schedule `{name}`"))?;
            built.push((entry, schedule));
        }
        let (jobs, subscriptions) = (jobs.unwrap_or_default(), subscriptions.unwrap_or_default());
        Ok(Self { worker, queues, jobs, subscriptions, schedules: built })
    }

    /// Returns the queues and patterns for which the application defines jobs, each with its job kinds.
    pub(crate) fn kinds(&self) -> anyhow::Result<Vec<(QueuePattern, Vec<String>)>> {
        let entries = self.queues.iter().filter_map(|entry| Some((entry, entry.kinds.clone()?)));
        entries
            .filter(|(_, kinds)| !kinds.is_empty())
            .map(|(entry, kinds)| Ok((entry.name.parse()?, kinds)))
            .collect()
    }

    /// Reads the stored values that the manifest is about to replace. Returns `None` if it declares nothing.
    pub(crate) async fn declarations(&self, vtq: &Vtq) -> vtq::Result<Option<Declarations>> {
        let queues: Vec<_> = self.named_queues().collect();
        let schedules: Vec<_> = self.schedules.iter().map(|(entry, _)| entry).collect();
        if queues.is_empty() && schedules.is_empty() && self.subscriptions.is_empty() {
            return Ok(None);
        }
        let handlers: Vec<_> =
            self.handlers().map(|(queue, kind)| json!({"queue": queue, "kind": kind})).collect();
        let document = json!({
            "queues": queues, "subscriptions": self.subscriptions, "schedules": schedules, "handlers": handlers
        });
        vtq.declarations(&document).await.map(Some)
    }

    /// Returns the queue or pattern and the kind of each job that has a handler.
    fn handlers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.queues.iter().flat_map(|entry| entry.kinds.iter().flatten().map(|kind| (&*entry.name, &**kind)))
    }

    /// Creates the queues, and sets their declared options.
    pub(crate) async fn apply_queues(&self, vtq: &Vtq, selection: &Selection) -> anyhow::Result<()> {
        for entry in self.named_queues() {
            let (queue, mut options) = (vtq.queue(&entry.name)?, entry.options.clone().unwrap_or_default());
            options.retain(|option, _| selection.has_option(&entry.name, option));
            if options.is_empty() && matches!(selection, Selection::Only(_)) {
                continue;
            }
            // This check needs only a worker's privileges, and takes no locks.
            if options.is_empty() && vtq.shards().len() == 1 && queue.options().await.is_ok() {
                continue;
            }
            queue.create_or_update(&QueueOptions::from_json(options)).await?;
        }
        Ok(())
    }

    /// Adds or updates the subscriptions.
    pub(crate) async fn apply_subscriptions(&self, vtq: &Vtq, selection: &Selection) -> anyhow::Result<()> {
        for entry in &self.subscriptions {
            if selection.has_subscription(&entry.queue, &entry.pattern, entry.kind.as_deref()) {
                vtq.subscribe(&entry.clone().build()).await?;
            }
        }
        Ok(())
    }

    /// Adds or updates the schedules. Without `declarations`, they are never held.
    pub(crate) async fn apply_schedules(
        &self,
        vtq: &Vtq,
        selection: &Selection,
        declarations: Option<&Declarations>,
    ) -> anyhow::Result<()> {
        let code = declarations.map(|declarations| declarations.code.as_str());
        for (ScheduleEntry { name, .. }, schedule) in &self.schedules {
            if selection.has_schedule(name) {
                let schedule = schedule.clone().declared_by(code);
                vtq.schedule_add(&schedule).await.with_context(|| format!("schedule `{name}`"))?;
            }
        }
        Ok(())
    }

    /// Fails if no send could use the options of a job. Call it after [`apply_queues`](Self::apply_queues).
    pub(crate) async fn check_jobs(&self, vtq: &Vtq) -> anyhow::Result<()> {
        jobs::check(&self.jobs, vtq).await
    }

    /// Describes the options and subscriptions that the application's own queues keep, although the manifest lacks them.
    pub(crate) async fn undeclared(&self, vtq: &Vtq) -> anyhow::Result<Vec<String>> {
        let (handled, subscriptions) = (self.handled_queues()?, self.subscriptions.iter());
        let declared = Declared {
            queues: handled.iter().map(|entry| (&*entry.name, entry.options.as_ref())).collect(),
            kinds: self.kinds()?,
            subscriptions: subscriptions
                .map(|one| (&*one.queue, &*one.pattern, one.kind.as_deref()))
                .collect(),
        };
        match undeclared::report(&declared, vtq).await {
            // A role can migrate a current database without the privilege to list its subscriptions.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(Vec::new()),
            sentences => Ok(sentences?),
        }
    }

    /// Returns the named queues, except those to which the application only sends. Their settings belong to another one.
    fn handled_queues(&self) -> anyhow::Result<Vec<&QueueEntry>> {
        let kinds = self.kinds()?;
        let has_handler = |name: &str| kinds.iter().any(|(pattern, _)| pattern.matches(name));
        Ok(self.named_queues().filter(|entry| entry.kinds.is_none() || has_handler(&entry.name)).collect())
    }

    /// Returns the entries that are not patterns.
    fn named_queues(&self) -> impl Iterator<Item = &QueueEntry> {
        self.queues.iter().filter(|entry| !entry.name.contains('*'))
    }
}

/// Explains why a manifest may not replace the schedule of another application.
pub(crate) fn name_conflict(DeclaredObject { name, queue, .. }: &DeclaredObject) -> String {
    format!(
        "schedule `{name}` belongs to another application, which uses queue `{queue}`. \
         Give this one another name: `vtq.Schedule(CRON, name=NAME)` in Python, or `{{ cron, name }}` in TypeScript. \
         If the stored schedule is obsolete, run: vtq schedule remove '{name}'"
    )
}

impl SubscriptionEntry {
    fn build(self) -> Subscription {
        let mut subscription =
            Subscription::new(self.queue, self.pattern).policy(self.policy.unwrap_or_default());
        if let Some(kind) = self.kind {
            subscription = subscription.kind(kind);
        }
        if let Some(priority) = self.priority {
            subscription = subscription.priority(priority);
        }
        if let Some(max_attempts) = self.max_attempts {
            subscription = subscription.max_attempts(max_attempts);
        }
        subscription
    }
}

/// Omits the payload, the headers and the keys.
impl std::fmt::Debug for ScheduleEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

impl ScheduleEntry {
    /// Reports a bad expression before anything is changed, and gives the time zone its stored spelling.
    fn check_timing(&mut self) -> anyhow::Result<()> {
        let cron = vtq::schedule::Cron::new(&self.cron, self.timezone.as_deref().unwrap_or("UTC"))?;
        self.timezone = Some(cron.timezone().to_owned());
        Ok(())
    }

    fn build(self) -> anyhow::Result<Schedule> {
        let missed = match (self.missed.as_deref(), self.missed_cap) {
            (None, _) => None,
            (Some("skip"), _) => Some(Missed::Skip),
            (Some("once"), _) => Some(Missed::Once),
            (Some("all"), cap) => Some(Missed::All { cap: cap.unwrap_or(100) }),
            (Some(other), _) => bail!("missed {other:?} is not allowed: it must be skip, once or all"),
        };
        let timezone = self.timezone.unwrap_or_else(|| "UTC".to_owned());
        let mut headers = self.headers.unwrap_or_default();
        headers.insert(KIND_HEADER.to_owned(), self.kind.into());
        let mut schedule =
            Schedule::new(self.name, self.cron, self.queue, Outgoing::from_json(self.payload)?)
                .timezone(timezone)
                .headers(headers)
                .policy(self.policy.unwrap_or_default());
        if let Some(missed) = missed {
            schedule = schedule.missed(missed);
        }
        if let Some(grace) = self.grace {
            schedule = schedule.grace(seconds("grace", grace)?);
        }
        if let Some(delay) = self.delay {
            schedule = schedule.delay(seconds("delay", delay)?);
        }
        if let Some(priority) = self.priority {
            schedule = schedule.priority(priority);
        }
        if let Some(max_attempts) = self.max_attempts {
            schedule = schedule.max_attempts(max_attempts);
        }
        if let Some(expires_in) = self.expires_in {
            schedule = schedule.expires_in(seconds("expires_in", expires_in)?);
        }
        if let Some(key) = self.unique_key {
            schedule = schedule.unique_key(key);
        }
        if let Some(key) = self.group_key {
            schedule = schedule.group_key(key);
        }
        if let Some(key) = self.exclusive_key {
            schedule = schedule.exclusive_key(key);
        }
        Ok(schedule)
    }
}

fn seconds(name: &str, value: f64) -> anyhow::Result<Duration> {
    Duration::try_from_secs_f64(value)
        .ok()
        .with_context(|| format!("{name} {value} is not allowed: it must be from 0 seconds to 36500 days"))
}
