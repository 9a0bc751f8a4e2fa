//! Lets every replica show the result of an action, whichever replica ran it.
//!
//! The response to an action sets a cookie with a random ID. A replica that receives an ID for the first time discards
//! its cached results.

use axum::http::HeaderMap;
use axum::response::{IntoResponse, Redirect, Response};
use cookie::time::Duration;

use crate::cookies;
use crate::watch::Watch;

const COOKIE: &str = "vtq_change";
/// No result is cached for longer than this.
const MAX_AGE: Duration = Duration::minutes(10);

/// Invalidates the caches after a change, and redirects to the page that shows it.
pub(super) fn done(watch: &Watch, address: &str) -> Response {
    let id: u64 = rand::random();
    watch.note_change(id);
    ([cookies::set(COOKIE, &id.to_string(), MAX_AGE)], Redirect::to(address)).into_response()
}

/// Invalidates the caches if the visitor has made a change on another replica.
pub(super) fn catch_up(watch: &Watch, headers: &HeaderMap) {
    if let Some(id) = cookies::get(headers, COOKIE).and_then(|id| id.parse().ok()) {
        watch.note_change(id);
    }
}
