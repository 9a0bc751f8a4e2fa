//! The job kinds of a queue: their table, and the actions for a kind that is failing.

use std::cmp::Reverse;

use maud::{Html, html};
use vtq::admin::{KindFigures, KindRunTime, Percentiles};

use super::Visitor;
use super::error_text::cut;
use super::history::{self, Selection};
use crate::search::criteria::{DEAD, Search};
use crate::watch::QueueSnapshot;
use crate::watch::history::{History, Period};
use crate::words::{count, duration};

/// A value of the parameter `sort`, its column's label, and the number by which it sorts in descending order.
type Column = (&'static str, &'static str, fn(&KindFigures) -> Option<u128>);

const COLUMNS: [Column; 8] = [
    ("done", "Completed", |kind| Some(kind.done.into())),
    ("failed", "Failed", |kind| Some(kind.failed.into())),
    ("dead", "Dead-lettered", |kind| Some(kind.dead.into())),
    ("failure_rate", "Failure rate", |kind| {
        Some((failure_rate(kind.done, kind.failed + kind.dead) * 1e12) as u128)
    }),
    ("wait_p50", "Wait p50", |kind| Some(kind.waited?.p50.as_micros())),
    ("wait_p95", "Wait p95", |kind| Some(kind.waited?.p95.as_micros())),
    ("run_p50", "Run time p50", |kind| Some(kind.ran?.p50.as_micros())),
    ("run_p95", "Run time p95", |kind| Some(kind.ran?.p95.as_micros())),
];

/// Returns the percentage of attempts that failed.
fn failure_rate(done: u64, failed: u64) -> f64 {
    100.0 * failed as f64 / (failed + done).max(1) as f64
}

/// Returns a kind in quotes, short enough for a heading.
pub(super) fn quoted(kind: &str) -> String {
    format!("“{}”", cut(kind, 60))
}

/// Returns the address of a kind's queued messages.
pub(super) fn messages_url(queue: &str, kind: &str) -> String {
    Search::new(Some(queue), None).with("kind", kind).url()
}

fn dead_letters_url(queue: &str, kind: &str) -> String {
    Search::new(Some(queue), Some(DEAD)).with("kind", kind).url()
}

/// Returns the address of a kind's failed jobs, which are its dead letters if nothing is being retried.
pub(super) fn failed_jobs_url(queue: &QueueSnapshot, kind: &str) -> String {
    if are_all_dead(queue) { dead_letters_url(queue.name(), kind) } else { messages_url(queue.name(), kind) }
}

fn are_all_dead(queue: &QueueSnapshot) -> bool {
    queue.metrics.retrying == Some(0) && queue.metrics.dead > Some(0)
}

/// Renders links to the lists in which a failing kind's jobs can be retried, cancelled or moved, and to its last error.
pub(super) fn actions(queue: &QueueSnapshot, kind: &str) -> Html {
    let (name, failing) = (queue.name(), &queue.health.failing_kinds);
    html! {
        a.btn.quiet[are_all_dead(queue)] href=(messages_url(name, kind)) { "View jobs of this kind" }
        @if queue.metrics.dead > Some(0) {
            a.btn.quiet[!are_all_dead(queue)] href=(dead_letters_url(name, kind)) { "View its dead letters" }
        }
        @if let Some(failing) = failing.iter().find(|failing| failing.kind == kind) {
            a.btn.quiet href=(format!("/q/{name}/{}", failing.last_msg_id)) { "View its last error" }
        }
    }
}

/// Renders the totals of a period for each kind, and for the whole queue unless one kind has them all.
/// By default, failing kinds come first, and then those with the most failures.
pub(super) fn table(
    queue: &QueueSnapshot,
    statistics: &History,
    selection: &Selection,
    visitor: &Visitor,
) -> Html {
    // The kinds are ordered by name and the sorts are stable, so ties stay in that order.
    let mut kinds: Vec<&KindFigures> = statistics.kinds.iter().collect();
    match COLUMNS.iter().find(|(value, ..)| *value == selection.sort) {
        Some((_, _, number)) => kinds.sort_by_key(|kind| Reverse(number(kind))),
        None if selection.sort == "kind" => {}
        None => kinds.sort_by_key(|kind| Reverse((is_failing(queue, kind), kind.failed + kind.dead))),
    }
    let heading = |sort: &str, label: &str| {
        let order = if sort == "kind" { "ascending" } else { "descending" };
        html! {
            th.n[sort != "kind"] aria-sort=[(selection.sort == sort).then_some(order)] {
                a href=(format!("{}#kinds", history::url(queue.name(), selection.period(), sort))) { (label) }
            }
        }
    };
    let whole = statistics.whole.as_ref().filter(|whole| {
        !matches!(kinds[..], [only] if (only.done, only.failed, only.dead) == (whole.done, whole.failed, whole.dead))
    });
    html! {
        @if whole.is_some() || !kinds.is_empty() {
            table #kinds {
                thead {
                    tr {
                        (heading("kind", "Kind"))
                        @for (sort, label, _) in COLUMNS { (heading(sort, label)) }
                        th.trail { "Mean run time" }
                        th { span.sr { "Links" } }
                    }
                }
                tbody {
                    @for kind in kinds {
                        @let times: Vec<_> = statistics.run_times.iter().filter(|time| time.kind == kind.kind).collect();
                        (row(queue, kind, &run_time_chart(&times, selection.period(), visitor)))
                    }
                    @if let Some(whole) = whole {
                        tr {
                            td { "All jobs" }
                            (cells([whole.done, whole.failed, whole.dead], whole.waited, whole.ran))
                            td.z colspan="2" {}
                        }
                    }
                }
            }
        }
    }
}

