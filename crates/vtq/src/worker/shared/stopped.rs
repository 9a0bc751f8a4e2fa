//! What a worker has done, in numbers.

/// The final counts of a worker's runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stopped {
    /// Runs that ended as done.
    pub done: u64,
    /// Runs that failed and are due again.
    pub retried: u64,
    /// Deliveries given back: deferred, released, or not started when the worker stopped.
    pub given_back: u64,
    /// Messages that went to the dead letters.
    pub dead: u64,
    /// Leases that were lost.
    pub lost: u64,
    /// Runs that ended after their lease was lost: another worker may have run the same message.
    pub late: u64,
    /// Handlers that were still running when the drain timeout ended, and whose messages were given back.
    pub interrupted: u64,
    /// Deliveries whose outcome could not be recorded, since the database was away until the drain timeout had ended.
    /// Their messages come back by their visibility timeout, those that were handled too.
    pub unrecorded: u64,
}

impl Stopped {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            done: self.done + other.done,
            retried: self.retried + other.retried,
            given_back: self.given_back + other.given_back,
            dead: self.dead + other.dead,
            lost: self.lost + other.lost,
            late: self.late + other.late,
            interrupted: self.interrupted + other.interrupted,
            unrecorded: self.unrecorded + other.unrecorded,
        }
    }
}
