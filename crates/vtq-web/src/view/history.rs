//! The charts of a queue's backlog, throughput, failures and wait time.

use std::fmt::Write as _;
use std::time::Duration;

use chrono::{DateTime, Utc};
use maud::{Html, html};
use serde::Deserialize;
use vtq::admin::Figures;

use super::Visitor;
use super::chart::{percent, scale};
use crate::search::criteria::Params;
use crate::watch::history::{History, PERIODS, Period};
use crate::words::{count, duration};

/// The spacings of a time axis in seconds. Below and above them, the round numbers of `scale` are used.
const TIME_STEPS: [u64; 12] = [20, 60, 120, 300, 600, 1200, 3600, 7200, 14_400, 28_800, 86_400, 259_200];

/// The URL parameters of a queue's page. An empty or unknown value selects the default.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Selection {
    period: String,
    /// The column that sorts the table of kinds.
    pub(super) sort: String,
}

impl Selection {
    pub(crate) fn period(&self) -> Period {
        PERIODS.into_iter().find(|period| period.name == self.period).unwrap_or(PERIODS[0])
    }
}

/// Returns the address of a queue's page with this period and sort order.
pub(super) fn url(queue: &str, period: Period, sort: &str) -> String {
    let mut params = Params::default().with("period", period.name).with("sort", sort);
    params.0.retain(|(_, value)| !value.is_empty());
    params.url(&format!("/q/{queue}"))
}

/// Renders the links that select a period.
fn choices(queue: &str, selection: &Selection) -> Html {
    html! {
        p.choices {
            @for period in PERIODS {
                a href=(format!("{}#history", url(queue, period, &selection.sort)))
                    aria-current=[(period.name == selection.period().name).then_some("true")] { "Last " (period.name) }
            }
        }
    }
}

/// One measure of a chart.
struct Series {
    label: &'static str,
    /// Its CSS class. A series is drawn as bars, unless the class contains `line`.
    class: &'static str,
    /// A value for each step. `None` is a gap.
    values: Vec<Option<u64>>,
}

struct Chart {
    id: &'static str,
    title: String,
    /// The start of each step.
    times: Vec<DateTime<Utc>>,
    /// The series are drawn in this order, each over the previous one.
    series: Vec<Series>,
    /// Whether the values are milliseconds.
    is_time: bool,
    /// What is shown in place of a chart that has only gaps.
    if_empty: &'static str,
}

/// Renders the selected period: the table of its totals, and its charts.
pub(super) fn section(
    queue: &str,
    history: &History,
    selection: &Selection,
    totals: &Html,
    visitor: &Visitor,
) -> Html {
    html! {
        section #history {
            div.heading {
                h2 { "History" @if history.steps.iter().any(|step| step.is_estimated) { ", estimated" } }
                (choices(queue, selection))
            }
            (totals)
            div.trends { @for chart in charts(history, selection.period()) { (chart.render(visitor)) } }
        }
    }
}

fn charts(history: &History, period: Period) -> [Chart; 4] {
    let series = |label, class, value: fn(&Figures) -> Option<u64>| Series {
        label,
        class,
        values: history.steps.iter().map(value).collect(),
    };
    let chart = |id, title, series| Chart {
        id,
        title,
        times: history.steps.iter().map(|step| step.began_at).collect(),
        series,
        is_time: false,
        if_empty: "No attempts were recorded in this period.",
    };
    let per = if period.step.as_secs() == 60 { "minute".to_owned() } else { duration(period.step) };
    let values = history.backlog.iter().map(|sample| sample.messages).collect();
    let backlog = Series { label: "ready or waiting", class: "line", values };
    let failed = series("failed attempts", "failing", |step| Some(step.failed + step.dead));
    let p95 = series("p95", "line upper", |step| step.waited?.p95.as_millis().try_into().ok());
    let p50 = series("p50", "line", |step| step.waited?.p50.as_millis().try_into().ok());
    [
        Chart {
            times: history.backlog.iter().map(|sample| sample.began_at).collect(),
            if_empty: "No samples in this period. Workers and vtq maintain take them.",
            ..chart("backlog-chart", "Backlog".into(), vec![backlog])
        },
        chart(
            "throughput-chart",
            format!("Throughput per {per}"),
            vec![series("completed", "completed", |step| Some(step.done))],
        ),
        chart(
            "failures-chart",
            format!("Failures per {per}"),
            vec![failed, series("dead-lettered", "died", |step| Some(step.dead))],
        ),
        Chart { is_time: true, ..chart("wait-chart", "Wait time".into(), vec![p95, p50]) },
    ]
}

