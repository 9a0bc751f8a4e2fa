//! The keys of a message, the options for conflicts, and the outcome of a send.

use crate::message::MessageId;

/// The messages to which a unique key applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UniqueScope {
    /// Those of the same kind, and those without a kind.
    Kind,
    /// All messages of the queue. Use it if jobs of several kinds share a key on purpose.
    Queue,
}

impl UniqueScope {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Kind => "kind",
            Self::Queue => "queue",
        }
    }
}

/// When a unique key is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UniqueUntil {
    /// When its message is acked, dead-lettered, cancelled or purged.
    Done,
    /// When a handler first starts. A message that is waiting for a retry holds the key again, but a new message can take
    /// it. The retry is then superseded and archived.
    Started,
}

impl UniqueUntil {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Started => "started",
        }
    }
}

/// The policy for a send whose unique key is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnConflict {
    /// Do not send the message.
    Skip,
    /// Replace the payload and headers of the existing message, and each of its times that the send specifies. If it is
    /// running, the new message runs after it. If it is waiting for a retry, it is superseded.
    Replace,
    /// Fail with [`ErrorKind::KeyTaken`](crate::ErrorKind::KeyTaken). In a batch, no message is sent.
    Error,
}

impl OnConflict {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Replace => "replace",
            Self::Error => "error",
        }
    }
}

/// The result of sending one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendReport {
    /// The id of the new message, or of the existing message that has the unique key.
    pub id: MessageId,
    /// Whether a new message was created.
    pub outcome: SendOutcome,
}

/// Whether a send created a new message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SendOutcome {
    /// A new message was created.
    Sent,
    /// A new message was created. An older message with the same key was waiting for a retry, and has been archived.
    Superseded,
    /// Nothing was sent, because another message has the key.
    Skipped,
    /// A waiting message with the same key received the new payload.
    Replaced,
}

impl SendOutcome {
    /// Returns whether a new message was created.
    pub fn is_new(self) -> bool {
        matches!(self, Self::Sent | Self::Superseded)
    }

    /// Returns `sent`, `superseded`, `skipped` or `replaced`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::Superseded => "superseded",
            Self::Skipped => "skipped",
            Self::Replaced => "replaced",
        }
    }

    pub(super) fn of(text: &str) -> Option<Self> {
        [Self::Sent, Self::Superseded, Self::Skipped, Self::Replaced]
            .into_iter()
            .find(|outcome| outcome.as_str() == text)
    }
}

/// The keys of one message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) unique: Option<String>,
    pub(crate) group: Option<String>,
    pub(crate) exclusive: Option<String>,
}

impl Keys {
    /// Removes the keys that `given` overrides. A group and an exclusive key override each other, because a message cannot
    /// have both.
    pub(crate) fn except(mut self, given: &Self) -> Self {
        if given.unique.is_some() {
            self.unique = None;
        }
        if given.group.is_some() || given.exclusive.is_some() {
            (self.group, self.exclusive) = (None, None);
        }
        self
    }

    /// Adds the defaults that these keys do not override.
    pub(crate) fn or(self, defaults: Self) -> Self {
        let defaults = defaults.except(&self);
        Self {
            unique: self.unique.or(defaults.unique),
            group: self.group.or(defaults.group),
            exclusive: self.exclusive.or(defaults.exclusive),
        }
    }
}
