//! Sending.

mod copy;
pub(crate) mod description;
pub(crate) mod headers;
mod key;
mod once;
mod options;
mod outgoing;
pub(crate) mod publish;
mod sender;
pub(crate) mod spread;

use tokio_postgres::Row;

use self::description::Described;
use self::headers::Headers;
pub(crate) use self::key::Keys;
pub use self::key::{OnConflict, SendOutcome, SendReport, UniqueScope, UniqueUntil};
pub use self::options::SendOptions;
pub use self::outgoing::Outgoing;
use crate::error::{Error, ErrorKind, Result};
use crate::message::{MessageId, payload};
use crate::name::QueueName;
use crate::sql;
use crate::sql::call::{self, Caller, Columns, Driver};
use crate::sql::param::{Param, Params};
use crate::sql::wire::{Interval, Json};

/// Sends one message.
pub(crate) async fn send<C: Caller>(
    client: &C,
    queue: &QueueName,
    message: &Outgoing,
    options: &SendOptions,
) -> Result<MessageId> {
    if message.has_keys() || !options.is_plain() {
        return Ok(send_report(client, queue, message, options).await?.id);
    }
    let what = format!("send to queue `{queue}`");
    let (statements, headers) = ((&*sql::per_queue::send(queue), sql::SEND), Headers::of(options)?);
    let arguments = (Json(message.body.as_str()), headers.of_message(message).map(Json));
    let rows = send_plain(client, queue, &what, statements, arguments, options).await?;
    call::column(call::only(&rows, &what)?, 0, &what)
}

/// Sends one message, and reports whether it is new.
pub(crate) async fn send_report<C: Driver>(
    client: &C,
    queue: &QueueName,
    message: &Outgoing,
    options: &SendOptions,
) -> Result<SendReport> {
    let what = format!("send to queue `{queue}`");
    let described = Described::new(queue, std::slice::from_ref(message), options)?;
    report(call::only(&enqueue(client, &what, &described).await?, &what)?, &what)
}

/// Sends a batch atomically. A message without headers or keys takes them from the options.
pub(crate) async fn send_batch<C: Caller>(
    client: &C,
    queue: &QueueName,
    messages: &[Outgoing],
    options: &SendOptions,
) -> Result<Vec<MessageId>> {
    if messages.iter().any(Outgoing::has_keys) || !options.is_plain() {
        let reports = send_batch_report(client, queue, messages, options).await?;
        return Ok(reports.iter().map(|report| report.id).collect());
    }
    let what = format!("send {} messages to queue `{queue}`", messages.len());
    let (statements, headers) =
        ((&*sql::per_queue::send_batch(queue), sql::SEND_BATCH), Headers::of(options)?);
    let bodies: Vec<_> = messages.iter().map(|message| Json(message.body.as_str())).collect();
    let headers = headers.of_each(messages);
    let rows = send_plain(client, queue, &what, statements, (bodies, headers), options).await;
    call::column(call::only(&rows.map_err(|error| with_index(messages, error))?, &what)?, 0, &what)
}

/// Sends a batch atomically, except for messages whose key is in use, and reports whether each is new.
pub(crate) async fn send_batch_report<C: Driver>(
    client: &C,
    queue: &QueueName,
    messages: &[Outgoing],
    options: &SendOptions,
) -> Result<Vec<SendReport>> {
    let what = format!("send {} messages to queue `{queue}`", messages.len());
    let described = Described::new(queue, messages, options)?;
    // The database reports a position within one part.
    let locate = |error| if described.parts.len() == 1 { with_index(messages, error) } else { error };
    let rows = enqueue(client, &what, &described).await.map_err(locate)?;
    rows.iter().map(|row| report(row, &what)).collect()
}

