//! The handler of the overview page, `/`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;

use super::{Refusal, render};
use crate::view::Visitor;
use crate::view::now::{self, PageData};
use crate::watch::Watch;

pub(super) async fn show(State(watch): State<Arc<Watch>>, visitor: Visitor) -> Result<Response, Refusal> {
    let snapshot = watch.snapshot().await?;
    // If this query fails, the page is shown without findings.
    let findings = watch.findings().await.unwrap_or_default();
    let data = PageData { findings: &findings, error: None };
    Ok(render(&watch, &visitor, &now::view(&snapshot, &data, &visitor)))
}
