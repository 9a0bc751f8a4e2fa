//! What the worker has learned about starting a process while others exist.

use std::time::Duration;

use super::process::Role;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Overlap {
    /// A failed start may mean that another process has something that this one needs, such as a lock.
    #[default]
    Unknown,
    Works,
    /// A conflict over this address has ended a process.
    Fails(String),
}

/// The roles differ, because an application can omit its servers in extra processes.
#[derive(Debug, Default)]
pub(super) struct Overlaps {
    pub(super) normal: Overlap,
    pub(super) extra: Overlap,
    /// How long after its import the latest conflict has ended a process.
    pub(super) time_to_conflict: Duration,
}

impl Overlaps {
    /// Records that a process has started beside another.
    pub(super) fn record_start(&mut self, new: Role, other: Role) {
        if self.extra == Overlap::Unknown {
            self.extra = Overlap::Works;
        }
        if self.normal == Overlap::Unknown && (new, other) == (Role::Normal, Role::Normal) {
            self.normal = Overlap::Works;
        }
    }

    pub(super) fn record_conflict(&mut self, role: Role, address: String) {
        match role {
            Role::Normal => self.normal = Overlap::Fails(address),
            Role::Extra => self.extra = Overlap::Fails(address),
        }
    }
}