fn is_failing(queue: &QueueSnapshot, kind: &KindFigures) -> bool {
    queue.health.failing_kinds.iter().any(|failing| kind.kind.as_ref() == Some(&failing.kind))
}

/// Draws the mean run time of one kind over the period. Each kind has its own scale, which starts at zero.
fn run_time_chart(times: &[&KindRunTime], period: Period, visitor: &Visitor) -> Html {
    let (Some(last), Some(top)) = (times.last(), times.iter().map(|time| time.mean).max()) else {
        return html! {};
    };
    // A kind has statistics by minute for two hours, and otherwise by hour.
    let unit = if period.length.as_secs() > 7200 { 3600.0 } else { 60.0 };
    let width = period.length.as_secs_f64() / unit;
    let label = format!("Mean run time: at most {}, last {}", duration(top), duration(last.mean));
    html! {
        svg.spark role="img" aria-label=(label) viewBox=(format!("0 0 {} 20", width + 1.0)) preserveAspectRatio="none" {
            path.foot d=(format!("M0 20H{}", width + 1.0)) {}
            @for time in times {
                @let x = (width - visitor.clock.since(time.began_at).as_secs_f64() / unit).max(0.0);
                @let height = (20.0 * time.mean.as_secs_f64() / top.as_secs_f64().max(1e-6)).max(1.0);
                path.ran d=(format!("M{x:.1} 20h.9v-{height:.1}h-.9z")) { title { (visitor.clock.when(time.began_at)) ": " (duration(time.mean)) } }
            }
        }
    }
}

fn row(queue: &QueueSnapshot, figures: &KindFigures, chart: &Html) -> Html {
    html! {
        tr {
            td {
                @match &figures.kind {
                    Some(kind) => a.m href=(messages_url(queue.name(), kind)) { bdi { (cut(kind, 200)) } },
                    None => span.why { (KindFigures::OTHER_KINDS) },
                }
                @if is_failing(queue, figures) { " " span.dead { "failing" } }
            }
            (cells([figures.done, figures.failed, figures.dead], figures.waited, figures.ran))
            td.trail { (chart) }
            td.n.when.why {
                @if let Some(kind) = &figures.kind { a href=(dead_letters_url(queue.name(), kind)) { "Dead letters" } }
            }
        }
    }
}

/// Renders the cells of `COLUMNS`.
fn cells([done, failed, dead]: [u64; 3], waited: Option<Percentiles>, ran: Option<Percentiles>) -> Html {
    let rate = failure_rate(done, failed + dead);
    html! {
        (number(done, "completed", "")) (number(failed, "failed", "retry")) (number(dead, "dead-lettered", "dead"))
        td.n.z[rate == 0.0] data-l="failure rate" {
            @if rate > 0.0 && rate < 1.0 { "< 1%" } @else { (format!("{}%", rate.floor())) }
        }
        (durations(waited, "wait")) (durations(ran, "run time"))
    }
}

/// Renders the cell of a count. `tone` is its class unless it is zero.
fn number(number: u64, name: &str, tone: &str) -> Html {
    let class = if number == 0 { "n z" } else { "n" };
    html! { td class=(class) data-l=(name) { span class=[(number > 0).then_some(tone)] { (count(number)) } } }
}

/// Renders the cells for the median and the 95th percentile.
fn durations(durations: Option<Percentiles>, name: &str) -> Html {
    let shown = |part: fn(Percentiles) -> std::time::Duration| {
        durations.map_or_else(|| "–".to_owned(), |durations| duration(part(durations)))
    };
    html! {
        td.n.z[durations.is_none()] data-l=(format!("{name} p50")) { (shown(|durations| durations.p50)) }
        td.n.z[durations.is_none()] data-l=(format!("{name} p95")) { (shown(|durations| durations.p95)) }
    }
}