/// The fast path, for messages without keys and for [plain](SendOptions::is_plain) options.
async fn send_plain<C: Caller>(
    client: &C,
    queue: &QueueName,
    what: &str,
    (per_queue, public): (&str, &str),
    (messages, headers): (impl Param, impl Param),
    options: &SendOptions,
) -> Result<Vec<Row>> {
    let policy = options.encoded_policy()?;
    let params: Params<'_> = &[
        &queue.as_str(),
        &messages,
        &headers,
        &options.delay.map(Interval),
        &options.visible_at,
        &options.priority.map(i32::from),
        &options.max_attempts.map(i32::from),
        &policy.as_deref().map(Json),
        &options.expires_at,
    ];
    call::per_queue_rows(client, what, per_queue, public, params).await
}

async fn enqueue<C: Driver>(client: &C, what: &str, described: &Described) -> Result<Vec<C::Row>> {
    let defaults = Json(described.defaults.as_str());
    let parts: Vec<_> = described.parts.iter().map(|part| Json(part.as_str())).collect();
    match parts.as_slice() {
        [only] => call::rows(client, what, sql::ENQUEUE, &[only, &defaults]).await,
        _ => call::rows(client, what, sql::ENQUEUE_PARTS, &[&parts, &defaults]).await,
    }
}

/// Sends the valid messages, and returns a result for each element; see [`crate::Queue::send_each`].
pub(crate) async fn send_each<C: Caller>(
    client: &C,
    queue: &QueueName,
    messages: Vec<Result<Outgoing>>,
    options: &SendOptions,
) -> Result<Vec<Result<SendReport>>> {
    let is_strict = options.on_conflict == Some(OnConflict::Error);
    // A message whose key is taken must not undo the others: it is skipped, and reported as an error below.
    let lenient = if is_strict { &options.clone().on_conflict(OnConflict::Skip) } else { options };
    let mut answers: Vec<Option<Result<SendReport>>> = messages.iter().map(|_| None).collect();
    let mut good = Vec::new();
    let mut positions = Vec::new();
    for (position, message) in messages.into_iter().enumerate() {
        match message {
            Ok(message) => {
                positions.push(position);
                good.push(message);
            }
            Err(error) => answers[position] = Some(Err(error.at(position))),
        }
    }
    let reports = loop {
        match send_batch_report(client, queue, &good, lenient).await {
            Ok(reports) => break reports,
            // The database rejected one message, so nothing was sent. Retry without that message.
            Err(error) if error.kind() == ErrorKind::InvalidPayload => match error.index() {
                Some(index) => {
                    let position = positions.remove(index);
                    good.remove(index);
                    answers[position] = Some(Err(error.at(position)));
                }
                None => return Err(error),
            },
            Err(error) => return Err(error),
        }
    };
    for (position, report) in positions.into_iter().zip(reports) {
        answers[position] = Some(if is_strict && !report.outcome.is_new() {
            let sentence = format!("the unique_key is taken by message {}", report.id);
            Err(Error::new(ErrorKind::KeyTaken, sentence).at(position))
        } else {
            Ok(report)
        });
    }
    let missing = || Err(Error::new(ErrorKind::Database, "the database returned no result for a message"));
    Ok(answers.into_iter().map(|answer| answer.unwrap_or_else(missing)).collect())
}

fn report(row: &impl Columns, what: &str) -> Result<SendReport> {
    let word: String = row.at(1, what)?;
    let outcome = SendOutcome::of(&word).ok_or_else(|| {
        Error::new(ErrorKind::Database, format!("the database returned the unknown send outcome `{word}`"))
    })?;
    Ok(SendReport { id: row.at(0, what)?, outcome })
}

/// Sets the index of the message that has caused an error. The database does not report it for a payload error. The
/// client checks everything but nesting depth, so the most deeply nested message is then the cause.
fn with_index(messages: &[Outgoing], error: Error) -> Error {
    if error.kind() != ErrorKind::InvalidPayload {
        return error.at_reported_index();
    }
    let deepest = messages.iter().enumerate().max_by_key(|(_, message)| payload::depth(&message.body));
    match deepest {
        Some((index, _)) => error.at(index),
        None => error,
    }
}
