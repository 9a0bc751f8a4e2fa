//! Lists one page of the matches of a search, merged from several queues.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::time::timeout;
use vtq::admin::{Backlog, DeadLetter, FoundMessage, Payload, Preview};
use vtq::{MessageId, Queue};

use super::criteria::Filter;
use crate::query_error::{QueryError, is_invalid_input};

/// The number of rows on a page.
const PAGE_SIZE: u16 = 50;
/// A page waits at least this long for the number of its matches.
const MIN_TOTAL_WAIT: Duration = Duration::from_millis(200);

/// A message or a dead letter in a list.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) queue: String,
    pub(crate) id: MessageId,
    pub(crate) kind: Option<String>,
    /// The state of a message, or the reason of a dead letter.
    pub(crate) state: String,
    /// Why a message is not running, and the step on which it is suspended.
    pub(crate) wait_reason: Option<String>,
    pub(crate) step: Option<String>,
    pub(crate) step_kind: Option<String>,
    /// When a message was sent, or when a dead letter was dead-lettered.
    pub(crate) at: DateTime<Utc>,
    /// When a message is due or was completed.
    pub(crate) due_at: Option<DateTime<Utc>>,
    pub(crate) attempts: i32,
    pub(crate) error_class: Option<String>,
    pub(crate) error_code: Option<String>,
    pub(crate) error_message: Option<String>,
    /// Its keys and the beginning of its payload, which have not passed the guard yet.
    pub(crate) preview: Option<Preview>,
}

impl Row {
    fn of_message(queue: &Queue, message: FoundMessage) -> Self {
        Self {
            queue: queue.name().to_string(),
            id: message.id,
            kind: message.kind,
            state: message.state,
            wait_reason: message.wait_reason,
            step: message.step,
            step_kind: message.step_kind,
            at: message.enqueued_at,
            due_at: message.archived_at.or(message.visible_at),
            attempts: message.attempts,
            error_class: message.error_class,
            error_code: message.error_code,
            error_message: message.error_message,
            preview: None,
        }
    }

    fn of_dead_letter(queue: &Queue, letter: DeadLetter) -> Self {
        Self {
            queue: queue.name().to_string(),
            id: letter.id,
            kind: letter.kind,
            state: letter.reason,
            wait_reason: None,
            step: None,
            step_kind: None,
            at: letter.dead_lettered_at,
            due_at: None,
            attempts: letter.attempts,
            error_class: letter.error_class,
            error_code: None,
            error_message: letter.error_message,
            preview: None,
        }
    }
}

/// The last row that earlier pages have shown of each queue. IDs are not comparable between queues, so each queue has
/// its own position. The text form is `QUEUE.ID.MICROSECONDS`, joined by `.`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cursor(BTreeMap<String, (DateTime<Utc>, MessageId)>);

impl Cursor {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split('.').collect();
        let position = |parts: &[&str]| match parts {
            [queue, id, at] => Some((
                (*queue).to_owned(),
                (DateTime::from_timestamp_micros(at.parse().ok()?)?, id.parse().ok()?),
            )),
            _ => None,
        };
        parts.chunks(3).map(position).collect::<Option<_>>().map(Self)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(queue, (at, id))| format!("{queue}.{id}.{}", at.timestamp_micros()));
        f.write_str(&parts.collect::<Vec<_>>().join("."))
    }
}

/// One page of matches.
#[derive(Debug, Default)]
pub(crate) struct Matches {
    /// The newest first.
    pub(crate) rows: Vec<Row>,
    /// The cursor for the next page, if there is one.
    pub(crate) next: Option<Cursor>,
    /// Why some queues could not be searched.
    pub(crate) errors: Vec<QueryError>,
    /// `None` if counting has failed or taken too long.
    pub(crate) total: Option<Total>,
}

/// How many matches there are on all pages.
#[derive(Debug)]
pub(crate) enum Total {
    Exact(u64),
    /// For the queued messages of one queue, also what they consist of.
    Analyzed(Backlog),
}

