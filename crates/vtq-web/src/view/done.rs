//! The throughput and latency table of a queue.

use maud::{Markup, html};
use vtq::admin::Percentiles;

use crate::watch::done::Span;
use crate::words::{count, duration};

/// Renders one row each for the last hour, day and week.
pub(super) fn table(spans: &[Span]) -> Markup {
    html! {
        table {
            thead {
                tr {
                    th { span.sr { "Period" } }
                    th.n { "Completed" } th.n { "Failed" } th.n { "Dead-lettered" }
                    th.n { "Wait p50" } th.n { "p95" } th.n { "Run time p50" } th.n { "p95" }
                }
            }
            tbody {
                @for Span { name, whole } in spans {
                    tr {
                        td { "Last " (name) @if whole.is_estimated { ", estimated" } }
                        (number(whole.done, "completed", "")) (number(whole.failed, "failed", "retry")) (number(whole.dead, "dead-lettered", "dead"))
                        (durations(whole.waited, "wait")) (durations(whole.ran, "run time"))
                    }
                }
            }
        }
    }
}

/// Renders the cell of a count. `tone` is its class unless it is zero.
pub(super) fn number(number: u64, name: &str, tone: &str) -> Markup {
    let class = if number == 0 { "n z" } else { "n" };
    html! { td class=(class) data-l=(name) { span class=[(number > 0).then_some(tone)] { (count(number)) } } }
}

/// Renders the cells for the median and the 95th percentile.
pub(super) fn durations(durations: Option<Percentiles>, name: &str) -> Markup {
    let shown = |part: fn(Percentiles) -> std::time::Duration| {
        durations.map_or_else(|| "–".to_owned(), |durations| duration(part(durations)))
    };
    html! {
        td.n.z[durations.is_none()] data-l=(format!("{name} p50")) { (shown(|durations| durations.p50)) }
        td.n.z[durations.is_none()] data-l=(format!("{name} p95")) { (shown(|durations| durations.p95)) }
    }
}
