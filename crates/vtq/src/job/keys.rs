//! The keys that a job computes from its value.

use crate::queue::send::Keys;

/// The keys of one job, which [`Job::job_keys`](crate::Job::job_keys) returns.
///
/// A unique key belongs to the job's kind. Group and exclusive keys apply to the whole queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct JobKeys {
    pub(super) keys: Keys,
    /// Whether it comes from a type that does not implement `job_keys`.
    pub(super) is_undeclared: bool,
}

impl JobKeys {
    /// Creates an empty set of keys.
    pub fn new() -> Self {
        Self::default()
    }

    pub(super) fn undeclared() -> Self {
        Self { is_undeclared: true, ..Self::default() }
    }

    /// Prevents duplicates; see [`SendOptions::unique_key`](crate::SendOptions::unique_key).
    pub fn unique(mut self, key: impl Into<String>) -> Self {
        self.keys.unique = Some(key.into());
        self
    }

    /// Runs the jobs with this key in order; see [`SendOptions::group_key`](crate::SendOptions::group_key).
    pub fn group(mut self, key: impl Into<String>) -> Self {
        self.keys.group = Some(key.into());
        self
    }

    /// Limits the concurrency of the jobs with this key; see
    /// [`SendOptions::exclusive_key`](crate::SendOptions::exclusive_key).
    pub fn exclusive(mut self, key: impl Into<String>) -> Self {
        self.keys.exclusive = Some(key.into());
        self
    }
}
