//! What the workers of a queue tell each other, so that only one of them answers a notification. Any hint may be lost.

use serde::{Deserialize, Serialize};

/// The channel of the hints. No queue's channel has this name. An empty payload means that a worker has started.
pub(crate) const CHANNEL: &str = "vtq__turn";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Hint {
    /// The sender has the turn.
    Claim {
        /// How many notifications it has seen since the previous hint.
        notified_ct: u32,
        /// When the queue next needs a read.
        due_in_ms: Option<u32>,
    },
    /// The sender has given up the turn.
    Offer {
        /// How many messages were ready, if it has counted them.
        ready_ct: usize,
        /// How many jobs it has.
        load: usize,
    },
}

/// The payload of a notification on [`CHANNEL`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope<'a> {
    pub(crate) queue: &'a str,
    pub(crate) worker_no: i32,
    pub(crate) hint: Hint,
}

/// What the listener has received for a queue. All listeners receive these in the same order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Heard {
    Notification,
    Hint(Hint),
    OwnHint,
}
