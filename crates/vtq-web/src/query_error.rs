//! A database error that can be cloned, so that all requests waiting for one query can receive it.

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use vtq::{Error, ErrorKind};

/// A database error and its causes, as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueryError {
    pub(crate) kind: ErrorKind,
    /// See [`is_invalid_input`].
    pub(crate) is_invalid_input: bool,
    text: String,
    /// The database's own text, if it quotes a key. Not every caller may read that.
    pub(crate) text_with_key: Option<String>,
}

impl QueryError {
    /// Returns the error for a query that did not finish in time.
    pub(crate) fn no_answer(limit: Duration) -> Self {
        let text = format!("the database did not respond within {}", crate::words::duration(limit));
        Self { kind: ErrorKind::Timeout, is_invalid_input: false, text, text_with_key: None }
    }

    /// Whether the database is temporarily unavailable.
    pub(crate) fn is_unavailable(&self) -> bool {
        matches!(self.kind, ErrorKind::Unavailable | ErrorKind::Timeout)
    }
}

/// Whether a value in the request has caused an error.
pub(crate) fn is_invalid_input(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::InvalidArgument | ErrorKind::InvalidPayload => true,
        // Class 22 is "data exception", such as a timestamp that is out of range.
        ErrorKind::Database => error.code().is_some_and(|code| code.starts_with("22")),
        _ => false,
    }
}

impl From<Error> for QueryError {
    fn from(error: Error) -> Self {
        let causes = std::iter::successors(Some(&error as &dyn StdError), |&error| error.source());
        let (kind, text) = (error.kind(), vtq::join_causes(causes));
        let is_invalid_input = is_invalid_input(&error);
        if kind == ErrorKind::KeyTaken {
            return Self {
                kind,
                is_invalid_input,
                text: "another message has the same unique key".to_owned(),
                text_with_key: Some(text),
            };
        }
        Self { kind, is_invalid_input, text, text_with_key: None }
    }
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
