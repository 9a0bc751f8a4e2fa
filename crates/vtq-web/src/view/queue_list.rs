//! The list of queues on the overview, which can be filtered and sorted.

use std::cmp::Reverse;

use maud::{Html, html};
use serde::Deserialize;
use vtq::admin::HealthState;

use super::{Visitor, blocked, cell, chart, health};
use crate::search::criteria::Params;
use crate::watch::QueueSnapshot;
use crate::watch::completions::Completed;
use crate::watch::counts::Counts;
use crate::watch::outage::HOUR;
use crate::words::{approximate_count, count, duration};

/// The parameters of the list. An empty or unknown value selects the default.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Selection {
    /// A part of the queue's name.
    name: String,
    show: String,
    sort: String,
}

/// A queue, and its completions if they are known.
pub(super) struct Row<'a> {
    pub(super) queue: &'a QueueSnapshot,
    pub(super) counts: Counts,
    pub(super) completed: Option<Completed>,
    /// The messages in the state `waiting` that are not due yet. They are shown as delayed.
    pub(super) not_due: u64,
}

impl Row<'_> {
    fn done(&self) -> Option<u64> {
        self.completed.as_ref().map(Completed::total)
    }
}

/// A value of the parameter `show` or `sort`, its label, and the property of a queue that it stands for.
type Choice<T> = (&'static str, &'static str, fn(&Row<'_>) -> T);

const SUBSETS: [Choice<bool>; 4] = [
    ("unhealthy", "Unhealthy", |row| row.queue.health.needs_attention()),
    ("dead", "With dead letters", |row| row.queue.metrics.dead > Some(0)),
    ("paused", "Paused", |row| row.queue.metrics.is_paused || row.queue.metrics.is_partially_paused),
    ("busy", "Not empty", |row| queued(row.queue) > 0),
];

/// The numeric columns, which sort in descending order.
const COLUMNS: [Choice<Option<u64>>; 8] = [
    ("ready", "Ready", |row| row.queue.metrics.ready),
    ("in_flight", "In flight", |row| row.queue.metrics.in_flight),
    ("waiting", "Waiting", |row| Some(row.counts.waiting?.number)),
    ("delayed", "Delayed", |row| Some(row.counts.delayed?.number)),
    ("retrying", "Retrying", |row| row.queue.metrics.retrying),
    ("dead", "Dead", |row| row.queue.metrics.dead),
    ("oldest", "Oldest ready", |row| row.queue.metrics.oldest_ready_age?.as_millis().try_into().ok()),
    ("completed", "Completed", |row| row.done()),
];

impl Selection {
    fn apply<'a>(&self, rows: &'a [Row<'a>]) -> Vec<&'a Row<'a>> {
        let part = self.name.trim().to_lowercase();
        let subset = SUBSETS.iter().find(|(value, ..)| *value == self.show);
        let is_shown = |row: &&Row<'_>| {
            row.queue.name().contains(&part) && subset.is_none_or(|(_, _, includes)| includes(row))
        };
        // The snapshot is ordered by name and the sorts are stable, so ties stay in that order.
        let mut queues: Vec<_> = rows.iter().filter(is_shown).collect();
        match COLUMNS.iter().find(|(value, ..)| *value == self.sort) {
            Some((_, _, number)) => queues.sort_by_key(|row| Reverse(number(row))),
            None if self.sort == "name" => {}
            // A busy queue is often empty for a moment, and should keep its place.
            None => queues.sort_by_key(|row| {
                (urgency(row.queue), queued(row.queue) == 0 && row.done().unwrap_or(0) == 0)
            }),
        }
        queues
    }

    /// Renders a column heading as a link that sorts by it.
    fn heading(&self, sort: &str, label: &str, is_numeric: bool) -> Html {
        let mut params =
            Params::default().with("name", &self.name).with("show", &self.show).with("sort", sort);
        params.0.retain(|(_, value)| !value.is_empty());
        let order = if sort == "name" { "ascending" } else { "descending" };
        html! {
            th.n[is_numeric] aria-sort=[(self.sort == sort).then_some(order)] {
                a href=(format!("{}#queues", params.url("/"))) { (label) }
                // On a phone, the headings are only read aloud, and the form sorts instead of the links.
                span.unlinked { (label) }
            }
        }
    }
}

/// Returns a sort key that puts the most urgent queue first. An unreadable queue ranks below a
/// known failure, because the role of the web UI may be limited to some queues on purpose.
pub(super) fn urgency(queue: &QueueSnapshot) -> impl Ord + use<> {
    let (health, metrics) = (&queue.health, &queue.metrics);
    let state =
        if health.state == HealthState::Unreadable { HealthState::FallingBehind } else { health.state };
    let problems =
        (blocked::summary(queue).is_some(), metrics.retrying > Some(0), metrics.dead, metrics.is_paused);
    Reverse((health.needs_attention().then_some(state), problems))
}

fn queued(queue: &QueueSnapshot) -> u64 {
    let metrics = &queue.metrics;
    [metrics.ready, metrics.in_flight, metrics.retrying, metrics.delayed, metrics.waiting]
        .into_iter()
        .flatten()
        .sum()
}

/// `aside` is shown beside the heading.
pub(super) fn section(rows: &[Row<'_>], selection: &Selection, aside: &Html, visitor: &Visitor) -> Html {
    let (queues, all) = (selection.apply(rows), rows.len());
    html! {
        section #queues {
            div.heading {
                h2 { @if queues.len() == all { "All queues" } @else { (count(queues.len() as u64)) " of " (count(all as u64)) " queues" } }
                (aside)
                @if all > 1 { (form(selection)) }
            }
            table {
                thead {
                    tr {
                        (selection.heading("name", "Queue", false))
                        @for (sort, label, _) in COLUMNS { (selection.heading(sort, label, true)) }
                        th.hide-m { "Last hour" }
                        (selection.heading("", "State", false))
                    }
                }
                tbody { @for queue in &queues { (row(queue, visitor)) } }
            }
            @if queues.is_empty() { p.ask { "No queue matches. " a href="/#queues" { "Show all queues" } } }
        }
    }
}

fn form(selection: &Selection) -> Html {
    html! {
        form.inline #queue-filter action="/#queues" {
            input type="search" name="name" value=(selection.name) placeholder="Filter by name" aria-label="Filter by name" autocomplete="off" autocapitalize="off";
            select name="show" aria-label="Show" {
                option value="" { "Any state" }
                @for (value, label, _) in SUBSETS { option value=(value) selected[selection.show == value] { (label) } }
            }
            select name="sort" aria-label="Sort" {
                option value="" { "Unhealthy first" }
                option value="name" selected[selection.sort == "name"] { "By name" }
                @for (value, label, _) in COLUMNS { option value=(value) selected[selection.sort == value] { "By " (label.to_lowercase()) } }
            }
            button.btn.quiet { "Apply" }
        }
    }
}

fn row(row: &Row<'_>, visitor: &Visitor) -> Html {
    let Row { queue, counts, completed, .. } = row;
    let is_estimated = completed.as_ref().is_some_and(|completed| completed.is_estimated);
    let minutes = completed.as_ref().map_or(&[0; HOUR], |completed| &completed.minutes);
    let age = queue.metrics.oldest_ready_age.map(duration);
    html! {
        tr {
            td { (super::queue_link(queue.name())) }
            (cell(counts.ready, "ready", None))
            (cell(counts.in_flight, "in flight", None))
            (cell(counts.waiting, "waiting", None))
            (cell(counts.delayed, "delayed", None))
            (cell(counts.retrying, "retrying", Some("retry")))
            (cell(counts.dead, "dead", Some("dead")))
            td.n.z[age.is_none()] data-l="oldest ready" { (age.as_deref().unwrap_or("–")) }
            td.n.z[row.done().unwrap_or(0) == 0] data-l="completed" { (approximate_count(row.done(), is_estimated)) }
            td.g.hide-m { @if queue.is_readable() { (chart::outcomes_spark(&queue.hour, minutes)) } }
            (health::cell(queue, visitor))
        }
    }
}
