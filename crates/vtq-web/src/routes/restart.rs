//! The question before a retry that repeats steps.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use vtq::admin::{RedriveFilter, RedriveOptions, Scope};

use super::page::render;
use super::rejection::Rejection;
use crate::view::{Visitor, restart};
use crate::watch::Watch;

#[derive(Deserialize)]
pub(super) struct Params {
    /// The first step to repeat. Without it, all steps repeat.
    step: Option<String>,
}

pub(super) async fn confirm(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Path((name, id)): Path<(String, i64)>,
    Query(Params { step }): Query<Params>,
) -> Result<Response, Rejection> {
    let options = match &step {
        Some(step) => {
            // The response shows whether the job has a step of this name.
            visitor.access.require(Scope::Read, &name)?;
            RedriveOptions::new().from_step(step)
        }
        None => RedriveOptions::new().from_start(),
    };
    let preview =
        watch.vtq.queue(&name)?.redrive_preview(1, &RedriveFilter::new().ids(&[id]), &options).await?;
    if preview.dead_letters == 0 {
        let why = match &step {
            Some(step) => format!("It is not a dead letter with a saved step “{step}”."),
            None => "It is not a dead letter.".to_owned(),
        };
        let title = format!("{name}/{id} cannot be retried.");
        return Err(Rejection::new(StatusCode::CONFLICT, &title, &why, &format!("vtq explain {name}/{id}")));
    }
    Ok(render(&watch, &visitor, &restart::view(&name, id, step.as_deref(), &preview.steps, &visitor)))
}
