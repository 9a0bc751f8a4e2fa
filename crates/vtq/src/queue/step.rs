//! The statements for steps and signals.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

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
#[derive(derive_more::Debug, Clone, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Suspension {
    pub step: String,
    pub kind: String,
    pub timeout: Option<f64>,
    pub among: Option<Vec<String>>,
    /// The errors that the handler has gone past, as in [`StepRequest::Fail`].
    #[serde(default)]
    #[debug(skip)]
    pub failures: BTreeMap<String, String>,
    /// For the kind `failure`: when the step's next try is due.
    #[serde(skip)]
    pub(crate) due_at: Option<i64>,
}

impl Suspension {
    pub(crate) fn new(step: &str, kind: &str) -> Self {
        let (timeout, among, failures, due_at) = Default::default();
        Self { step: step.to_owned(), kind: kind.to_owned(), timeout, among, failures, due_at }
    }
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
        /// A hash of each child, separated by spaces. A load returns it.
        digest: Option<String>,
    },
    /// Asks for the outcomes of children, arranged for the list whose digest is in `value`.
    Pair {
        name: String,
        value: String,
    },
    /// A step with attempts is about to call its function. `value` has its options.
    Try {
        name: String,
        value: String,
    },
    /// A try of such a step has not succeeded.
    Tried {
        name: String,
        #[debug(skip)]
        value: String,
    },
    /// Cancels the unfinished children of a step that has timed out.
    Cancel {
        name: String,
    },
    /// The handler continues after this step has raised the error in `value`.
    Fail {
        name: String,
        #[debug(skip)]
        value: String,
    },
    /// Rejects a step of the kind in `value` that could not be saved.
    Check {
        name: String,
        value: String,
    },
    /// Rejects a suspension while one of the transactions in `value` is open.
    Committed {
        name: String,
        value: String,
    },
    /// Asks for the state of the checkpoints that the transactions in `value` have saved.
    Verify {
        name: String,
        value: String,
    },
    /// Deletes a checkpoint whose writes are about to be rolled back.
    Discard {
        name: String,
    },
}

impl StepRequest {
    /// Returns its type, name and content for `vtq._answer_steps`.
    fn arguments(&self) -> (&'static str, Option<&str>, Option<&str>) {
        match self {
            Self::Load => ("load", None, None),
            Self::Save { name, value } => ("save", Some(name), Some(value)),
            Self::Start { name, children, .. } => ("start", Some(name), Some(children)),
            Self::Pair { name, value } => ("pair", Some(name), Some(value)),
            Self::Try { name, value } => ("try", Some(name), Some(value)),
            Self::Tried { name, value } => ("tried", Some(name), Some(value)),
            Self::Cancel { name } => ("cancel", Some(name), None),
            Self::Fail { name, value } => ("fail", Some(name), Some(value)),
            Self::Check { name, value } => ("check", Some(name), Some(value)),
            Self::Committed { name, value } => ("committed", Some(name), Some(value)),
            Self::Verify { name, value } => ("verify", Some(name), Some(value)),
            Self::Discard { name } => ("discard", Some(name), None),
        }
    }

    fn content(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Start { children, digest: Some(digest), .. } => {
                Some(format!(r#"{{"digest":{},"children":{children}}}"#, Value::from(digest.as_str())).into())
            }
            _ => self.arguments().2.map(Cow::from),
        }
    }

    pub(crate) fn is_failed_try(&self) -> bool {
        let Self::Tried { value, .. } = self else { return false };
        serde_json::from_str::<Value>(value).is_ok_and(|report| report["outcome"] != "defer")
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
    #[debug(skip)]
    pub(crate) error: Option<String>,
    /// The children that have not succeeded. `value` then has the results of the others.
    #[debug(skip)]
    pub(crate) failures: Option<Box<RawValue>>,
    /// Whether those results exceed the limit for steps, and are missing.
    #[serde(default)]
    pub(crate) is_too_large: bool,
    /// As in [`StepRequest::Start`].
    pub(crate) digest: Option<String>,
    /// When the next try of a step with attempts is due, unless that is now.
    pub(crate) due_at: Option<i64>,
}

/// A child job that has not succeeded.
#[derive(Clone, PartialEq, Eq, Deserialize, derive_more::Debug)]
#[non_exhaustive]
pub struct ChildFailure {
    /// Its position among the children, from 0.
    pub index: usize,
    /// Its queue, unless that was dropped.
    pub queue: Option<String>,
    /// Its ID in that queue.
    #[serde(deserialize_with = "id_from_text")]
    pub msg_id: Option<MessageId>,
    /// How it has ended, with its last error.
    #[debug(skip)]
    pub error: String,
}

fn id_from_text<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<MessageId>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.and_then(|text| text.parse().ok()))
}

