//! The socket to a handler process: lines of JSON, read and written in batches.
//!
//! Safe Rust cannot take ownership of an inherited descriptor, so this module makes its calls on the descriptor's number.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, Shutdown, recv, shutdown};
use serde::Serialize;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, yield_now};

use super::unsent::{Payload, Unsent};

/// The size of one read, in bytes.
const READ_SIZE: usize = 64 * 1024;
/// The most slices in one write. Linux and macOS allow 1,024.
const MAX_SLICES: usize = 128;

type Socket = Arc<AsyncFd<Descriptor>>;

/// A socket that stays open for as long as this value exists.
#[derive(Debug)]
pub(super) enum Descriptor {
    /// Nothing in this program closes it.
    Inherited(RawFd),
    Owned(UnixStream),
}

impl AsFd for Descriptor {
    #[allow(unsafe_code, reason = "no safe function takes the number of a descriptor")]
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: The descriptor stays open for as long as `self` exists.
        unsafe { BorrowedFd::borrow_raw(self.as_raw_fd()) }
    }
}

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        match self {
            Self::Inherited(fd) => *fd,
            Self::Owned(stream) => stream.as_raw_fd(),
        }
    }
}

/// The receiving side.
pub(super) struct Reader {
    socket: Socket,
    buffer: Vec<u8>,
    /// How many bytes of `buffer` have been read, and how many have been returned.
    filled: usize,
    returned: usize,
}

/// Writes frames in order. Its buffer is bounded by the concurrency, because each job causes only a few frames.
#[derive(Debug, Clone)]
pub(super) struct Writer(Arc<Pending>);

#[derive(Debug, Default)]
struct Pending {
    /// The unwritten frames, and whether the stream ends after them.
    bytes: Mutex<(Unsent, bool)>,
    changed: Notify,
}

/// Also returns the task that writes. It ends after [`Writer::close`], or when the other side has closed the socket.
pub(super) fn open(fd: Descriptor) -> io::Result<(Reader, Writer, JoinHandle<()>)> {
    // A process that does not read must not block the worker.
    rustix::io::ioctl_fionbio(&fd, true)?;
    #[allow(deprecated, reason = "it is unsound only for a descriptor that is closed while it is registered")]
    let socket = Arc::new(AsyncFd::new(fd)?);
    let writer = Writer(Arc::default());
    let task = tokio::spawn(write_frames(socket.clone(), writer.0.clone()));
    Ok((Reader { socket, buffer: Vec::new(), filled: 0, returned: 0 }, writer, task))
}

impl Reader {
    /// Returns one or more complete lines, or `None` at the end of the stream. Cancel safe.
    pub(super) async fn lines(&mut self) -> io::Result<Option<&[u8]>> {
        self.next(|bytes| bytes.iter().rposition(|byte| *byte == b'\n')).await
    }

    /// Like [`lines`](Self::lines), but returns exactly one.
    pub(super) async fn line(&mut self) -> io::Result<Option<&[u8]>> {
        self.next(|bytes| bytes.iter().position(|byte| *byte == b'\n')).await
    }

    /// Returns the bytes that have arrived together with the last lines.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.returned..self.filled]
    }

    async fn next(&mut self, find_end: fn(&[u8]) -> Option<usize>) -> io::Result<Option<&[u8]>> {
        self.buffer.copy_within(self.returned..self.filled, 0);
        self.filled -= std::mem::take(&mut self.returned);
        let mut searched = 0;
        loop {
            if let Some(end) = find_end(&self.buffer[searched..self.filled]) {
                self.returned = searched + end + 1;
                return Ok(Some(&self.buffer[..self.returned]));
            }
            searched = self.filled;
            self.buffer.resize(self.buffer.len().max(self.filled + READ_SIZE), 0);
            let free = &mut self.buffer[self.filled..];
            let read = self.socket.async_io(Interest::READABLE, |fd| {
                match recv(fd.as_raw_fd(), free, MsgFlags::MSG_DONTWAIT) {
                    // The process has closed the socket with frames unread.
                    Err(Errno::ECONNRESET) => Ok(0),
                    result => Ok(result?),
                }
            });
            match read.await? {
                // A process that was killed may have written half a line.
                0 => return Ok(None),
                count => self.filled += count,
            }
        }
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The buffer may contain results.
        f.debug_struct("Reader").finish_non_exhaustive()
    }
}

