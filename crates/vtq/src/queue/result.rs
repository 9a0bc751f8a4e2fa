//! Stores the results and the progress that handlers report.

use serde::Serialize;

use crate::error::Result;
use crate::message::{Lease, MessageId, payload};
use crate::name::QueueName;
use crate::queue::settle::Settled;
use crate::sql::call::{self, Caller, Driver};
use crate::sql::param::Params;
use crate::sql::wire::Json;

/// The limit of `vtq._check_result`. Workers also check it, so that they do not buffer and send larger results.
pub const MAX_RESULT_BYTES: usize = 1024 * 1024;

/// What a worker stores for a message whose sender wants a result. The default is no result.
#[derive(derive_more::Debug, Clone, Default)]
pub(crate) struct HandlerResult {
    #[debug(skip)]
    pub(crate) json: Option<String>,
    /// Why the handler's result cannot be stored.
    #[debug(skip)]
    pub(crate) error: Option<String>,
}

impl HandlerResult {
    pub(crate) fn of(value: &(impl Serialize + ?Sized)) -> Self {
        match payload::encode("the result", value) {
            Ok(json) if json.len() > MAX_RESULT_BYTES => Self::invalid(format!(
                "the result is {} bytes long, but the limit is {MAX_RESULT_BYTES}",
                json.len()
            )),
            Ok(json) => Self { json: Some(json), error: None },
            Err(error) => Self::invalid(error.to_string()),
        }
    }

    pub(crate) fn invalid(error: String) -> Self {
        Self { json: None, error: Some(error.replace('\0', " ")) }
    }
}

/// A progress report that `vtq.report_progress` accepts.
#[derive(derive_more::Debug, Clone)]
pub(crate) struct ProgressReport {
    pub(crate) percent: Option<f64>,
    #[debug(skip)]
    pub(crate) note: Option<String>,
}

impl ProgressReport {
    const MAX_NOTE_CHARS: usize = 1000;

    /// Fits the values into their limits. Returns `None` if there is nothing to report.
    pub(crate) fn new(percent: Option<f64>, note: &str) -> Option<Self> {
        let percent = percent.filter(|percent| !percent.is_nan()).map(|percent| percent.clamp(0.0, 100.0));
        let note: String = note.chars().filter(|one| *one != '\0').take(Self::MAX_NOTE_CHARS).collect();
        let note = Some(note).filter(|note| !note.is_empty());
        (percent.is_some() || note.is_some()).then_some(Self { percent, note })
    }
}

/// Acknowledges a message with a result. An invalid result is an error.
pub(crate) async fn ack_with_result<C: Driver>(
    client: &C,
    queue: &QueueName,
    lease: Lease,
    result: &(impl Serialize + ?Sized),
) -> Result<Settled> {
    let json = payload::encode("the result", result)?;
    let what = format!("acknowledge a message in queue `{queue}`");
    let params: Params<'_> = &[&queue.as_str(), &lease.id, &lease.read_ct, &Json(json.as_str())];
    let is_acked: bool =
        call::value(client, &what, "SELECT vtq.ack_with_result($1, $2, $3, $4)", params).await?;
    Ok(if is_acked { Settled::Done } else { Settled::LeaseLost })
}

/// Acknowledges a worker's messages with their results, valid or not. Returns the acknowledged IDs, in order.
pub(crate) async fn ack_results<C: Driver>(
    client: &C,
    queue: &QueueName,
    done: &[(Lease, &HandlerResult)],
    holder: i32,
) -> Result<Vec<MessageId>> {
    let (ids, read_cts): (Vec<_>, Vec<_>) = done.iter().map(|(lease, _)| (lease.id, lease.read_ct)).unzip();
    let (results, errors): (Vec<_>, Vec<_>) =
        done.iter().map(|(_, result)| (result.json.as_deref(), result.error.as_deref())).unzip();
    let what = format!("acknowledge messages in queue `{queue}`");
    let params: Params<'_> = &[&queue.as_str(), &ids, &read_cts, &holder, &results, &errors];
    call::value(client, &what, "SELECT vtq._ack_results($1, $2, $3, $4, $5, $6)", params).await
}

/// Stores the progress of a worker's messages.
pub(crate) async fn report_progress<C: Caller>(
    client: &C,
    queue: &QueueName,
    reports: &[(Lease, ProgressReport)],
    holder: i32,
) -> Result<()> {
    const STATEMENT: &str = "\
SELECT vtq.report_progress($1, r.msg_id, r.read_ct, r.percent::double precision, r.note, $6) \
FROM unnest($2, $3, $4, $5) AS r (msg_id, read_ct, percent, note)";
    let (ids, read_cts): (Vec<_>, Vec<_>) =
        reports.iter().map(|(lease, _)| (lease.id, lease.read_ct)).unzip();
    let (percents, notes): (Vec<_>, Vec<_>) = reports
        .iter()
        .map(|(_, report)| (report.percent.map(|percent| format!("{percent:.6}")), report.note.as_deref()))
        .unzip();
    let what = format!("report progress in queue `{queue}`");
    call::rows(client, &what, STATEMENT, &[&queue.as_str(), &ids, &read_cts, &percents, &notes, &holder])
        .await?;
    Ok(())
}
