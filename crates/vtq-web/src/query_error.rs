//! A database error that can be cloned, so that all requests waiting for one query can receive it.

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use vtq::{Error, ErrorKind};

/// A database error and its causes, as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueryError {
    pub(crate) kind: ErrorKind,
    text: String,
    /// The database's own text, if it quotes a key. Not every caller may read that.
    pub(crate) text_with_key: Option<String>,
}

impl QueryError {
    /// Returns the error for a query that did not finish in time.
    pub(crate) fn no_answer(limit: Duration) -> Self {
        let text = format!("the database did not respond within {}", crate::words::duration(limit));
        Self { kind: ErrorKind::Timeout, text, text_with_key: None }
    }

    /// Whether the database is temporarily unavailable.
    pub(crate) fn is_unavailable(&self) -> bool {
        matches!(self.kind, ErrorKind::Unavailable | ErrorKind::Timeout)
    }
}

impl From<Error> for QueryError {
    fn from(error: Error) -> Self {
        let causes = std::iter::successors(Some(&error as &dyn StdError), |&error| error.source());
        let (kind, text) = (error.kind(), vtq::join_causes(causes));
        if kind == ErrorKind::KeyTaken {
            return Self {
                kind,
                text: "another message has the same unique key".to_owned(),
                text_with_key: Some(text),
            };
        }
        Self { kind, text, text_with_key: None }
    }
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
