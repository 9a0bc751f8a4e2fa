//! A queue's statistics over one period, for its charts and its table of job kinds.

use std::time::Duration;

use vtq::Queue;
use vtq::admin::{BacklogSample, Figures, KindFigures, KindRunTime};

const MINUTE: Duration = Duration::from_secs(60);

/// A period that ends now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Period {
    /// The value of the URL parameter `period`, which also follows the word "last".
    pub(crate) name: &'static str,
    pub(crate) length: Duration,
    /// The duration of one bar of a chart.
    pub(crate) step: Duration,
}

pub(crate) const PERIODS: [Period; 3] = [
    Period { name: "hour", length: MINUTE.saturating_mul(60), step: MINUTE },
    Period { name: "day", length: MINUTE.saturating_mul(24 * 60), step: MINUTE.saturating_mul(30) },
    Period { name: "week", length: MINUTE.saturating_mul(7 * 24 * 60), step: MINUTE.saturating_mul(180) },
];

/// The statistics of a period.
#[derive(Debug)]
pub(crate) struct History {
    /// Empty if the queue has neither workers' counts nor an archive.
    /// The whole period, if an attempt has ended in it.
    pub(crate) whole: Option<Figures>,
    pub(crate) steps: Vec<Figures>,
    pub(crate) backlog: Vec<BacklogSample>,
    pub(crate) kinds: Vec<KindFigures>,
    pub(crate) run_times: Vec<KindRunTime>,
}

pub(super) async fn fetch(queue: Queue, Period { length, step, .. }: Period) -> vtq::Result<History> {
    let whole = queue.figures(length, length).await?.into_iter().next();
    Ok(History {
        whole: whole.filter(|whole| whole.done + whole.failed + whole.dead > 0),
        steps: queue.figures(length, step).await?,
        backlog: queue.backlog_history(length, step).await?,
        kinds: queue.kind_figures(length).await?,
        run_times: queue.kind_run_times(length).await?,
    })
}
