//! The frames that wait to be written to a socket. A large payload is shared, and not copied.

use std::io::IoSlice;
use std::sync::Arc;

use serde::Serialize;

/// A smaller payload is cheaper to copy than to write as a separate slice.
const SHARED_SIZE: usize = 1024;
/// The buffer keeps up to this capacity, because growing a new one copies its frames several times.
const KEPT_SIZE: usize = 256 * 1024;

/// JSON text without tabs and line breaks, as PostgreSQL prints `jsonb`.
pub(super) type Payload = Arc<dyn AsRef<str> + Send + Sync>;

#[derive(Default)]
pub(super) struct Unsent {
    bytes: Vec<u8>,
    /// Each with the position in `bytes` at which it belongs.
    payloads: Vec<(usize, Payload)>,
}

impl Unsent {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Appends a line. A payload follows its frame after a tab.
    pub(super) fn push(&mut self, frame: &impl Serialize, payload: Option<Payload>) {
        serde_json::to_writer(&mut self.bytes, frame).expect("a frame is always serializable");
        if let Some(payload) = payload {
            self.bytes.push(b'\t');
            if bytes_of(&payload).len() < SHARED_SIZE {
                self.bytes.extend_from_slice(bytes_of(&payload));
            } else {
                self.payloads.push((self.bytes.len(), payload));
            }
        }
        self.bytes.push(b'\n');
    }

    /// Returns the content in order. No slice is empty.
    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(2 * self.payloads.len() + 1);
        let mut start = 0;
        for (position, payload) in &self.payloads {
            slices.extend([&self.bytes[start..*position], bytes_of(payload)].map(IoSlice::new));
            start = *position;
        }
        if !self.is_empty() {
            slices.push(IoSlice::new(&self.bytes[start..]));
        }
        slices
    }

    pub(super) fn clear(&mut self) {
        self.payloads.clear();
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_SIZE);
    }
}

impl std::fmt::Debug for Unsent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unsent").finish_non_exhaustive()
    }
}

fn bytes_of(payload: &Payload) -> &[u8] {
    (**payload).as_ref().as_bytes()
}
