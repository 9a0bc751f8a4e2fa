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
    /// The database's explanation, if it quotes a key. It replaces `text` for visitors who may read keys.
    text_with_key: Option<String>,
    /// The queues to suggest.
    queues: Vec<String>,
    command: String,
    /// Set if the database is unavailable. The last snapshot is then shown instead of an error page.
    pub(super) unavailable: Option<Box<QueryError>>,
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
        Self { status, title, text, text_with_key: None, queues: Vec::new(), command, unavailable: None }
    }

    pub(super) fn view(&self, access: &Access) -> View {
        let queues = self.queues.iter().filter(|queue| access.allows(Scope::View, queue));
        let text =
            access.reveal_in_path().text(Field::Key, self.text_with_key.as_ref()).unwrap_or(&self.text);
        let body = html! {
            h1 { (self.title) }
            p.lead { (text) @for queue in queues { " " a.m href=(format!("/q/{queue}")) { (queue) } } }
        };
        View { is_live: false, ..View::new(self.title.clone(), body, self.command.clone()) }
    }
}

impl From<QueryError> for Rejection {
    fn from(error: QueryError) -> Self {
        let (status, title, command) = match error.kind {
            ErrorKind::QueueNotFound => (StatusCode::NOT_FOUND, "Queue not found.", "vtq queues"),
            ErrorKind::InvalidArgument => (StatusCode::BAD_REQUEST, "Invalid request.", "vtq queues"),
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
        let sentence = |text: &str| crate::words::capitalize(&format!("{text}."));
        let text = sentence(&error.to_string());
        let mut rejection = Self::new(status, title, &text, command);
        rejection.text_with_key = error.text_with_key.as_ref().map(|text| sentence(text));
        rejection.unavailable = error.is_unavailable().then(|| Box::new(error));
        rejection
    }
}

impl From<Denied> for Rejection {
    fn from(denied: Denied) -> Self {
        if denied.token.is_none() && denied.scope == Scope::Operate {
            return Self::forbidden();
        }
        let text = crate::words::capitalize(&format!("{denied}."));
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
