//! SVG charts of the last hour. Positions on the time axis are percentages, so they fit any width without a script.

use std::fmt::Write as _;

use maud::{Html, html};

use super::Visitor;
use crate::watch::outage::{HOUR, Hour, Outage};
use crate::words::{Clock, count};

/// Draws the outcomes per minute as stacked bars, with a bracket over the outage. Failures are at the bottom, where a
/// few of them are still visible.
pub(super) fn outcomes(hour: &Hour, done: &[u64; HOUR], outage: Option<&Outage>, visitor: &Visitor) -> Html {
    let clock = &visitor.clock;
    let all: [u64; HOUR] = std::array::from_fn(|minute| hour.failed(minute) + done[minute]);
    let most = all.into_iter().max().unwrap_or(0);
    let step = scale(most);
    let top = most.max(3 * step);
    let minutes: Vec<String> = (0..HOUR)
        .map(|minute| format!("{},{},{}", hour.retried[minute], hour.died[minute], done[minute]))
        .collect();
    let height = |value: u64| 100.0 - percent(value, top);
    html! {
        div.chart tabindex="0" role="img" aria-label=(aria_label(hour, done.iter().sum(), outage, clock))
            data-from=(hour.from.timestamp()) data-minutes=(minutes.join(" ")) {
            @if let Some(outage) = outage { (bracket(outage, visitor)) }
            svg.plot width="100%" height="100%" aria-hidden="true" {
                @for line in 1..=3 {
                    line x1="0" x2="100%" y1=(format!("{:.1}%", height(line * step))) y2=(format!("{:.1}%", height(line * step))) class="grid" {}
                }
                svg width="100%" height="100%" viewBox="0 0 60 100" preserveAspectRatio="none" {
                    (stack(hour, &all, top))
                }
                line x1="0" x2="100%" y1="100%" y2="100%" class="foot" {}
            }
            @for line in 1..=3 {
                span class=(format!("y y{line}")) { (count(line * step)) }
            }
            svg.times width="100%" height="16" aria-hidden="true" {
                // A phone has room for every second label.
                @for (index, (position, at)) in ticks(hour).into_iter().enumerate() {
                    text.wide[index % 2 == 0] x=(format!("{position:.2}%")) y="15" text-anchor=(if position < 5.0 { "start" } else { "middle" }) { (clock.when(at)) }
                }
            }
        }
    }
}

/// Draws a sparkline for a table row, with one bar per minute.
pub(super) fn spark(values: &[u64], class: &str) -> Html {
    let top = values.iter().copied().max().unwrap_or(0).max(8);
    let mut bars = String::new();
    for (minute, &value) in values.iter().enumerate().filter(|(_, value)| **value > 0) {
        let _ = write!(bars, "M{minute} 20h.8v-{:.1}h-.8z", 20.0 * value as f64 / top as f64);
    }
    html! {
        svg.spark viewBox="0 0 60 20" preserveAspectRatio="none" aria-hidden="true" {
            path.foot d="M0 20H60" {}
            @if !bars.is_empty() { path class=(class) d=(bars) {} }
        }
    }
}

/// Draws a small form of [`outcomes`] for a table row.
pub(super) fn outcomes_spark(hour: &Hour, done: &[u64; HOUR]) -> Html {
    let all: [u64; HOUR] = std::array::from_fn(|minute| hour.failed(minute) + done[minute]);
    html! {
        svg.spark viewBox="0 0 60 100" preserveAspectRatio="none" aria-hidden="true" {
            path.foot d="M0 100H60" {}
            (stack(hour, &all, all.into_iter().fold(8, u64::max)))
        }
    }
}

fn bracket(outage: &Outage, visitor: &Visitor) -> Html {
    let clock = &visitor.clock;
    let (from, to) = (outage.minutes.start, outage.minutes.end);
    let when = match outage.to {
        Some(end) => format!("{} to {}", clock.when(outage.from), clock.when(end)),
        None if from == 0 => "for over an hour".to_owned(),
        None => format!("since {}", clock.when(outage.from)),
    };
    let mut more = String::new();
    if let Some(why) = outage.errors.first().and_then(|error| super::error_text::failed_with(error, visitor))
    {
        let _ = write!(more, ": {why}");
    }
    // Keep the label inside the chart and near the bracket.
    let (anchor, position) = match (from + to) / 2 {
        0..=19 => ("start", from),
        20..=41 => ("middle", (from + to) / 2),
        _ => ("end", to),
    };
    let x = |minute: usize| format!("{:.2}%", minute as f64 * 100.0 / HOUR as f64);
    html! {
        svg.mark width="100%" height="28" aria-hidden="true" {
            text x=(x(position)) y="13" text-anchor=(anchor) { (when) tspan.wide { (more) } }
            line x1=(x(from)) x2=(x(to)) y1="20.5" y2="20.5" {}
            line x1=(x(from)) x2=(x(from)) y1="20" y2="26" {}
            @if outage.to.is_some() { line x1=(x(to)) x2=(x(to)) y1="20" y2="26" {} }
        }
    }
}

/// Returns the position and time of each ten-minute tick.
fn ticks(hour: &Hour) -> Vec<(f64, chrono::DateTime<chrono::Utc>)> {
    let first = (600 - hour.from.timestamp().rem_euclid(600)).rem_euclid(600) / 60;
    (first..HOUR as i64 - 1)
        .step_by(10)
        .map(|minute| (minute as f64 * 100.0 / HOUR as f64, hour.from + chrono::TimeDelta::minutes(minute)))
        .collect()
}

/// Returns a round spacing at which three grid lines reach the largest value.
pub(super) fn scale(most: u64) -> u64 {
    let third = most.div_ceil(3).max(1);
    let power = 10_u64.pow(third.ilog10());
    [1, 2, 3, 4, 5, 6, 8, 10]
        .into_iter()
        .map(|factor| factor * power)
        .find(|&step| step >= third)
        .unwrap_or(third)
}

pub(super) fn percent(value: u64, top: u64) -> f64 {
    100.0 * value as f64 / top.max(1) as f64
}

/// Draws each outcome over the previous one, 100 units high at `top`. `all` counts the outcomes of every kind.
fn stack(hour: &Hour, all: &[u64], top: u64) -> Html {
    html! {
        path.completed d=(bars(all, top)) {}
        path.retried d=(bars(&hour.failures(), top)) {}
        path.died d=(bars(&hour.died, top)) {}
    }
}

fn bars(values: &[u64], top: u64) -> Html {
    let mut path = String::new();
    for (minute, &value) in values.iter().enumerate().filter(|(_, value)| **value > 0) {
        // The smallest bar stays visible.
        let _ = write!(path, "M{minute} 100h.8v-{:.1}h-.8z", percent(value, top).max(1.5));
    }
    Html::from_already_escaped(path)
}

fn aria_label(hour: &Hour, done: u64, outage: Option<&Outage>, clock: &Clock) -> String {
    let failed: u64 = hour.failures().iter().sum();
    let died: u64 = hour.died.iter().sum();
    let span = outage.map_or_else(String::new, |outage| match outage.to {
        Some(to) => format!(" Outage from {} to {}.", clock.when(outage.from), clock.when(to)),
        None => format!(" Outage since {}.", clock.when(outage.from)),
    });
    format!(
        "Completed in the last hour: {}. Failures: {}. Messages dead-lettered: {}.{span}",
        count(done),
        count(failed),
        count(died)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grid_lines_have_round_values_and_cover_the_maximum() {
        assert_eq!([0, 3, 4, 20, 296, 301].map(scale), [1, 1, 2, 8, 100, 200]);
    }
}