impl Stored {
    pub(crate) fn done(kind: Option<&str>, value: String) -> Self {
        let (error, failures, is_too_large, digest, due_at) = Default::default();
        Self {
            kind: kind.map(str::to_owned),
            state: "done".to_owned(),
            value,
            error,
            failures,
            is_too_large,
            digest,
            due_at,
        }
    }

    pub(crate) fn is_failure(&self) -> bool {
        self.kind.as_deref() == Some("failure")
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
    Ok(signal_outcome(&outcome))
}

pub(crate) async fn signal_by_key<C: Driver>(
    client: &C,
    queue: &QueueName,
    unique_key: &str,
    name: &str,
    value: &(impl Serialize + ?Sized),
) -> Result<(SignalOutcome, Option<MessageId>)> {
    const STATEMENT: &str = "SELECT concat_ws(' ', outcome, msg_id) FROM vtq.signal_by_key($1, $2, $3, $4)";
    let value = payload::encode("the signal", value)?;
    let what = format!("signal a message in queue `{queue}`");
    let params: Params<'_> = &[&queue.as_str(), &unique_key, &name, &Json(value.as_str())];
    let answer: String = call::value(client, &what, STATEMENT, params).await?;
    let (outcome, id) = answer.split_once(' ').unwrap_or((&answer, ""));
    Ok((signal_outcome(outcome), id.parse().ok()))
}

pub(crate) fn signal_outcome(word: &str) -> SignalOutcome {
    match word {
        "stored" => SignalOutcome::Stored,
        "duplicate" => SignalOutcome::Duplicate,
        "too_late" => SignalOutcome::TooLate,
        _ => SignalOutcome::Unknown,
    }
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
    let (types, names): (Vec<_>, Vec<_>) =
        requests.iter().map(|(_, request)| request.arguments()).map(|(kind, name, _)| (kind, name)).unzip();
    let contents: Vec<_> = requests.iter().map(|(_, request)| request.content()).collect();
    let contents: Vec<_> = contents.iter().map(Option::as_deref).collect();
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
    pub(crate) transaction_id: String,
}

/// Saves a checkpoint in the caller's transaction.
pub(crate) async fn save<C: Driver>(
    client: &C,
    queue: &QueueName,
    lease: Lease,
    (name, value): (&str, &str),
    holder: i32,
) -> Result<Saved> {
    const STATEMENT: &str = "SELECT outcome = 'saved', stored::text, pg_current_xact_id()::text FROM vtq.step_save($1, $2, $3, $4, $5, $6)";
    let params: Params<'_> = &[&queue.as_str(), &lease.id, &lease.read_ct, &name, &Json(value), &holder];
    let what = format!("record a step in queue `{queue}`");
    let row = call::row(client, &what, STATEMENT, params).await?;
    Ok(Saved { is_new: row.at(0, &what)?, value: row.at(1, &what)?, transaction_id: row.at(2, &what)? })
}

/// Returns the `read_ct` of the last delivery that has suspended a message.
pub(crate) async fn last_suspension<C: Caller>(
    client: &C,
    queue: &QueueName,
    id: MessageId,
) -> Result<Option<i32>> {
    let what = format!("list the steps of a message in queue `{queue}`");
    call::value(client, &what, "SELECT vtq._last_suspension($1, $2)", &[&queue.as_str(), &id]).await
}

/// Deletes the steps of acknowledged messages.
pub(crate) async fn drop_steps<C: Caller>(client: &C, queue: &QueueName, ids: &[MessageId]) -> Result<()> {
    let what = format!("delete steps in queue `{queue}`");
    call::rows(client, &what, "SELECT vtq._drop_steps($1, $2)", &[&queue.as_str(), &ids]).await.map(drop)
}
