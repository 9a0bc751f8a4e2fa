//! The list of schedules.

pub(crate) mod parts;
pub(crate) mod runs;

use maud::{Html, html};
use vtq::schedule::{ScheduleInfo, ScheduleOutcome, ScheduleState};

use self::parts::{buttons, is_late, next_run, page_of, report, selection, state};
use super::{Tab, View, Visitor};
use crate::search::criteria::Params;
use crate::words::{Clock, capitalize, count, number};

const PAGE_SIZE: usize = 50;

type Row = (ScheduleInfo, ScheduleOutcome);

pub(crate) fn view(schedules: &[Row], params: &Params, visitor: &Visitor) -> View {
    let title = title(schedules, &visitor.clock);
    let body = html! {
        h1 { (title) }
        @for (schedule, _) in schedules { (report(schedule, params)) }
        @if schedules.is_empty() {
            p.lead { "A schedule sends a message at the times of a cron expression, or at an interval. To add one, run: " (super::command("vtq schedule add nightly --cron '30 2 * * *' --queue reports --message '\"nightly\"'")) }
        } @else {
            (list(&matching(schedules, params, &visitor.clock), params, visitor))
        }
    };
    View { tab: Tab::Schedules, ..View::new(title, body, "vtq schedule list") }
}

fn title(schedules: &[Row], clock: &Clock) -> String {
    let all = match schedules.len() {
        0 => "There are no schedules.".to_owned(),
        1 => "One schedule.".to_owned(),
        some => format!("{} schedules.", capitalize(&number(some as u64))),
    };
    let active =
        schedules.iter().map(|(schedule, _)| schedule).filter(|one| one.state == ScheduleState::Active);
    let next = active.clone().filter_map(|schedule| schedule.next_at).min();
    match (active.filter(|schedule| is_late(schedule, clock)).count(), next) {
        (0, None) => all,
        (0, Some(at)) => format!("{all} Next run: {}.", clock.when(at)),
        (1, _) => format!("{all} One is late."),
        (late, _) => format!("{all} {} are late.", capitalize(&number(late as u64))),
    }
}

fn matching<'a>(schedules: &'a [Row], params: &Params, clock: &Clock) -> Vec<&'a Row> {
    let part = params.get("filter").unwrap_or_default().trim().to_lowercase();
    let is_in_state = |(schedule, last): &&Row| match params.get("show") {
        Some("late") => is_late(schedule, clock),
        Some("failed") => {
            schedule.state == ScheduleState::Failing
                || last.outcome.is_some_and(|outcome| outcome.is_failure())
        }
        Some("paused") => schedule.state == ScheduleState::Paused,
        _ => true,
    };
    let has_part =
        |(schedule, _): &&Row| schedule.name.to_lowercase().contains(&part) || schedule.queue.contains(&part);
    schedules.iter().filter(is_in_state).filter(has_part).collect()
}

/// Renders the filter and one page of its matches. A page beyond the end shows the last one.
fn list(matches: &[&Row], params: &Params, visitor: &Visitor) -> Html {
    let last_page = matches.len().div_ceil(PAGE_SIZE).max(1);
    let page = params.get("page").and_then(|page| page.parse().ok()).unwrap_or(1_usize).clamp(1, last_page);
    let (start, end) = ((page - 1) * PAGE_SIZE, matches.len().min(page * PAGE_SIZE));
    let page_url = |page: usize| {
        let mut params = selection(params);
        params.0.retain(|(name, _)| name != "page");
        params.with("page", page).url("/schedules")
    };
    html! {
        section #schedules {
            div.heading {
                h2 {
                    @if matches.is_empty() { "No schedule matches" }
                    @else { (count(start as u64 + 1)) " to " (count(end as u64)) " of " (count(matches.len() as u64)) }
                }
                form.inline action="/schedules" {
                    input type="search" name="filter" value=[params.get("filter")] placeholder="Name or queue" aria-label="Name or queue" autocomplete="off" autocapitalize="off";
                    select name="show" aria-label="Show" {
                        option value="" { "Any state" }
                        @for value in ["late", "failed", "paused"] { option value=(value) selected[params.get("show") == Some(value)] { (capitalize(value)) } }
                    }
                    button.btn.quiet { "Apply" }
                }
            }
            table {
                thead { tr { th { "Schedule" } th { "Queue" } th { "Cron" } th { "Next run" } th { "Last run" } th { "Last outcome" } th { "State" } @if visitor.rights.may_act { th { span.sr { "Actions" } } } } }
                tbody { @for one in &matches[start..end] { (row(one, params, visitor)) } }
            }
            @if last_page > 1 {
                nav.act aria-label="Pages" {
                    @if page > 1 { a.btn.quiet rel="prev" href=(page_url(page - 1)) { "Previous" } }
                    @if page < last_page { a.btn.quiet rel="next" href=(page_url(page + 1)) { "Next" } }
                }
            }
        }
    }
}

fn row((schedule, last): &Row, params: &Params, visitor: &Visitor) -> Html {
    let clock = &visitor.clock;
    let next = next_run(schedule, clock);
    html! {
        tr {
            td { a.m href=(page_of(schedule).url("/schedules")) { (schedule.name) } }
            td { (super::queue_link(&schedule.queue)) }
            td { span.m { (vtq::schedule::readable(&schedule.cron)) } " " (schedule.timezone) }
            td.z[next.is_none()] data-l="next" { (next.as_deref().unwrap_or("–")) }
            td.z[schedule.last_tick_at.is_none()] data-l="last" { (schedule.last_tick_at.map_or_else(|| "–".to_owned(), |at| clock.when(at))) }
            td.z[last.outcome.is_none()] data-l="outcome" {
                @match last.outcome { Some(outcome) => (runs::outcome(outcome)), None => "–" }
            }
            td.state.why[schedule.state == ScheduleState::Active && schedule.skip_reason().is_none()] { (state(schedule, clock)) }
            @if visitor.rights.may_act { td.buttons { (buttons(schedule, params, visitor)) } }
        }
    }
}
