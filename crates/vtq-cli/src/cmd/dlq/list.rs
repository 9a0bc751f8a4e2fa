//! `vtq dlq list`: a page of dead letters, of one queue or of all.

use std::cmp::Reverse;
use std::fmt;

use anyhow::Context;
use chrono::{DateTime, SecondsFormat, Utc};
use serde::Serialize;
use serde_json::json;
use vtq::admin::{DeadLetter, RedriveFilter};
use vtq::{MessageId, Queue, QueueName, error_summary};

use crate::args::Global;
use crate::args::dlq::ListArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table, letters};
use crate::support::per_queue::{from_each, queues};

/// A position in the list, which is sorted newest first, and then by queue and ID.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Cursor {
    died_at: DateTime<Utc>,
    queue: QueueName,
    id: MessageId,
}

/// A dead letter, in JSON.
#[derive(Serialize)]
struct Document<'a> {
    queue: &'a str,
    #[serde(flatten)]
    letter: &'a DeadLetter,
    /// The value of `--before` that continues the list after this dead letter.
    cursor: String,
}

type Listed = (Cursor, DeadLetter);

pub(super) async fn run(global: &Global, output: Output, args: ListArgs) -> anyhow::Result<Exit> {
    let before = args.before.as_deref().map(Cursor::parse).transpose()?;
    let vtq = global.connect().await?;
    let queues = queues(&vtq, args.queue.as_slice()).await?;
    let filter = args.filter.at(vtq.now().await?)?;
    if args.count {
        return count(output, &queues, &filter).await;
    }
    let (found, errors) = from_each(&queues, async |queue| {
        let position = before.as_ref().map(|cursor| cursor.position_in(queue.name()));
        queue.dlq_find(&filter, args.limit, position).await
    })
    .await?;
    let mut listed: Vec<Listed> =
        found.into_iter().map(|(queue, letter)| (Cursor::of(&queue, &letter), letter)).collect();
    listed.sort_by_cached_key(|(cursor, _)| cursor.rank());
    let has_more = listed.len() >= usize::from(args.limit);
    listed.truncate(args.limit.into());

    output.with_ages(&vtq).await.list(listed.iter().map(document), || table(&listed))?;
    if let Some(exit) = errors.report(global).await {
        return Ok(exit);
    }
    let Some((last, _)) = listed.last() else {
        output.remark(args.filter.no_match());
        return Ok(Exit::Nothing);
    };
    // A framework that counts its own retries, such as Active Job, reports them as deferrals.
    let deferred = listed.iter().find(|(_, letter)| letter.redrives == 0 && letter.read_ct > letter.attempts);
    if let Some((Cursor { queue, id, .. }, letter)) = deferred {
        output.advise(&format!(
            "{queue}/{id} had {} deliveries, but some used no attempt. To list them, run: vtq attempts {queue}/{id}",
            letter.read_ct
        ));
    }
    if has_more {
        output.advise(&format!("there may be more: --before {last}"));
    }
    Ok(Exit::Done)
}

/// Prints the number of matches. An unreadable queue is an error, because the sum would be wrong without it.
async fn count(output: Output, queues: &[Queue], filter: &RedriveFilter) -> anyhow::Result<Exit> {
    let mut number = 0;
    for queue in queues {
        number += queue.dlq_count(filter).await?;
    }
    output.result(&letters(number), &json!({"letters": number}))?;
    Ok(if number == 0 { Exit::Nothing } else { Exit::Done })
}

fn table(listed: &[Listed]) -> Table {
    let has_kinds = listed.iter().any(|(_, letter)| letter.kind.is_some());
    let mut heads = vec!["message"];
    heads.extend(has_kinds.then_some("kind"));
    heads.extend(["dead-lettered", "reason", "attempts", "redrives", "error class", "error message"]);
    let mut table = Table::new(heads)
        .label("dead-lettered", "when")
        .label("error message", "error")
        .spare(&["when", "kind", "error class", "reason", "attempts", "redrives"]);
    for (cursor, letter) in listed {
        let mut errors = [&letter.error_message, &letter.error_class].into_iter().flatten();
        let why = errors.find(|text| !text.trim().is_empty()).unwrap_or(&letter.reason);
        let mut cells = vec![Cell::text(format!("{}/{}", cursor.queue, letter.id))];
        cells.extend(has_kinds.then(|| Cell::optional(letter.kind.as_deref())));
        cells.extend([
            Cell::time(letter.dead_lettered_at),
            Cell::text(&letter.reason),
            Cell::number(letter.attempts),
            Cell::number(letter.redrives),
            Cell::optional(letter.error_class.as_deref()),
            Cell::error_excerpt(letter.error_message.as_deref()).short(error_summary(why)),
        ]);
        table.row(cells);
    }
    table
}

fn document((cursor, letter): &Listed) -> Document<'_> {
    Document { queue: cursor.queue.as_str(), letter, cursor: cursor.to_string() }
}

impl Cursor {
    fn of(queue: &QueueName, letter: &DeadLetter) -> Self {
        Self { died_at: letter.dead_lettered_at, queue: queue.clone(), id: letter.id }
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let parts = || {
            let (died_at, name) = text.split_once(',')?;
            let (queue, id) = name.split_once('/')?;
            Some(Self {
                died_at: DateTime::parse_from_rfc3339(died_at).ok()?.to_utc(),
                queue: QueueName::new(queue).ok()?,
                id: id.parse().ok()?,
            })
        };
        parts().with_context(|| {
            format!("--before {text:?} is not a cursor: use the cursor that the previous page printed")
        })
    }

    fn rank(&self) -> (Reverse<DateTime<Utc>>, QueueName, Reverse<MessageId>) {
        (Reverse(self.died_at), self.queue.clone(), Reverse(self.id))
    }

    /// Returns the position at which to continue one queue's list. For equal timestamps, the queues before the cursor's
    /// queue have been listed and those after it have not.
    fn position_in(&self, queue: &QueueName) -> (DateTime<Utc>, MessageId) {
        let id = match queue.cmp(&self.queue) {
            std::cmp::Ordering::Less => MessageId::MIN,
            std::cmp::Ordering::Equal => self.id,
            std::cmp::Ordering::Greater => MessageId::MAX,
        };
        (self.died_at, id)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let died_at = self.died_at.to_rfc3339_opts(SecondsFormat::Micros, true);
        write!(f, "{died_at},{}/{}", self.queue, self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(text: &str) -> Cursor {
        Cursor::parse(text).expect("this is a cursor")
    }

    #[test]
    fn a_cursor_is_read_as_it_is_written() {
        let text = "2026-01-31T08:00:00.123456Z,orders/42";

        assert_eq!(cursor(text).to_string(), text);
        for text in ["", "42", "orders/42", "2026-01-31T08:00:00Z", "2026-01-31T08:00:00Z,orders"] {
            assert!(Cursor::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn newest_dead_letter_is_first_and_ties_sort_by_queue_and_id() {
        let order = [
            "2026-01-31T08:00:01Z,b/1",
            "2026-01-31T08:00:00Z,a/2",
            "2026-01-31T08:00:00Z,a/1",
            "2026-01-31T08:00:00Z,b/9",
        ];
        let mut shuffled: Vec<Cursor> = order.iter().rev().map(|text| cursor(text)).collect();
        shuffled.sort_by_cached_key(Cursor::rank);

        assert_eq!(shuffled, order.map(cursor));
    }
}
