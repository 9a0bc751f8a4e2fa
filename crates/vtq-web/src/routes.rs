//! Maps URLs to their handlers.

mod batch;
mod bulk;
mod changes;
mod dead;
mod family;
mod message;
mod page;
mod queue;
mod rejection;
mod restart;
mod schedule;
mod search;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Query, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Router, middleware};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tokio::time::timeout;
use vtq::QueueName;
use vtq::admin::Scope;

use crate::access::Access;
use crate::auth::Auth;
use crate::cookies;
use crate::guard::{self, Guard};
use crate::query_error::QueryError;
use crate::search::criteria::{Params, Search};
use crate::shutdown::Shutdown;
use crate::upkeep::Upkeep;
use crate::view::queue_list::Selection;
use crate::view::{self, Visitor};
use crate::watch::{Snapshot, Watch};
use crate::words::Clock;
use crate::{api, health, mcp, metrics, sign_in};

use self::page::render;
use self::rejection::Rejection;

/// How long the overview waits for doctor's findings and for the completions, before it is shown without them.
const OVERVIEW_WAIT: Duration = Duration::from_secs(8);

/// All routes, behind the guard.
pub(crate) fn router(
    watch: Arc<Watch>,
    guard: Arc<Guard>,
    auth: Arc<Auth>,
    shutdown: Shutdown,
    upkeep: Upkeep,
) -> Router {
    let api = api::router(watch.clone(), guard.clone(), auth.clone(), shutdown, upkeep);
    Router::new()
        .route("/", get(overview))
        .route("/go", get(go))
        .route("/workers", get(workers))
        .route("/schedules", get(schedule::list).post(schedule::change))
        .route("/batches", get(batch::list))
        .route("/batches/{id}", get(batch::show))
        .route("/batches/{id}/cancel", post(batch::cancel))
        .route("/search", get(search::all_queues))
        .route("/search/bulk", get(bulk::confirm).post(bulk::apply))
        .route("/q/{queue}", get(queue::show))
        .route("/q/{queue}/pause", post(queue::pause))
        .route("/q/{queue}/resume", post(queue::resume))
        .route("/q/{queue}/dead", get(dead::show).post(dead::redrive))
        .route("/q/{queue}/letters", get(search::dead_letters))
        .route("/q/{queue}/purge", post(dead::purge))
        .route("/q/{queue}/messages", get(search::messages))
        .route("/q/{queue}/keys", get(queue::keys))
        .route("/q/{queue}/bulk", get(bulk::confirm).post(bulk::apply))
        .route("/q/{queue}/undo", post(queue::undo))
        .route("/q/{queue}/{id}", get(message::show))
        .route("/q/{queue}/{id}/redrive", post(message::redrive))
        .route("/q/{queue}/{id}/restart", get(restart::confirm).post(message::retry_from_step))
        .route("/q/{queue}/{id}/signal", post(message::signal))
        .route("/q/{queue}/{id}/run", post(message::run_now))
        .route("/q/{queue}/{id}/interrupt", post(message::interrupt))
        .route("/q/{queue}/{id}/resend", post(message::resend))
        .route("/q/{queue}/{id}/cancel", post(message::cancel))
        .route("/q/{queue}/{id}/purge", post(message::purge))
        .route_layer(middleware::from_fn(require_operate_for_changes))
        .nest_service("/mcp", mcp::service(watch.clone()))
        .fallback(not_found)
        .layer(middleware::from_fn_with_state(watch.clone(), render_rejection))
        .route("/metrics", get(metrics::show))
        .layer(middleware::from_fn_with_state((guard.clone(), auth.clone()), sign_in::check))
        .route("/sign-out", post(sign_in::sign_out).with_state(auth))
        .layer(middleware::from_fn_with_state(guard, guard::check))
        // The probes are outside the guard, because an orchestrator has no token. They reveal only a short status.
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .with_state(watch)
        // The API checks its own tokens.
        .nest(api::PATH, api)
}

/// Rejects every change by a caller without the scope `operate`, before its handler runs.
async fn require_operate_for_changes(
    Extension(access): Extension<Access>,
    request: Request,
    next: Next,
) -> Result<Response, Rejection> {
    if !request.method().is_safe() {
        access.require_scope(Scope::Operate)?;
    }
    Ok(next.run(request).await)
}

