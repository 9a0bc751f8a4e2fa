//! A queue's statistics for the last hour, day and week, in total and for each job kind.

use std::cmp::Reverse;
use std::time::Duration;

use serde_json::{Value, json};
use vtq::Queue;
use vtq::admin::{Figures, KindFigures, Percentiles};

use crate::output::{Cell, Table, brief, millis};

const HOUR: Duration = Duration::from_secs(3600);
/// The JSON key and the length of each period.
const SPANS: [(&str, Duration); 3] =
    [("last_hour", HOUR), ("last_day", HOUR.saturating_mul(24)), ("last_week", HOUR.saturating_mul(24 * 7))];

/// A period's key and statistics. They are `None` if no worker has reported any, or if the role cannot read them.
pub(super) type Spans = Vec<(&'static str, Option<Figures>)>;

pub(super) async fn fetch(queue: &Queue) -> Spans {
    let mut spans = Vec::new();
    for (key, span) in SPANS {
        // Errors are ignored, because the options can be shown without the statistics.
        let stats = queue.figures(span, span).await.unwrap_or_default();
        spans.push((key, stats.into_iter().next()));
    }
    spans
}

/// Returns the statistics of each job kind for the last hour, day and week, by the period's key.
pub(super) async fn fetch_kinds(queue: &Queue) -> Vec<(&'static str, Vec<KindFigures>)> {
    let mut spans = Vec::new();
    for (key, span) in SPANS {
        spans.push((key, queue.kind_figures(span).await.unwrap_or_default()));
    }
    spans
}

/// The numbers of a period or of a kind.
struct Numbers {
    /// Done, failed and dead.
    counts: [u64; 3],
    /// The wait time and the run time.
    durations: [Option<Percentiles>; 2],
}

impl From<&Figures> for Numbers {
    fn from(stats: &Figures) -> Self {
        Self { counts: [stats.done, stats.failed, stats.dead], durations: [stats.waited, stats.ran] }
    }
}

impl From<&KindFigures> for Numbers {
    fn from(stats: &KindFigures) -> Self {
        Self { counts: [stats.done, stats.failed, stats.dead], durations: [stats.waited, stats.ran] }
    }
}

fn new_table(first_head: &'static str) -> Table {
    Table::new([first_head, "done", "failed", "dead", "wait p50", "p95", "p99", "run p50", "p95", "p99"])
        .label("p95", "wait p95")
        .label("p99", "wait p99")
        .label("p95", "run p95")
        .label("p99", "run p99")
        .spare(&[
            "done", "failed", "dead", "run p95", "wait p95", "run p50", "wait p50", "run p99", "wait p99",
        ])
}

fn row(name: &str, numbers: Option<Numbers>) -> Vec<Cell> {
    let mut row = vec![Cell::text(name)];
    row.extend(match &numbers {
        Some(numbers) => numbers.counts.map(Cell::number),
        None => ["?"; 3].map(Cell::number),
    });
    for durations in numbers.map_or([None; 2], |numbers| numbers.durations) {
        let durations =
            durations.map_or([None; 3], |Percentiles { p50, p95, p99, .. }| [p50, p95, p99].map(Some));
        row.extend(durations.map(|duration| Cell::optional(duration.map(brief))));
    }
    row
}

fn object(numbers: Numbers) -> Value {
    let [done, failed, dead] = numbers.counts;
    let [wait, run] = numbers.durations.map(|durations| {
        durations.map(|durations| {
            json!({"p50_ms": millis(durations.p50), "p95_ms": millis(durations.p95), "p99_ms": millis(durations.p99)})
        })
    });
    json!({"done": done, "failed": failed, "dead": dead, "wait": wait, "run": run})
}

/// Returns a table with a row for each period, or `None` if no period has statistics.
pub(super) fn table(spans: &Spans) -> Option<Table> {
    let mut table = new_table("");
    for (key, stats) in spans {
        table.row(row(&key.replace('_', " "), stats.as_ref().map(Numbers::from)));
    }
    spans.iter().any(|(_, stats)| stats.is_some()).then_some(table)
}

/// Returns a table of the kinds in the shortest period that has any, the most failures first.
pub(super) fn kind_table(spans: &[(&'static str, Vec<KindFigures>)]) -> Option<Table> {
    let heads = ["kind, last hour", "kind, last day", "kind, last week"];
    let (head, (_, kinds)) = heads.into_iter().zip(spans).find(|(_, (_, kinds))| !kinds.is_empty())?;
    let mut kinds: Vec<&KindFigures> = kinds.iter().collect();
    kinds.sort_by_key(|stats| Reverse(stats.failed + stats.dead));
    let mut table = new_table(head);
    for stats in kinds {
        table.row(row(stats.kind.as_deref().unwrap_or(KindFigures::OTHER_KINDS), Some(stats.into())));
    }
    Some(table)
}

pub(super) fn document(spans: &Spans) -> Value {
    spans.iter().map(|(key, stats)| (*key, stats.as_ref().map(|stats| object(stats.into())))).collect()
}

pub(super) fn kind_document(spans: &[(&'static str, Vec<KindFigures>)]) -> Value {
    let kind = |stats: &KindFigures| {
        let mut object = object(stats.into());
        object["kind"] = json!(stats.kind);
        object
    };
    spans.iter().map(|(key, kinds)| (*key, kinds.iter().map(kind).collect::<Value>())).collect()
}