impl Chart {
    fn render(&self, visitor: &Visitor) -> Html {
        let most = self.series.iter().flat_map(|series| series.values.iter().flatten()).max();
        html! {
            figure id=(self.id) {
                figcaption {
                    b { (self.title) }
                    @for series in &self.series { span class=(format!("key {}", series.class)) { (series.label) } }
                }
                @match most {
                    Some(most) => (self.plot(*most, visitor)),
                    None => p.ask { (self.if_empty) },
                }
            }
        }
    }

    fn plot(&self, most: u64, visitor: &Visitor) -> Html {
        let (spacing, step_ct) = (self.spacing(most), self.times.len());
        html! {
            div.trend role="img" aria-label=(format!("{}. The highest value is {}.", self.title, self.text(most))) {
                svg.plot width="100%" height="100%" viewBox=(format!("0 0 {step_ct} 100")) preserveAspectRatio="none" aria-hidden="true" {
                    path.grid d=(format!("M0 0H{step_ct}M0 33.3H{step_ct}M0 66.7H{step_ct}")) {}
                    path.foot d=(format!("M0 100H{step_ct}")) {}
                    @for series in &self.series { path class=(series.class) d=(series.path(3 * spacing)) {} }
                    @for step in 0..step_ct { rect x=(step) width="1" height="100" { title { (self.describe(step, visitor)) } } }
                }
                @for line in 1..=3 { span class=(format!("y y{line}")) { (self.text(line * spacing)) } }
                svg.times width="100%" height="16" aria-hidden="true" {
                    @for step in [0, step_ct / 3, 2 * step_ct / 3] {
                        text.wide[step > step_ct / 2] x=(format!("{:.1}%", percent(step as u64, step_ct as u64))) y="15" { (visitor.clock.when(self.times[step])) }
                    }
                    text x="100%" y="15" text-anchor="end" { "now" }
                }
            }
        }
    }

    /// Returns the distance between the three grid lines.
    fn spacing(&self, most: u64) -> u64 {
        let time_step = TIME_STEPS.map(|seconds| 1000 * seconds).into_iter().find(|step| 3 * step >= most);
        time_step.filter(|_| self.is_time && most > 30_000).unwrap_or_else(|| scale(most))
    }

    fn text(&self, value: u64) -> String {
        if self.is_time { duration(Duration::from_millis(value)) } else { count(value) }
    }

    /// Returns the tooltip of a step.
    fn describe(&self, step: usize, visitor: &Visitor) -> String {
        let value = |series: &Series| Some(format!("{} {}", self.text(series.values[step]?), series.label));
        let values: Vec<String> = self.series.iter().filter_map(value).collect();
        let values = if values.is_empty() { "no data".to_owned() } else { values.join(", ") };
        format!("{}: {values}", visitor.clock.when(self.times[step]))
    }
}

impl Series {
    /// Returns the SVG path, in which each step is one unit wide and `top` is 100 units high.
    fn path(&self, top: u64) -> String {
        let mut path = String::new();
        for (step, value) in self.values.iter().enumerate() {
            let Some(value) = *value else { continue };
            let y = 100.0 - percent(value, top);
            let _ = match (self.class.contains("line"), step > 0 && self.values[step - 1].is_some()) {
                (true, true) => write!(path, "V{y:.1}h1"),
                (true, false) => write!(path, "M{step} {y:.1}h1"),
                (false, _) if value == 0 => Ok(()),
                // The smallest bar stays visible.
                (false, _) => write!(path, "M{step} 100V{:.1}h.8V100z", y.min(99.0)),
            };
        }
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_interrupted_by_a_gap_but_not_by_a_zero() {
        let values = vec![Some(5), Some(0), None, Some(10)];

        assert_eq!(Series { label: "", class: "line", values }.path(10), "M0 50.0h1V100.0h1M3 0.0h1");
    }
}
