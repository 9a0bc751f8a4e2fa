//! The overview page: one line for each problem, the totals with their chart, and the queues.

use std::sync::Arc;

use maud::{Html, html};
use vtq::admin::{Diagnosis, HealthState};

use super::error_text::{class_prefix, with_class, with_errors};
use super::queue_list::{self, Row, Selection, urgency};
use super::{View, Visitor, activity, blocked, command, findings, health, kinds, running};
use crate::watch::completions::Completions;
use crate::watch::counts::Counts;
use crate::watch::delayed::{DueShares, not_due};
use crate::watch::outage::{HOUR, Outage};
use crate::watch::{QueueSnapshot, Snapshot};
use crate::words::{Count, count, duration, pluralize};

/// The data that the overview needs in addition to the snapshot.
#[derive(Debug, Default)]
pub(crate) struct PageData<'a> {
    /// `None` if they are unknown.
    pub(crate) findings: Option<&'a [Diagnosis]>,
    pub(crate) completions: Option<Arc<Completions>>,
    pub(crate) due_shares: Option<Arc<DueShares>>,
    pub(crate) selection: Selection,
    pub(crate) running: Option<&'a crate::watch::jobs::Running>,
    /// Why the database is unavailable.
    pub(crate) error: Option<String>,
}

/// The subject of the headline.
#[derive(Debug)]
pub(crate) enum Headline<'a> {
    Away,
    NoQueue,
    /// A queue whose health needs attention.
    Unhealthy(&'a QueueSnapshot),
    /// More deliveries than usual are failing in a queue that is healthy or paused.
    Spike(&'a QueueSnapshot, &'a Outage),
    /// A lost worker or a dead letter keeps jobs of a healthy queue from running.
    Blocked(&'a QueueSnapshot),
    Failed(&'a QueueSnapshot, &'a Outage),
    Dead(&'a QueueSnapshot, Count),
    /// The queues are healthy, but doctor has this many warnings and errors.
    Issues(u64),
    Well,
}

impl<'a> Headline<'a> {
    /// Chooses the most urgent problem. Unhealthy queues rank first, then ongoing outages, blocked jobs and past outages.
    pub(crate) fn of(snapshot: &'a Snapshot) -> Self {
        let outages = || snapshot.queues.iter().filter_map(|queue| Some((queue, queue.outage.as_ref()?)));
        let worst = |goes_on: bool| {
            outages()
                .filter(|(_, outage)| outage.to.is_none() == goes_on && (goes_on || outage.left > 0))
                // The failed jobs have all succeeded, or an operator has removed them.
                .filter(|(queue, outage)| {
                    let has_dead = outage.left > 0 || (outage.kind.is_none() && outage.died > 0);
                    has_dead || queue.metrics.retrying != Some(0)
                })
                .max_by_key(|(_, outage)| outage.died)
        };
        if snapshot.queues.is_empty() {
            return Self::NoQueue;
        }
        let unhealthy = snapshot.queues.iter().filter(|queue| queue.health.needs_attention());
        if let Some(queue) = unhealthy.min_by_key(|queue| urgency(queue)) {
            return Self::Unhealthy(queue);
        }
        if let Some((queue, outage)) = worst(true) {
            return Self::Spike(queue, outage);
        }
        if let Some(queue) = snapshot.queues.iter().find(|queue| blocked::summary(queue).is_some()) {
            return Self::Blocked(queue);
        }
        // A past outage is reported only while some of its dead letters remain.
        if let Some((queue, outage)) = worst(false) {
            return Self::Failed(queue, outage);
        }
        let most = snapshot.queues.iter().max_by_key(|queue| queue.metrics.dead);
        match most.and_then(|queue| Some((queue, queue.counts().dead?))) {
            Some((queue, dead)) if dead.number > 0 => Self::Dead(queue, dead),
            _ => Self::Well,
        }
    }

    /// Replaces a reassuring headline if doctor's findings contradict it.
    fn unless_contradicted(self, found: &[findings::Found<'_>]) -> Self {
        let issues = || found.iter().filter(|(finding, _)| findings::needs_attention(finding));
        let is_contradicted = issues().any(|(finding, _)| finding.code != "queue.dead_letters");
        match self {
            Self::Well | Self::Dead(..) if is_contradicted => Self::Issues(issues().count() as u64),
            _ => self,
        }
    }

    /// Returns the CSS class that shows how urgent the headline is.
    fn tone(&self) -> &'static str {
        match self {
            Self::Spike(_, outage) if outage.died == 0 => "pending",
            Self::Away | Self::Unhealthy(_) | Self::Spike(..) => "urgent",
            Self::Blocked(_) | Self::Failed(..) | Self::Dead(..) | Self::Issues(_) => "pending",
            Self::NoQueue | Self::Well => "well",
        }
    }

    /// Returns the queue in the headline and its outage.
    pub(crate) fn queue(&self) -> Option<(&'a QueueSnapshot, Option<&'a Outage>)> {
        match self {
            Self::Spike(queue, outage) | Self::Failed(queue, outage) => Some((queue, Some(outage))),
            Self::Unhealthy(queue) => Some((queue, ongoing_outage(queue))),
            Self::Dead(queue, _) => Some((queue, None)),
            Self::Away | Self::NoQueue | Self::Blocked(_) | Self::Issues(_) | Self::Well => None,
        }
    }

    /// Returns the class of the error that the headline is about.
    fn error_class(&self) -> Option<&'a str> {
        match *self {
            Self::Unhealthy(queue) => health::error_class(queue),
            Self::Spike(_, outage) | Self::Failed(_, outage) => outage.errors.first()?.error_class.as_deref(),
            _ => None,
        }
    }
}

fn ongoing_outage(queue: &QueueSnapshot) -> Option<&Outage> {
    queue.outage.as_ref().filter(|outage| outage.to.is_none())
}

/// Returns the job kind to which a queue's failures are limited.
fn failing_kind(queue: &QueueSnapshot) -> Option<&str> {
    match queue.health.state {
        HealthState::Failing | HealthState::BreakerOpen => Some(&queue.health.failing_kinds.first()?.kind),
        _ => ongoing_outage(queue)?.kind.as_deref(),
    }
}

pub(crate) fn view<'a>(snapshot: &'a Snapshot, data: &PageData<'_>, visitor: &Visitor) -> View {
    let found = |except| findings::select(data.findings.unwrap_or_default(), snapshot, except);
    let headline = match data.error {
        Some(_) => Headline::Away,
        None => Headline::of(snapshot).unless_contradicted(&found(None)),
    };
    let (title, head, act) = describe(&headline, snapshot, data, visitor);
    let (queue, outage) = headline.queue().unzip();
    let due_share = |queue: &QueueSnapshot| data.due_shares.as_ref()?.get(queue.name()).copied();
    let row = |queue: &'a QueueSnapshot| {
        let completed = data.completions.as_ref().and_then(|all| all.of(queue));
        let not_due = not_due(&queue.metrics, due_share(queue));
        Row { queue, counts: Counts::new(&queue.metrics, not_due), completed, not_due }
    };
    let rows: Vec<_> = snapshot.queues.iter().map(row).collect();
    let body = html! {
        div #status class=(headline.tone()) {
            div.headline {
                div { (head) }
                @if let Some(act) = act { div.act { (act) } }
            }
            (findings::section(&found(queue.map(QueueSnapshot::name)), visitor))
            @if data.findings.is_none() && data.error.is_none() { (findings::unknown()) }
        }
        @if !rows.is_empty() {
            (activity::section(snapshot, &rows, outage.flatten(), visitor))
            (queue_list::section(&rows, &data.selection, &running::link_to_long_jobs(data.running, visitor), visitor))
        }
        (blocked::lost_jobs(&snapshot.queues, visitor))
        (running::on_overview(data.running, visitor))
    };
    let title = with_class(headline.error_class(), &title);
    View { as_of: Some(snapshot.at), ..View::new(title, body, "vtq doctor; vtq queues") }
}

