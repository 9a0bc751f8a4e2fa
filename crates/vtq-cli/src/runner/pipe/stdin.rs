//! The standard input of a `--pipe` process, and whether the process has read from it.

use std::io::{self, PipeReader};
use std::os::fd::AsFd;

use rustix::io::ioctl_fionread;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe::Sender;

#[derive(Debug)]
pub(super) struct Stdin {
    /// `None` once the input is closed.
    writer: Option<Sender>,
    /// Only Linux reports a pipe's content at its write end, so other systems need a copy of the read end. Writes then
    /// succeed even if the process has closed its input.
    reader: Option<PipeReader>,
    /// How many bytes of the current request have been written.
    written: usize,
}

impl Stdin {
    /// Also returns the end for the process.
    pub(super) fn new() -> io::Result<(Self, PipeReader)> {
        let (for_process, writer) = io::pipe()?;
        let writer = Some(Sender::from_owned_fd(writer.into())?);
        let reader = if cfg!(target_os = "linux") { None } else { Some(for_process.try_clone()?) };
        Ok((Self { writer, reader, written: 0 }, for_process))
    }

    pub(super) fn begin_request(&mut self) {
        self.written = 0;
    }

    /// Writes the rest of the request.
    ///
    /// Cancel safe.
    pub(super) async fn write(&mut self, request: &[u8]) -> io::Result<()> {
        let writer = self.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        while self.written < request.len() {
            self.written += writer.write(&request[self.written..]).await?;
        }
        Ok(())
    }

    pub(super) fn has_written(&self, request: &[u8]) -> bool {
        self.written == request.len()
    }

    /// Returns whether the process has certainly read no byte of the request. This also works after its exit.
    pub(super) fn is_unread(&self) -> bool {
        let end = self.reader.as_ref().map(AsFd::as_fd).or(self.writer.as_ref().map(AsFd::as_fd));
        // The pipe may also contain the end of the previous request, such as its newline.
        end.and_then(|end| ioctl_fionread(end).ok()).is_some_and(|length| length >= self.written as u64)
    }

    pub(super) fn close(&mut self) {
        self.writer = None;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[tokio::test]
    async fn either_end_shows_whether_the_first_byte_of_a_request_was_read() {
        for uses_read_end in [false, true] {
            let (mut stdin, mut process) = Stdin::new().unwrap();
            if uses_read_end {
                stdin.reader = Some(process.try_clone().unwrap());
            }
            stdin.write(b"1\n").await.unwrap();
            assert!(stdin.is_unread());
            process.read_exact(&mut [0]).unwrap();
            assert!(!stdin.is_unread());

            stdin.begin_request();
            stdin.write(b"2\n").await.unwrap();
            assert!(stdin.is_unread());
            process.read_exact(&mut [0]).unwrap();
            drop(process);
            assert!(stdin.is_unread());
        }
    }
}
