//! Writes the manifest when a worker starts, and logs what that changes.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;
use vtq::admin::{Declarations, SchemaState};
use vtq::{ErrorKind, Vtq, events};

use crate::environment::variable;
use crate::manifest::Manifest;
use crate::report;
use crate::runner::log::{Line, Log};

/// The interval between attempts to apply the manifest while the database is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Applies the manifest, and returns the declared values if they are known. It waits while the database is unavailable.
pub(super) async fn run(
    manifest: &Manifest,
    vtq: &Vtq,
    is_once: bool,
    log: &Log,
) -> anyhow::Result<Option<Value>> {
    let mut declarations = None;
    let applied = apply_when_available(manifest, vtq, is_once, log, &mut declarations).await;
    let Some(declarations) = declarations else {
        applied?;
        return Ok(compared_schedules(vtq, log).await);
    };
    // A manifest that has failed may have been written in part.
    for change in optional(vtq.record_declarations(&declarations).await, log).unwrap_or_default() {
        let event = if change.is_added { events::DECLARATION_ADDED } else { events::DECLARATION_CHANGED };
        log.emit(Line::new(event, format!("this worker has {}", change.says)));
    }
    applied.map(|()| Some(declarations.declared))
}

async fn apply_when_available(
    manifest: &Manifest,
    vtq: &Vtq,
    is_once: bool,
    log: &Log,
    declarations: &mut Option<Declarations>,
) -> anyhow::Result<()> {
    let mut has_warned = false;
    loop {
        let Err(error) = apply(manifest, vtq, is_once, log, declarations).await else { return Ok(()) };
        let Some(cause) = error.downcast_ref::<vtq::Error>() else { return Err(error) };
        let text = report::chain(&error);
        // The worker can run with fewer privileges, and must not wait for one shard among several.
        if cause.kind() == ErrorKind::PermissionDenied || (cause.is_retryable() && vtq.shards().len() > 1) {
            log.emit(Line::new(
                events::MANIFEST_NOT_APPLIED,
                format!("queues and schedules were not updated: {text}"),
            ));
            return Ok(());
        }
        if !cause.is_retryable() {
            return Err(error);
        }
        if !std::mem::replace(&mut has_warned, true) {
            log.emit(Line::new(events::MANIFEST_DELAYED, format!("waiting for the database: {text}")));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// `declarations` keeps the stored values from before the first attempt.
async fn apply(
    manifest: &Manifest,
    vtq: &Vtq,
    is_once: bool,
    log: &Log,
    declarations: &mut Option<Declarations>,
) -> anyhow::Result<()> {
    // The worker reports a missing schema.
    if vtq.schema_state().await? == SchemaState::Behind {
        return Ok(());
    }
    if declarations.is_none() {
        *declarations = optional(manifest.declarations(vtq).await, log).flatten();
    }
    let queues = manifest.apply_queues(vtq).await;
    // A role may have the privilege to add subscriptions and schedules, but not to change queues.
    let subscriptions = manifest.apply_subscriptions(vtq).await;
    let schedules = if is_once { Ok(()) } else { manifest.apply_schedules(vtq).await };
    queues.and(subscriptions).and(schedules)
}

/// Returns the declared values of an application whose schedules only its migrations write.
async fn compared_schedules(vtq: &Vtq, log: &Log) -> Option<Value> {
    let schedules: Value = serde_json::from_str(&variable("VTQ_COMPARED_SCHEDULES")?).ok()?;
    Some(optional(vtq.declarations(&json!({"schedules": schedules})).await, log)?.declared)
}

/// Logs the error of a comparison, without which the worker can run.
fn optional<T>(result: vtq::Result<T>, log: &Log) -> Option<T> {
    result.map_err(|error| log.emit(Line::new(events::STATEMENT_FAILED, report::chain(&error.into())))).ok()
}
