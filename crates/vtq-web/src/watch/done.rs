//! A queue's statistics for the last hour, day and week.

use vtq::Queue;
use vtq::admin::Figures;

use super::history::{PERIODS, Period};

/// The statistics of a whole period.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) name: &'static str,
    pub(crate) whole: Figures,
}

/// Fetches the statistics of all periods. The result is empty if no attempt has finished within the week.
pub(super) async fn fetch(queue: Queue) -> vtq::Result<Vec<Span>> {
    let mut spans = Vec::new();
    for Period { name, length, .. } in PERIODS {
        let whole = queue.figures(length, length).await?.into_iter().next();
        let Some(whole) = whole else { return Ok(Vec::new()) };
        spans.push(Span { name, whole });
    }
    let has_any = |span: &Span| span.whole.done + span.whole.failed + span.whole.dead > 0;
    Ok(if spans.iter().any(has_any) { spans } else { Vec::new() })
}
