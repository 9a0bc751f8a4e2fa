//! The response for a view.

use axum::response::{IntoResponse, Response};

use crate::view::{self, View, Visitor};
use crate::watch::Watch;

/// Renders a view as a full page.
pub(super) fn render(watch: &Watch, visitor: &Visitor, view: &View) -> Response {
    view::frame(view, &watch.database(), visitor, false).into_response()
}
