//! Forwards the lines of a `--pipe` process's standard output that are not part of the protocol.

use std::collections::VecDeque;

use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

use crate::args::start::Output;
use crate::runner::capture::{Capture, Stream};

const BUFFER_BYTES: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct Forwarder {
    pending: VecDeque<u8>,
    writer: DuplexStream,
    capture: Capture,
}

impl Forwarder {
    pub(super) fn new(output: Output) -> Self {
        let (writer, reader) = duplex(BUFFER_BYTES);
        Self { pending: VecDeque::new(), writer, capture: Capture::follow(reader, Stream::Out, output) }
    }

    pub(super) fn push(&mut self, line: &[u8]) {
        self.pending.extend(line);
    }

    /// Passes the lines on. It waits while the worker's own output is blocked.
    ///
    /// Cancel safe.
    pub(super) async fn flush(&mut self) {
        if self.writer.write_all_buf(&mut self.pending).await.is_err() {
            self.pending.clear();
        }
    }

    /// Waits until the last lines are printed.
    pub(super) async fn end(&mut self) {
        self.flush().await;
        let _ = self.writer.shutdown().await;
        self.capture.end().await;
    }
}
