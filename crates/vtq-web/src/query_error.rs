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
}

impl QueryError {
    /// Returns the error for a query that did not finish in time.
    pub(crate) fn no_answer(limit: Duration) -> Self {
        let text = format!("the database did not respond within {}", crate::words::duration(limit));
        Self { kind: ErrorKind::Timeout, text }
    }

    /// Whether the database is temporarily unavailable.
    pub(crate) fn is_unavailable(&self) -> bool {
        matches!(self.kind, ErrorKind::Unavailable | ErrorKind::Timeout)
    }
}

impl From<Error> for QueryError {
    fn from(error: Error) -> Self {
        let causes = std::iter::successors(Some(&error as &dyn StdError), |&error| error.source());
        Self { kind: error.kind(), text: vtq::join_causes(causes) }
    }
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
