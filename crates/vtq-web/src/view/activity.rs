//! The totals of all queues on the overview, and their chart of the last hour.

use maud::{Html, html};
use vtq::admin::WorkerState;

use super::queue_list::Row;
use super::{Visitor, chart};
use crate::search::criteria::{DEAD, Search};
use crate::watch::Snapshot;
use crate::watch::counts::Counts;
use crate::watch::outage::{HOUR, Hour, Outage};
use crate::words::{Count, approximate_count, count};

/// `outage` is marked in the chart.
pub(super) fn section(
    snapshot: &Snapshot,
    rows: &[Row<'_>],
    outage: Option<&Outage>,
    visitor: &Visitor,
) -> Html {
    let mut hour = Hour::until(snapshot.at);
    let mut done = [0; HOUR];
    for row in rows {
        add(&mut hour.retried, &row.queue.hour.retried);
        add(&mut hour.died, &row.queue.hour.died);
        if let Some(completed) = &row.completed {
            add(&mut done, &completed.minutes);
        }
    }
    html! {
        section #activity {
            h2.sr { "Totals of all queues" }
            (totals(snapshot, rows, hour.failures().iter().sum()))
            figure #chart {
                figcaption {
                    b { "Jobs per minute" }
                    span.key.done-key { "completed" }
                    span.key.retry-key { "failed, to be retried" }
                    span.key.dead-key { "dead-lettered" }
                    span.read {}
                }
                (chart::outcomes(&hour, &done, outage, visitor))
            }
        }
    }
}

fn add(sums: &mut [u64; HOUR], counts: &[u64; HOUR]) {
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum += count;
    }
}

fn totals(snapshot: &Snapshot, rows: &[Row<'_>], failed: u64) -> Html {
    let completed = || rows.iter().filter_map(|row| row.completed.as_ref());
    let done = completed().map(|completed| completed.total()).reduce(u64::saturating_add);
    let is_estimated = completed().any(|completed| completed.is_estimated);
    let workers = snapshot.workers.iter().filter(|worker| worker.state() == WorkerState::Running).count();
    let sum = |count: fn(&Counts) -> Option<Count>| {
        let known: Vec<Count> = rows.iter().filter_map(|row| count(&row.counts)).collect();
        (!known.is_empty()).then(|| known.into_iter().sum::<Count>())
    };
    let in_state = |label: &str, state: &str, tone: &str, count: fn(&Counts) -> Option<Count>| {
        linked_total(label, sum(count), tone, &Search::new(None, Some(state)).url())
    };
    let [waiting, delayed] = super::waiting::filters(rows.iter().map(|row| row.not_due).sum())
        .map(|filter| format!("/search?{filter}"));
    html! {
        dl #totals {
            div.hourly {
                dt { "Completed, last hour" }
                dd class=(if done > Some(0) { "done" } else { "z" }) { (approximate_count(done, is_estimated)) }
            }
            div.hourly {
                dt { "Failures, last hour" }
                dd class=(if failed > 0 { "retry" } else { "z" }) { (count(failed)) }
            }
            (in_state("Ready", "ready", "", |counts| counts.ready))
            (in_state("In flight", "in_flight", "", |counts| counts.in_flight))
            (linked_total("Waiting", sum(|counts| counts.waiting), "", &waiting))
            (linked_total("Delayed", sum(|counts| counts.delayed), "", &delayed))
            (in_state("Retrying", "retrying", "retry", |counts| counts.retrying))
            (in_state("Dead", DEAD, "dead", |counts| counts.dead))
            (linked_total("Workers", Some(Count::from(workers as u64)), "", "/workers"))
        }
    }
}

fn linked_total(label: &str, number: Option<Count>, tone: &str, url: &str) -> Html {
    html! {
        div {
            dt { (label) }
            @match number {
                None => dd.z { "–" },
                Some(Count { number: 0, .. }) => dd.z { "0" },
                Some(number) => dd class=(tone) { a href=(url) { (number) } },
            }
        }
    }
}
