//! `/livez` and `/readyz`: the liveness and readiness probes of this process.
//!
//! Neither queries the database, so a slow database does not make a probe slow or expensive. The one exception is
//! `/livez` without a worker, which repeats a rejected login.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use vtq::worker::Condition;

use crate::watch::Watch;

type Answer = (StatusCode, &'static str);

const OK: Answer = (StatusCode::OK, "ok\n");
const PASSWORD_REJECTED: Answer = (
    StatusCode::SERVICE_UNAVAILABLE,
    "the database rejected the password: restart with the current password\n",
);
const STUCK: Answer =
    (StatusCode::SERVICE_UNAVAILABLE, "stuck handlers keep the worker from processing messages\n");

/// Fails if the worker is stalled or stuck, or the server rejects the password. It does not fail while the database is
/// unavailable, because a restart would not help.
pub(crate) async fn live(State(watch): State<Arc<Watch>>) -> Answer {
    match watch.worker.as_ref().map(|worker| worker.condition()) {
        Some(Condition::Stalled) => stalled(),
        Some(Condition::Stuck) => STUCK,
        Some(Condition::PasswordRejected) => PASSWORD_REJECTED,
        None if watch.priority_vtq.recheck_password().await => PASSWORD_REJECTED,
        _ => OK,
    }
}

/// Fails while the worker is not reading messages.
pub(crate) async fn ready(State(watch): State<Arc<Watch>>) -> Answer {
    let not_now = |why| (StatusCode::SERVICE_UNAVAILABLE, why);
    match watch.worker.as_ref().map(|worker| worker.condition()) {
        None | Some(Condition::Working) => OK,
        Some(Condition::Stalled) => stalled(),
        Some(Condition::Stuck) => STUCK,
        Some(Condition::PasswordRejected) => PASSWORD_REJECTED,
        Some(Condition::Disconnected) => not_now("the database is unavailable\n"),
        Some(Condition::Starting) => not_now("the worker is waiting for the database\n"),
        Some(Condition::NoHandlerProcess) => not_now("no handler process is ready\n"),
        Some(_) => not_now("the worker is stopping\n"),
    }
}

fn stalled() -> Answer {
    (StatusCode::SERVICE_UNAVAILABLE, "the worker has not polled for messages for over 2 min\n")
}