impl Writer {
    /// Queues a frame. A failed write is not reported here, because the reader then finds the socket closed.
    pub(super) fn send(&self, frame: &impl Serialize) {
        self.send_with(frame, None);
    }

    /// Queues a frame that is followed by a tab and a payload.
    pub(super) fn send_with(&self, frame: &impl Serialize, payload: Option<Payload>) {
        let (bytes, is_closed) = &mut *self.0.lock();
        if *is_closed {
            return;
        }
        if bytes.is_empty() {
            self.0.changed.notify_one();
        }
        bytes.push(frame, payload);
    }

    /// Ends the stream after the queued frames.
    pub(super) fn close(&self) {
        self.0.lock().1 = true;
        self.0.changed.notify_one();
    }
}

impl Pending {
    fn lock(&self) -> MutexGuard<'_, (Unsent, bool)> {
        self.bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn write_frames(socket: Socket, pending: Arc<Pending>) {
    let mut bytes = Unsent::default();
    loop {
        pending.changed.notified().await;
        // Let the other slots queue their frames, so that one system call sends them all.
        yield_now().await;
        let is_last = {
            let (queued, is_closed) = &mut *pending.lock();
            std::mem::swap(queued, &mut bytes);
            *is_closed
        };
        if write_all(&socket, &mut bytes.slices()).await.is_err() || is_last {
            pending.lock().1 = true;
            let _ = shutdown(socket.as_raw_fd(), Shutdown::Write);
            return;
        }
        bytes.clear();
    }
}

async fn write_all(socket: &Socket, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    while !slices.is_empty() {
        let first = &slices[..slices.len().min(MAX_SLICES)];
        let count = socket.async_io(Interest::WRITABLE, |fd| Ok(rustix::io::writev(fd, first)?)).await?;
        IoSlice::advance_slices(&mut slices, count);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use nix::fcntl::{FcntlArg, OFlag, fcntl};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[tokio::test]
    async fn only_the_workers_end_of_a_socket_becomes_nonblocking() {
        let is_nonblocking = |end| fcntl(end, FcntlArg::F_GETFL).unwrap() & OFlag::O_NONBLOCK.bits() != 0;
        let (ours, theirs) = UnixStream::pair().unwrap();

        let _open = open(Descriptor::Owned(ours.try_clone().unwrap())).unwrap();

        assert_eq!([ours, theirs].map(is_nonblocking), [true, false]);
    }

    #[tokio::test]
    async fn lines_of_any_length_arrive_complete_and_in_order() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let (ours, theirs) = UnixStream::pair().unwrap();
            let ((mut reader, ..), (_, writer, _)) =
                (open(Descriptor::Owned(ours)).unwrap(), open(Descriptor::Owned(theirs)).unwrap());
            let mut expected = Vec::new();
            for number in 0..30 {
                let limit = [10, 3 * READ_SIZE][random.random_range(0..2)];
                let payload = "x".repeat(random.random_range(0..limit));
                writer.send_with(&number, Some(Arc::new(payload.clone())));
                expected.extend(format!("{number}\t{payload}\n").bytes());
            }
            writer.close();

            let mut received = reader.line().await.unwrap().unwrap().to_vec();
            assert_eq!(received.iter().filter(|byte| **byte == b'\n').count(), 1, "seed {seed}");
            while let Some(lines) = reader.lines().await.unwrap() {
                assert!(lines.ends_with(b"\n"), "seed {seed}");
                received.extend(lines);
            }

            assert!(received == expected, "seed {seed}");
        }
    }
}
