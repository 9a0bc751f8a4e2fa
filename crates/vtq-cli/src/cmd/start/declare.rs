//! Writes the manifest when a worker starts, and logs what that changes.
//!
//! The worker postpones a value that would undo a deployment, until no running worker declares the stored one.

use std::convert::Infallible;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::SetOnce;
use tokio::time::sleep;
use vtq::admin::{Declarations, DeclaredObject, SchemaState};
use vtq::{ErrorKind, Vtq, events};

use crate::environment::variable;
use crate::manifest::{Manifest, Selection, name_conflict};
use crate::report;
use crate::runner::log::{Line, Log};

/// The interval between attempts to apply the manifest while the database is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between attempts to write the postponed values.
const POSTPONED_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Declarer<'a> {
    manifest: &'a Manifest,
    vtq: &'a Vtq,
    is_once: bool,
    log: &'a Log,
    postponed: SetOnce<Vec<DeclaredObject>>,
}

/// The stored values from before the first attempt, and those that the worker leaves as they are.
struct Plan {
    declarations: Declarations,
    foreign: Vec<DeclaredObject>,
    postponed: Vec<DeclaredObject>,
}

impl<'a> Declarer<'a> {
    pub(super) fn new(manifest: &'a Manifest, vtq: &'a Vtq, is_once: bool, log: &'a Log) -> Self {
        Self { manifest, vtq, is_once, log, postponed: SetOnce::new() }
    }

    /// Applies the manifest, and returns the declared values if they are known. It waits while the database is unavailable.
    pub(super) async fn start(&self) -> anyhow::Result<Option<Value>> {
        let mut plan = None;
        let applied = self.apply_when_available(&mut plan).await;
        let Some(Plan { declarations, foreign, postponed }) = plan else {
            applied?;
            return Ok(self.compared_schedules().await);
        };
        // A manifest that has failed may have been written in part.
        self.record(&declarations).await;
        applied?;
        for schedule in &foreign {
            self.log.emit(Line::new(events::MANIFEST_NOT_APPLIED, name_conflict(schedule)));
        }
        for DeclaredObject { category, queue, name } in &postponed {
            let text = format!(
                "the {category} {name} of queue {queue} was not updated: a running worker declares the value that \
                 has replaced this worker's"
            );
            self.log.emit(Line::new(events::MANIFEST_NOT_APPLIED, text));
        }
        let _ = self.postponed.set(postponed);
        Ok(Some(declarations.declared))
    }

    /// Keeps trying to write the values that [`start`](Self::start) has postponed, which completes a rollback.
    pub(super) async fn retry_until(&self, stop: impl Future<Output = ()>) -> Infallible {
        let retry = async {
            let mut postponed = self.postponed.wait().await.clone();
            while !postponed.is_empty() {
                sleep(POSTPONED_INTERVAL).await;
                match self.apply_postponed(&postponed).await {
                    Ok(remaining) => postponed = remaining,
                    Err(error) => self.log.emit(Line::new(events::STATEMENT_FAILED, report::chain(&error))),
                }
            }
        };
        tokio::select! {
            () = retry => {}
            () = stop => {}
        }
        std::future::pending().await
    }

    /// Writes the values that no longer have to wait, and returns the others.
    async fn apply_postponed(&self, postponed: &[DeclaredObject]) -> anyhow::Result<Vec<DeclaredObject>> {
        let Some(plan) = self.plan().await? else { return Ok(Vec::new()) };
        let (remaining, mut due): (Vec<_>, Vec<_>) =
            postponed.iter().cloned().partition(|object| plan.postponed.contains(object));
        due.retain(|object| !plan.is_foreign(object));
        if due.is_empty() {
            return Ok(remaining);
        }
        let written = self.write(&Selection::Only(due), Some(&plan.declarations)).await;
        self.record(&plan.declarations).await;
        match written {
            Err(error) if is_denied(&error) => self.report_not_applied(&error),
            written => written?,
        }
        Ok(remaining)
    }