/// Returns the title, the heading with its lead paragraph, and the suggested action.
fn describe(
    headline: &Headline<'_>,
    snapshot: &Snapshot,
    data: &PageData<'_>,
    visitor: &Visitor,
) -> (String, Html, Option<Html>) {
    let clock = &visitor.clock;
    let link = |queue: &QueueSnapshot| html! { a href=(format!("/q/{}", queue.name())) { (queue.name()) } };
    let class = class_prefix(headline.error_class());
    let to_the_dead = |queue: &QueueSnapshot, text: &str, is_main: bool| {
        html! { a.btn.quiet[!is_main] href=(format!("/q/{}/dead", queue.name())) { (text) } }
    };
    let outage_actions = |queue: &QueueSnapshot| {
        // A pause would also stop the kinds that succeed.
        if let Some(kind) = failing_kind(queue) {
            return kinds::actions(queue, kind);
        }
        let advises_pause = health::advises_pause(queue);
        html! {
            @if advises_pause { (super::pause_button(queue.name(), true, visitor)) }
            @if queue.metrics.dead > Some(0) { (to_the_dead(queue, "View dead letters", !advises_pause)) }
            @if queue.metrics.retrying > Some(0) { a.btn.quiet href=(format!("/q/{}/messages?state=retrying", queue.name())) { "View retrying messages" } }
        }
    };
    match headline {
        Headline::Away => {
            let why = data.error.clone().unwrap_or_default();
            let head = html! {
                h1 { "The database is unavailable." }
                p.lead {
                    "Workers reconnect automatically, and queued messages are kept."
                    @if !snapshot.queues.is_empty() {
                        " The data below is from " b { (clock.to_the_second(snapshot.at)) } "."
                    }
                }
                p.why { (why) }
            };
            ("The database is unavailable.".into(), head, None)
        }
        Headline::NoQueue => {
            let head = html! {
                h1 { "There are no queues yet." }
                p.lead { "To create one, run: " (command("vtq queue create orders")) }
            };
            ("There are no queues yet.".into(), head, None)
        }
        Headline::Unhealthy(queue) => {
            let (before, after) = health::heading(queue, visitor);
            let others =
                snapshot.queues.iter().filter(|queue| queue.health.needs_attention()).count() as u64 - 1;
            let head = html! {
                h1 { (class) (before) (link(queue)) (after) "." }
                (advice(&html! {
                    (health::explanation(queue, visitor))
                    @if let Some(outage) = ongoing_outage(queue).filter(|outage| outage.died > 0) {
                        (impact(queue, outage, visitor))
                    }
                    @if queue.health.state == HealthState::NoWorker { "Start the worker of your application for this queue. " }
                    @if others > 0 { (pluralize(others, "other queue")) @if others == 1 { " needs" } @else { " need" } " attention too." }
                }))
            };
            let act = match queue.health.state {
                // A queue whose outcomes cannot be recorded has no failed attempts to show.
                HealthState::Failing if queue.health.last_error.is_some() => outage_actions(queue),
                HealthState::BreakerOpen => outage_actions(queue),
                HealthState::NoWorker => {
                    html! { a.btn href="/workers" { "View workers" } }
                }
                HealthState::FallingBehind
                    if queue.metrics.waiting > queue.metrics.ready || queue.metrics.ready == Some(0) =>
                {
                    html! {
                        a.btn href=(format!("/q/{}#waiting", queue.name())) { "View waiting jobs" }
                    }
                }
                HealthState::FallingBehind => html! {
                    a.btn href=(format!("/q/{}/messages?state=ready", queue.name())) { "View ready messages" }
                },
                _ => command(&format!("vtq doctor {}", queue.name())),
            };
            (format!("{before}{}{after}.", queue.name()), head, Some(act))
        }
        Headline::Spike(queue, outage) => {
            let since = match outage.minutes.start {
                0 => "for over an hour".to_owned(),
                _ => format!("since {}", clock.when(outage.from)),
            };
            let kind = failing_kind(queue)
                .map(|kind| format!("Kind {} in ", kinds::quoted(kind)))
                .unwrap_or_default();
            let head = html! {
                h1 { (class) (kind) (link(queue)) " has had more failures than usual " (since) "." }
                (advice(&html! {
                    (impact(queue, outage, visitor))
                    @if queue.metrics.is_paused { "The queue is paused, so the remaining messages are waiting." }
                }))
            };
            let title = format!("{kind}{} has had more failures than usual {since}.", queue.name());
            (title, head, Some(outage_actions(queue)))
        }
        Headline::Blocked(queue) => {
            let (_, after) = health::heading(queue, visitor);
            let section = if queue.blocked.lost_jobs.is_empty() { "blocked" } else { "lost" };
            let act =
                html! { a.btn href=(format!("/q/{}#{section}", queue.name())) { "View what is blocked" } };
            (format!("{}{after}.", queue.name()), html! { h1 { (link(queue)) (after) "." } }, Some(act))
        }
        Headline::Failed(queue, outage) => {
            let end = outage.to.unwrap_or(snapshot.at);
            let span = format!("{} to {}", clock.when(outage.from), clock.when(end));
            let fails = queue.hour.failed(HOUR - 1) + queue.hour.failed(HOUR - 2);
            let done = queue.done_last_minute().unwrap_or(0);
            let works = match queue.was_done_since(end) {
                _ if fails > done => "It is failing again.",
                true => "It has recovered.",
                false => "No job has been seen to succeed since.",
            };
            let head = html! {
                h1 { (class) (link(queue)) " failed from " (span) ". " (works) }
                (advice(&html! {
                    b { (super::were(outage.died)) " dead-lettered" } " during the outage" (with_errors(outage, visitor)) ". "
                    @if outage.left < outage.died {
                        "You can retry " (count(outage.left)) " of them. The others had a different cause or have left the dead-letter queue."
                    }
                    @else { "No messages were lost, and you can retry them." }
                }))
            };
            let act = to_the_dead(queue, "Review and retry", true);
            (format!("{} failed from {span}. {works}", queue.name()), head, Some(act))
        }
        Headline::Dead(queue, dead) => {
            let all: Count = snapshot.queues.iter().filter_map(|queue| queue.counts().dead).sum();
            let title = format!("No current failures. {} in dead-letter queues.", super::are(all));
            let head = html! {
                h1 { (title) }
                (advice(&html! {
                    (link(queue)) " has " b { (dead.of("dead letter")) } ". "
                    @if let Some(age) = queue.metrics.oldest_dead_age { "The oldest was dead-lettered " (duration(age)) " ago. " }
                    "Check the cause before you retry."
                }))
            };
            (title, head, Some(to_the_dead(queue, "View dead letters", true)))
        }
        Headline::Issues(1) => plain("1 issue needs attention.".into()),
        Headline::Issues(issues) => plain(format!("{} issues need attention.", count(*issues))),
        Headline::Well => plain("No queue needs attention.".into()),
    }
}

fn plain(title: String) -> (String, Html, Option<Html>) {
    let head = html! { h1 { (title) } };
    (title, head, None)
}

/// Renders the explanation of a headline, which is folded at first.
fn advice(text: &Html) -> Html {
    html! { details #advice { summary { "Details" } p.lead { (text) } } }
}

/// Describes the dead letters and errors of an ongoing outage.
fn impact(queue: &QueueSnapshot, outage: &Outage, visitor: &Visitor) -> Html {
    html! {
        @if outage.died > 0 {
            b { (pluralize(outage.died, "message")) " dead-lettered so far" }
            @if outage.died_last_minute > 0 && !queue.metrics.is_paused { ", " (count(outage.died_last_minute)) " in the last minute" }
        } @else {
            b { "Attempts are failing" }
        }
        // The explanation of a failing queue already quotes its error.
        @if health::error_class(queue).is_none() { (with_errors(outage, visitor)) }
        ". "
        @if outage.died == 0 { "No messages have been dead-lettered so far. " }
    }
}
