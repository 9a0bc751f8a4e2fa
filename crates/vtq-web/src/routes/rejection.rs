//! Error pages, which state the problem and how to fix it.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::html;
use vtq::admin::Scope;
use vtq::{Error, ErrorKind};

use crate::access::{Access, Denied, Field};
use crate::query_error::QueryError;
use crate::view::View;
use crate::watch::Snapshot;

/// An error response. `routes::render_rejection` turns it into a full page.
#[derive(Debug)]
pub(super) struct Rejection {
    pub(super) status: StatusCode,
    title: String,
    text: String,
    /// The queues to suggest.
    queues: Vec<String>,
    command: String,
    /// The database's error, if that is the cause.
    cause: Option<Box<QueryError>>,
}

impl Rejection {
    /// Reports an unknown queue and suggests existing ones, the most similar name first.
    pub(super) fn no_queue(name: &str, snapshot: &Snapshot) -> Self {
        let mut queues: Vec<String> = snapshot.queues.iter().map(|queue| queue.name().to_owned()).collect();
        queues.sort_by_key(|queue| strsim::damerau_levenshtein(queue, name));
        queues.truncate(10);
        let text = if queues.is_empty() { "There are no queues yet." } else { "Did you mean one of these?" };
        let title = format!("Queue “{name}” does not exist.");
        let rejection = Self::new(StatusCode::NOT_FOUND, &title, text, "vtq queues");
        Self { queues, ..rejection }
    }

    fn forbidden() -> Self {
        let text = "To make changes, start the server with --allow act and open the link that it prints.";
        Self::new(StatusCode::FORBIDDEN, "Read-only access.", text, "vtq serve --allow act")
    }

    pub(super) fn new(status: StatusCode, title: &str, text: &str, command: &str) -> Self {
        let (title, text, command) = (title.into(), text.into(), command.into());
        Self { status, title, text, queues: Vec::new(), command, cause: None }
    }

    /// Returns the error if the database is unavailable. The last snapshot is then shown instead of an error page.
    pub(super) fn unavailable(&self) -> Option<&QueryError> {
        self.cause.as_deref().filter(|cause| cause.is_unavailable())
    }

    pub(super) fn view(&self, access: &Access) -> View {
        let queues = self.queues.iter().filter(|queue| access.allows(Scope::View, queue));
        let with_key = self.cause.as_ref().and_then(|cause| cause.text_with_key.as_deref());
        let text =
            access.reveal_in_path().text(Field::Key, with_key).map_or_else(|| self.text.clone(), sentence);
        let body = html! {
            h1 { (self.title) }
            p.lead { (text) @for queue in queues { " " a.m href=(format!("/q/{queue}")) { (queue) } } }
        };
        View { is_live: false, ..View::new(self.title.clone(), body, self.command.clone()) }
    }
}

fn sentence(text: &str) -> String {
    crate::words::capitalize(&format!("{text}."))
}

impl From<QueryError> for Rejection {
    fn from(error: QueryError) -> Self {
        let (status, title, command) = match error.kind {
            ErrorKind::QueueNotFound => (StatusCode::NOT_FOUND, "Queue not found.", "vtq queues"),
            _ if error.is_invalid_input => (StatusCode::BAD_REQUEST, "Invalid request.", "vtq queues"),
            ErrorKind::Refused => (StatusCode::CONFLICT, "Nothing was changed.", "vtq queues"),
            ErrorKind::KeyTaken => (StatusCode::CONFLICT, "The unique key is in use.", "vtq doctor"),
            ErrorKind::PermissionDenied => (
                StatusCode::FORBIDDEN,
                "The web UI's database role lacks a required privilege.",
                "vtq grant ROLE --to operate --queue QUEUE",
            ),
            ErrorKind::NotMigrated => {
                (StatusCode::SERVICE_UNAVAILABLE, "The vtq schema is missing or out of date.", "vtq migrate")
            }
            _ => (StatusCode::SERVICE_UNAVAILABLE, "The request failed.", "vtq doctor"),
        };
        let rejection = Self::new(status, title, &sentence(&error.to_string()), command);
        Self { cause: Some(Box::new(error)), ..rejection }
    }
}

impl From<Denied> for Rejection {
    fn from(denied: Denied) -> Self {
        if denied.token.is_none() && denied.scope == Scope::Operate {
            return Self::forbidden();
        }
        let text = sentence(&denied.to_string());
        Self::new(StatusCode::FORBIDDEN, "Access denied.", &text, "vtq token list")
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        QueryError::from(error).into()
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let status = self.status;
        let mut response = status.into_response();
        response.extensions_mut().insert(Arc::new(self));
        response
    }
}
