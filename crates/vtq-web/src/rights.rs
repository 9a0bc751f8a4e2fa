//! The rights of a visitor to the web UI.

/// What a visitor may do in addition to viewing statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rights {
    /// Allows viewing payloads, headers and error messages, which may quote a payload.
    pub may_read: bool,
    /// Allows changes: pausing and resuming queues, retrying, cancelling and purging messages, and undoing operations.
    pub may_act: bool,
}
