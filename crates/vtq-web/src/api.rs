//! The JSON API under `/api/v1`. Each handler is a thin layer over one or two library calls.

mod authorize;
mod batches;
mod changes;
mod dead_letters;
mod description;
mod extract;
mod handover;
mod long_poll;
mod memory;
mod messages;
mod problem;
mod queues;
mod results;
mod schedules;
mod send;
mod signals;
mod state;
mod webhooks;
mod work;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router, middleware};
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;
use vtq::admin::Scope;

use self::long_poll::{LongPolls, MAX_STATUS_POLLS, Slots};
pub(crate) use self::problem::Problem;
use self::state::Api;
pub(crate) use self::state::PATH;
use crate::auth::Auth;
use crate::guard::{Guard, set_security_headers};
use crate::shutdown::Shutdown;
use crate::upkeep::Upkeep;
use crate::watch::Watch;

/// All routes, relative to [`PATH`].
pub(crate) fn router(
    watch: Arc<Watch>,
    guard: Arc<Guard>,
    auth: Arc<Auth>,
    shutdown: Shutdown,
    upkeep: Upkeep,
) -> Router {
    let api = Arc::new(Api {
        vtq: watch.priority_vtq.clone(),
        watch,
        guard,
        auth,
        long_polls: LongPolls::default(),
        status_polls: Slots::new(MAX_STATUS_POLLS),
        changes: Arc::default(),
        shutdown,
        upkeep,
    });
    let routes = [
        (Scope::View, routes!(queues::list_queues)),
        (Scope::View, routes!(queues::get_queue)),
        (Scope::View, routes!(messages::get_message)),
        (Scope::View, routes!(batches::get_batch)),
        (Scope::View, routes!(dead_letters::list_dead_letters)),
        (Scope::View, routes!(schedules::list_schedules)),
        (Scope::View, routes!(schedules::list_schedule_runs)),
        (Scope::Work, routes!(work::read)),
        (Scope::Send, routes!(send::send)),
        (Scope::Send, routes!(send::send_bulk)),
        (Scope::Send, routes!(send::send_raw)),
        (Scope::Send, routes!(send::publish::publish)),
        (Scope::Send, routes!(webhooks::receive_webhook)),
        (Scope::Send, routes!(signals::send_signal)),
        (Scope::Send, routes!(signals::send_signal_by_key)),
        (Scope::Work, routes!(work::ack)),
        (Scope::Work, routes!(work::fail)),
        (Scope::Work, routes!(work::defer)),
        (Scope::Work, routes!(work::extend)),
        (Scope::Operate, routes!(queues::pause)),
        (Scope::Operate, routes!(queues::resume)),
        (Scope::Operate, routes!(dead_letters::retry_dead_letters)),
        (Scope::Operate, routes!(dead_letters::purge_dead_letters)),
    ];
    let add = |router: OpenApiRouter<_>, (scope, route)| router.routes(with_scope(&api, scope, None, route));
    let all = routes.into_iter().fold(OpenApiRouter::with_openapi(description::preamble()), add);
    let all = all.routes(with_scope(&api, Scope::Read, Some(Scope::Send), routes!(results::get_result)));
    let (router, description) = all.split_for_parts();
    router
        .route("/openapi.json", get(description::serve).layer(Extension(Arc::new(description))))
        .fallback(async || {
            let detail = "this path does not exist; /api/v1/openapi.json lists the routes";
            Problem::new(StatusCode::NOT_FOUND, "route_not_found", detail)
        })
        .method_not_allowed_fallback(async || {
            let detail = "this path does not support the method; the Allow header lists its methods";
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", detail)
        })
        .layer(middleware::from_fn(memory::keep_share))
        .layer(middleware::map_response(async |mut response: Response| {
            set_security_headers(response.headers_mut());
            response
        }))
        .with_state(api)
}

type Route = UtoipaMethodRouter<Arc<Api>>;

/// Makes a route require a scope or its alternative, and adds them and the common errors to its description.
fn with_scope(
    api: &Arc<Api>,
    scope: Scope,
    alternative: Option<Scope>,
    (schemas, mut paths, handler): Route,
) -> Route {
    for operation in paths.paths.values_mut().flat_map(|item| [&mut item.get, &mut item.post]).flatten() {
        description::complete(operation, [scope].into_iter().chain(alternative));
    }
    let check = middleware::from_fn_with_state((api.clone(), scope, alternative), authorize::check);
    (schemas, paths, handler.route_layer(check))
}
