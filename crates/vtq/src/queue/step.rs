//! The statements for steps and signals.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::error::{Error, ErrorKind, Result};
use crate::message::{Lease, MessageId, payload};
use crate::name::QueueName;
use crate::sql::call::{self, Caller, Columns, Driver};
use crate::sql::param::Params;
use crate::sql::wire::Json;

/// The outcome of sending a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SignalOutcome {
    /// The job will get the value.
    Stored,
    /// The job already has a signal of this name, which keeps its first value.
    Duplicate,
    /// The job has seen its wait time out.
    TooLate,
    /// There is no such job, or it is completed.
    Unknown,
}

/// A step that a delivery is suspended on. The fields are the arguments of `vtq.suspend`, with the timeout in seconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Suspension {
    pub step: String,
    pub kind: String,
    pub timeout: Option<f64>,
    pub among: Option<Vec<String>>,
}

/// A request of a handler. Values and children are JSON text.
#[derive(Clone, Deserialize, derive_more::Debug)]
#[serde(tag = "type", rename_all = "lowercase")]
#[doc(hidden)]
pub enum StepRequest {
    Load,
    Save {
        name: String,
        #[debug(skip)]
        value: String,
    },
    Start {
        name: String,
        #[debug(skip)]
        children: String,
    },
}

impl StepRequest {
    /// Returns its type, name and content for `vtq._answer_steps`.
    fn arguments(&self) -> (&'static str, Option<&str>, Option<&str>) {
        match self {
            Self::Load => ("load", None, None),
            Self::Save { name, value } => ("save", Some(name), Some(value)),
            Self::Start { name, children } => ("start", Some(name), Some(children)),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.arguments().2.map_or(0, str::len)
    }
}

/// A step in a reply.
#[derive(Clone, Deserialize, derive_more::Debug)]
pub(crate) struct Stored {
    /// `None` for a step that a test has supplied, which fits every kind.
    pub(crate) kind: Option<String>,
    pub(crate) state: String,
    /// JSON text.
    #[debug(skip)]
    pub(crate) value: String,
    pub(crate) error: Option<String>,
}

impl Stored {
    pub(crate) fn done(kind: Option<&str>, value: String) -> Self {
        Self { kind: kind.map(str::to_owned), state: "done".to_owned(), value, error: None }
    }

    pub(crate) fn parse_all(reply: &str) -> Result<HashMap<String, Self>> {
        serde_json::from_str(reply)
            .map_err(|_| Error::new(ErrorKind::Database, "the database returned invalid steps"))
    }
}

pub(crate) async fn signal<C: Driver>(
    client: &C,
    queue: &QueueName,
    id: MessageId,
    name: &str,
    value: &(impl Serialize + ?Sized),
) -> Result<SignalOutcome> {
    let value = payload::encode("the signal", value)?;
    let what = format!("signal a message in queue `{queue}`");
    let params: Params<'_> = &[&queue.as_str(), &id, &name, &Json(value.as_str())];
    let outcome: String = call::value(client, &what, "SELECT vtq.signal($1, $2, $3, $4)", params).await?;
    Ok(match outcome.as_str() {
        "stored" => SignalOutcome::Stored,
        "duplicate" => SignalOutcome::Duplicate,
        "too_late" => SignalOutcome::TooLate,
        _ => SignalOutcome::Unknown,
    })
}

/// Returns the steps for each request as JSON text, or `None` if its lease is stale.
pub(crate) async fn answer<C: Caller>(
    client: &C,
    queue: &QueueName,
    requests: &[(Lease, &StepRequest)],
    holder: i32,
) -> Result<Vec<Option<String>>> {
    let (ids, read_cts): (Vec<_>, Vec<_>) =
        requests.iter().map(|(lease, _)| (lease.id, lease.read_ct)).unzip();
    let (types, names, contents): (Vec<_>, Vec<_>, Vec<_>) =
        requests.iter().map(|(_, request)| request.arguments()).collect();
    let params: Params<'_> = &[&queue.as_str(), &ids, &read_cts, &holder, &types, &names, &contents];
    let what = format!("record a step in queue `{queue}`");
    call::value(client, &what, "SELECT vtq._answer_steps($1, $2, $3, $4, $5, $6, $7)", params).await
}

/// The result of saving a checkpoint in a transaction.
pub(crate) struct Saved {
    /// If it is not new, the transaction must roll back.
    pub(crate) is_new: bool,
    /// The stored value, or `None` if the lease is stale.
    pub(crate) value: Option<String>,
}

/// Saves a checkpoint in the caller's transaction.
pub(crate) async fn save<C: Driver>(
    client: &C,
    queue: &QueueName,
    lease: Lease,
    (name, value): (&str, &str),
    holder: i32,
) -> Result<Saved> {
    const STATEMENT: &str =
        "SELECT outcome = 'saved', stored::text FROM vtq.step_save($1, $2, $3, $4, $5, $6)";
    let params: Params<'_> = &[&queue.as_str(), &lease.id, &lease.read_ct, &name, &Json(value), &holder];
    let what = format!("record a step in queue `{queue}`");
    let row = call::row(client, &what, STATEMENT, params).await?;
    Ok(Saved { is_new: row.at(0, &what)?, value: row.at(1, &what)? })
}

/// Deletes the steps of acknowledged messages.
pub(crate) async fn drop_steps<C: Caller>(client: &C, queue: &QueueName, ids: &[MessageId]) -> Result<()> {
    let what = format!("delete steps in queue `{queue}`");
    call::rows(client, &what, "SELECT vtq._drop_steps($1, $2)", &[&queue.as_str(), &ids]).await.map(drop)
}