impl FromRequestParts<Arc<Watch>> for Visitor {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, watch: &Arc<Watch>) -> Result<Self, Self::Rejection> {
        // A middleware and the handler both extract the visitor.
        if let Some(visitor) = parts.extensions.get::<Self>() {
            return Ok(visitor.clone());
        }
        let zone = cookies::get(&parts.headers, "vtq_zone");
        let access = parts.extensions.get::<Access>().cloned().ok_or(StatusCode::UNAUTHORIZED)?;
        // Only a visitor who can make changes may cause additional queries.
        if access.rights().may_act {
            changes::catch_up(watch, &parts.headers);
        }
        let has_buttons = access.rights().may_act && parts.method.is_safe();
        let privileges = if has_buttons { watch.privileges().await } else { Arc::default() };
        let visitor = Self {
            clock: Clock::new(watch.now(), zone.as_deref()),
            rights: access.rights(),
            lacks_token: access.lacks_token,
            access,
            privileges,
            lacks_privilege: Arc::default(),
        };
        parts.extensions.insert(visitor.clone());
        Ok(visitor)
    }
}

async fn overview(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    Query(selection): Query<Selection>,
) -> Result<Response, Rejection> {
    let snapshot = watch.snapshot().await?;
    let (findings, completions, due_shares, running) = tokio::join!(
        timeout(OVERVIEW_WAIT, watch.findings()),
        timeout(OVERVIEW_WAIT, watch.completions(snapshot.clone())),
        timeout(OVERVIEW_WAIT, watch.jobs.due_shares(&watch.vtq, snapshot.clone())),
        watch.jobs.running(&watch.vtq, &snapshot)
    );
    let (findings, running) = (findings.ok().and_then(Result::ok), running.as_deref());
    let data = view::now::PageData {
        findings: findings.as_deref().map(Vec::as_slice),
        completions: completions.ok().and_then(Result::ok),
        due_shares: due_shares.ok().flatten(),
        selection,
        running,
        error: None,
    };
    Ok(render(&watch, &visitor, &view::now::view(&snapshot, &data, &visitor)))
}

async fn workers(State(watch): State<Arc<Watch>>, visitor: Visitor) -> Result<Response, Rejection> {
    let snapshot = watch.snapshot().await?;
    let running = watch.jobs.running(&watch.vtq, &snapshot).await;
    Ok(render(&watch, &visitor, &view::workers::view(&snapshot, running.as_deref(), &visitor)))
}

#[derive(Deserialize)]
struct Goal {
    to: String,
}

/// Redirects to the queue or message that the user typed: `orders`, `orders/42`, `/q/orders/42`. Anything else is a
/// value to search for, if the user may read payloads.
async fn go(State(watch): State<Arc<Watch>>, visitor: Visitor, Query(goal): Query<Goal>) -> Redirect {
    let to = goal.to.trim().trim_start_matches("/q/").trim_matches('/');
    let (name, id) = to.split_once(['/', ' ']).unwrap_or((to, "1"));
    let is_named = |known: &QueueName| known.as_str() == name && visitor.access.allows(Scope::View, name);
    if visitor.rights.may_read
        && let Ok(names) = watch.vtq.queue_names().await
        && !(names.iter().any(is_named) && id.trim().parse::<u64>().is_ok())
    {
        let params = Params::default().with("value", goal.to.trim());
        // A token that is limited to some queues cannot open `/search`.
        return Redirect::to(&match visitor.access.queues() {
            Some([first, ..]) => Search::new(Some(first), None).url_with(params.with("own_queues", true)),
            _ => params.url("/search"),
        });
    }
    let path: Vec<String> = to
        .splitn(2, ['/', ' '])
        .map(|part| utf8_percent_encode(part.trim(), NON_ALPHANUMERIC).to_string())
        .collect();
    Redirect::to(&format!("/q/{}", path.join("/")))
}

async fn not_found() -> Rejection {
    Rejection::new(StatusCode::NOT_FOUND, "Page not found.", "The overview lists all queues.", "vtq queues")
}

/// Renders a [`Rejection`] as a full page, or shows the last snapshot if the database is unavailable.
async fn render_rejection(
    State(watch): State<Arc<Watch>>,
    visitor: Visitor,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    let Some(rejection) = response.extensions().get::<Arc<Rejection>>() else { return response };
    match rejection.unavailable() {
        Some(error) => unavailable(&watch, &visitor, error),
        None => {
            let page = view::frame(&rejection.view(&visitor.access), &watch.database(), &visitor, false);
            (rejection.status, page).into_response()
        }
    }
}

/// Renders the last snapshot, greyed out, while the database is unavailable.
fn unavailable(watch: &Watch, visitor: &Visitor, error: &QueryError) -> Response {
    let last = watch.last_snapshot().filter(|_| visitor.access.queues().is_none());
    let snapshot = last
        .unwrap_or_else(|| Arc::new(Snapshot { at: watch.now(), queues: Vec::new(), workers: Vec::new() }));
    let data = view::now::PageData {
        error: Some(error.to_string()),
        completions: watch.last_completions(),
        ..view::now::PageData::default()
    };
    let view = view::now::view(&snapshot, &data, visitor);
    let page = view::frame(&view, &watch.database(), visitor, true);
    (StatusCode::SERVICE_UNAVAILABLE, page).into_response()
}
