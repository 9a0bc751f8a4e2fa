//! Errors as problem details (RFC 9457).

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{Content, Ref, ResponseBuilder};
use vtq::{Error, ErrorKind};

use crate::access::Denied;
use crate::auth::Challenge;
use crate::query_error::{QueryError, is_invalid_input};

const CONTENT_TYPE: &str = "application/problem+json";

/// An error.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Problem {
    /// Always `about:blank`.
    r#type: &'static str,
    /// The name of the HTTP status.
    title: &'static str,
    /// The HTTP status.
    status: u16,
    /// A stable identifier for programs, such as `queue_not_found`.
    code: &'static str,
    /// An explanation for people.
    detail: String,
    /// In a bulk send, the zero-based position of the message that caused the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<usize>,
    #[serde(skip)]
    challenge: Option<Challenge>,
    #[serde(skip)]
    detail_with_key: Option<Box<str>>,
}

impl Problem {
    pub(super) fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        let title = status.canonical_reason().unwrap_or_default();
        Self {
            r#type: "about:blank",
            title,
            status: status.as_u16(),
            code,
            detail: detail.into(),
            index: None,
            challenge: None,
            detail_with_key: None,
        }
    }

    pub(super) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid_request", detail)
    }

    pub(super) fn unauthorized(challenge: Challenge, detail: impl Into<String>) -> Self {
        Self { challenge: Some(challenge), ..Self::new(StatusCode::UNAUTHORIZED, "unauthorized", detail) }
    }

    pub(crate) fn stopped() -> Self {
        let detail = "the server stopped before the request finished, and it may have taken effect";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "outcome_unknown", detail)
    }

    pub(crate) fn internal() -> Self {
        let detail = "the request failed; the server's log has the cause";
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal_error", detail)
    }

    pub(super) fn at(self, index: usize) -> Self {
        Self { index: Some(index), ..self }
    }

    /// Lets the detail quote a key, because the request itself has named it.
    pub(super) fn with_own_key(mut self) -> Self {
        self.detail = self.detail_with_key.take().map_or(self.detail, Into::into);
        self
    }

    /// Logs an error of the server or its database. The client gets no host names, role names or SQL.
    fn of_server(error: Error) -> Self {
        let unavailable = |code, detail| Self::new(StatusCode::SERVICE_UNAVAILABLE, code, detail);
        let problem = match error.kind() {
            _ if error.is_outcome_unknown() => unavailable(
                "outcome_unknown",
                "the database did not respond, and the request may have taken effect",
            ),
            ErrorKind::PermissionDenied => unavailable(
                "database_permission_denied",
                "the server's database role lacks a privilege or cannot log in; see the server's log and vtq grant",
            ),
            ErrorKind::NotMigrated | ErrorKind::NewerSchema | ErrorKind::TableMissing => unavailable(
                "schema_mismatch",
                "the database's schema does not match this server; run vtq migrate",
            ),
            kind if error.is_retryable() || matches!(kind, ErrorKind::Unavailable | ErrorKind::Timeout) => {
                unavailable("unavailable", "the database is unavailable, busy or read-only; try again")
            }
            _ => Self::internal(),
        };
        tracing::warn!("an API request failed: {}", QueryError::from(error));
        problem
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let (status, code) = match error.kind() {
            _ if is_invalid_input(&error) => (StatusCode::BAD_REQUEST, "invalid_request"),
            ErrorKind::QueueNotFound => (StatusCode::NOT_FOUND, "queue_not_found"),
            ErrorKind::MessageNotFound => (StatusCode::NOT_FOUND, "message_not_found"),
            ErrorKind::ScheduleNotFound => (StatusCode::NOT_FOUND, "schedule_not_found"),
            ErrorKind::BatchNotFound => (StatusCode::NOT_FOUND, "batch_not_found"),
            ErrorKind::KeyTaken => (StatusCode::CONFLICT, "key_taken"),
            ErrorKind::Refused => (StatusCode::CONFLICT, "conflict"),
            _ => return Self::of_server(error),
        };
        let (index, error) = (error.index(), QueryError::from(error));
        let problem = Self::new(status, code, error.to_string());
        Self { index, detail_with_key: error.text_with_key.map(Into::into), ..problem }
    }
}

impl From<Denied> for Problem {
    fn from(denied: Denied) -> Self {
        let challenge = Some(Challenge::InsufficientScope(denied.scope));
        Self { challenge, ..Self::new(StatusCode::FORBIDDEN, "forbidden", denied.to_string()) }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self).unwrap_or_default();
        let mut response = (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response();
        if let Some(challenge) = self.challenge {
            challenge.add_to(response.headers_mut());
        }
        if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// Adds the common errors to an operation, and gives each of its errors the body of a problem.
pub(super) fn describe(operation: &mut Operation) {
    let mut common = vec![
        ("400", "A parameter or the body is invalid."),
        ("401", "The token is missing, invalid or revoked."),
        ("403", "The token lacks the scope, or does not apply to the queue."),
        ("404", "The queue or another object in the path does not exist."),
        ("409", "The current state does not allow the request."),
        ("503", "The database is unavailable or misconfigured."),
    ];
    if operation.request_body.is_some() {
        common.push(("408", "The body did not arrive in time."));
        common.push(("413", "The body is too large or too deeply nested."));
    }
    let responses = &mut operation.responses.responses;
    for (status, text) in common {
        responses.entry(status.into()).or_insert_with(|| ResponseBuilder::new().description(text).into());
    }
    for (_, response) in responses.iter_mut().filter(|(status, _)| !status.starts_with('2')) {
        if let utoipa::openapi::RefOr::T(described) = response {
            let builder = ResponseBuilder::from(described.clone());
            *described =
                builder.content(CONTENT_TYPE, Content::new(Some(Ref::from_schema_name("Problem")))).build();
        }
    }
}