/// Counts the matches. `is_queued` is whether they are queued messages, and `max_wait` is the rest of the time limit.
pub(crate) async fn total(
    queues: &[Queue],
    filter: &Filter,
    is_queued: bool,
    max_wait: Duration,
) -> Option<Total> {
    let count = |queue: Queue| async move {
        match filter {
            Filter::Messages(filter) => queue.count(filter).await,
            Filter::DeadLetters(filter) => queue.dlq_count(filter).await,
        }
    };
    let total = async {
        match (queues, filter) {
            ([queue], Filter::Messages(filter)) if is_queued => {
                queue.backlog(filter).await.map(Total::Analyzed)
            }
            _ => super::for_each(queues, count).await.into_iter().sum::<vtq::Result<u64>>().map(Total::Exact),
        }
    };
    timeout(max_wait.max(MIN_TOTAL_WAIT), total).await.ok()?.ok()
}

/// Lists the matches after a cursor. If there are several queues, one that cannot be read does not hide the others.
pub(crate) async fn page(queues: &[Queue], filter: &Filter, after: &Cursor) -> vtq::Result<Matches> {
    let mut matches = Matches::default();
    let mut lists = Vec::new();
    for result in super::for_each(queues, |queue| page_of(queue, filter, after)).await {
        match result {
            Ok(rows) => lists.push(rows),
            Err(error) if queues.len() == 1 || is_invalid_input(&error) => {
                return Err(error);
            }
            Err(error) => matches.errors.push(error.into()),
        }
    }
    let mut cursor = after.clone();
    while matches.rows.len() < usize::from(PAGE_SIZE) {
        let newest = lists.iter_mut().max_by_key(|rows| rows.front().map(|row| row.at));
        let Some(row) = newest.and_then(VecDeque::pop_front) else { break };
        cursor.0.insert(row.queue.clone(), (row.at, row.id));
        matches.rows.push(row);
    }
    matches.next = lists.iter().any(|rows| !rows.is_empty()).then_some(cursor);
    for queue in queues {
        add_previews(queue, &mut matches.rows).await;
    }
    Ok(matches)
}

/// If this query fails, the rows of the queue are shown without keys and payloads.
async fn add_previews(queue: &Queue, rows: &mut [Row]) {
    let mut rows: Vec<&mut Row> = rows.iter_mut().filter(|row| row.queue == queue.name().as_str()).collect();
    let ids: Vec<MessageId> = rows.iter().map(|row| row.id).collect();
    if ids.is_empty() {
        return;
    }
    for preview in queue.previews(&ids).await.unwrap_or_default() {
        if let Some(row) = rows.iter_mut().find(|row| row.id == preview.id) {
            row.error_code = row.error_code.take().or_else(|| preview.error_code.clone());
            row.preview = Some(preview);
        }
    }
}

/// Fetches one row more than a page, which shows whether another page follows.
async fn page_of(queue: Queue, filter: &Filter, after: &Cursor) -> vtq::Result<VecDeque<Row>> {
    let last = after.0.get(queue.name().as_str()).copied();
    Ok(match filter {
        Filter::Messages(filter) => {
            let found = queue.find(filter, PAGE_SIZE + 1, last.map(|(_, id)| id), Payload::Without).await?;
            found.into_iter().map(|message| Row::of_message(&queue, message)).collect()
        }
        Filter::DeadLetters(filter) => {
            let found = queue.dlq_find(filter, PAGE_SIZE + 1, last).await?;
            found.into_iter().map(|letter| Row::of_dead_letter(&queue, letter)).collect()
        }
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn any_cursor_survives_its_text_and_an_incomplete_one_is_rejected() {
        let mut random = StdRng::seed_from_u64(37);
        for queues in 1..50 {
            let position = |number: i32| {
                let at = DateTime::from_timestamp_micros(random.random_range(0..1 << 52)).unwrap();
                (format!("queue_{number}"), (at, random.random_range(1..i64::MAX)))
            };
            let cursor = Cursor((0..queues).map(position).collect());
            let text = cursor.to_string();

            assert_eq!(Cursor::parse(&text), Some(cursor));
            assert_eq!(Cursor::parse(text.rsplit_once('.').unwrap().0), None);
        }
    }
}