    async fn apply_when_available(&self, plan: &mut Option<Plan>) -> anyhow::Result<()> {
        let mut has_warned = false;
        loop {
            let Err(error) = self.apply(plan).await else { return Ok(()) };
            let is_retryable = error.downcast_ref::<vtq::Error>().is_some_and(vtq::Error::is_retryable);
            // The worker can run with fewer privileges, and must not wait for one shard among several.
            if is_denied(&error) || (is_retryable && self.vtq.shards().len() > 1) {
                self.report_not_applied(&error);
                return Ok(());
            }
            if !is_retryable {
                return Err(error);
            }
            if !std::mem::replace(&mut has_warned, true) {
                let text = format!("waiting for the database: {}", report::chain(&error));
                self.log.emit(Line::new(events::MANIFEST_DELAYED, text));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn apply(&self, plan: &mut Option<Plan>) -> anyhow::Result<()> {
        // The worker reports a missing schema.
        if self.vtq.schema_state().await? == SchemaState::Behind {
            return Ok(());
        }
        if plan.is_none() {
            *plan = match self.plan().await {
                // A worker that runs without its declarations cannot keep its schedules from being held.
                Err(error) if error.is_retryable() && error.kind() != ErrorKind::Timeout => {
                    return Err(error.into());
                }
                plan => self.optional(plan).flatten(),
            };
        }
        let omitted = plan.iter().flat_map(|plan| plan.foreign.iter().chain(&plan.postponed));
        let selection = Selection::AllExcept(omitted.cloned().collect());
        self.write(&selection, plan.as_ref().map(|plan| &plan.declarations)).await
    }

    /// Returns `None` if the manifest declares nothing.
    async fn plan(&self) -> vtq::Result<Option<Plan>> {
        let Some(declarations) = self.manifest.declarations(self.vtq).await? else { return Ok(None) };
        let foreign = self.vtq.foreign_schedules(&declarations).await?;
        let postponed = self.vtq.replaced_values(&declarations).await?;
        let mut plan = Plan { declarations, foreign, postponed: Vec::new() };
        plan.postponed = postponed.into_iter().filter(|object| !plan.is_foreign(object)).collect();
        Ok(Some(plan))
    }

    async fn write(&self, selection: &Selection, declarations: Option<&Declarations>) -> anyhow::Result<()> {
        let Self { manifest, vtq, .. } = self;
        let queues = manifest.apply_queues(vtq, selection).await;
        // A role may have the privilege to add subscriptions and schedules, but not to change queues.
        let subscriptions = manifest.apply_subscriptions(vtq, selection).await;
        let schedules =
            if self.is_once { Ok(()) } else { manifest.apply_schedules(vtq, selection, declarations).await };
        queues.and(subscriptions).and(schedules)
    }

    /// Records what was written, and logs the changes.
    async fn record(&self, declarations: &Declarations) {
        for change in self.optional(self.vtq.record_declarations(declarations).await).unwrap_or_default() {
            let event = if change.is_added { events::DECLARATION_ADDED } else { events::DECLARATION_CHANGED };
            self.log.emit(Line::new(event, format!("this worker has {}", change.says)));
        }
        self.optional(self.vtq.record_manifest(declarations, false).await);
    }

    /// Returns the declared values of an application whose schedules only its migrations write.
    async fn compared_schedules(&self) -> Option<Value> {
        let schedules: Value = serde_json::from_str(&variable("VTQ_COMPARED_SCHEDULES")?).ok()?;
        Some(self.optional(self.vtq.declarations(&json!({"schedules": schedules})).await)?.declared)
    }

    fn report_not_applied(&self, error: &anyhow::Error) {
        let text = format!("queues and schedules were not updated: {}", report::chain(error));
        self.log.emit(Line::new(events::MANIFEST_NOT_APPLIED, text));
    }

    /// Logs the error of a comparison, without which the worker can run.
    fn optional<T>(&self, result: vtq::Result<T>) -> Option<T> {
        let log = |error: vtq::Error| {
            self.log.emit(Line::new(events::STATEMENT_FAILED, report::chain(&error.into())));
        };
        result.map_err(log).ok()
    }
}

impl Plan {
    fn is_foreign(&self, object: &DeclaredObject) -> bool {
        self.foreign.iter().any(|other| other.category == object.category && other.name == object.name)
    }
}

fn is_denied(error: &anyhow::Error) -> bool {
    error.downcast_ref::<vtq::Error>().is_some_and(|cause| cause.kind() == ErrorKind::PermissionDenied)
}
