//! File locks that child processes can inherit.

use std::fs::{File, TryLockError};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::storage::private_file;
use crate::Error;
use crate::server::POLL;

/// A lock that lasts until it is released, or until every process that has it closes it.
#[derive(Debug)]
pub(super) struct Lock(File);

impl Lock {
    pub(super) fn exclusive(path: &Path) -> Result<Self, Error> {
        Self::take(path, File::lock).map_err(Error::on("lock", path))
    }

    pub(super) fn shared(path: &Path) -> Result<Self, Error> {
        Self::take(path, File::lock_shared).map_err(Error::on("lock", path))
    }

    /// Returns the lock that this process has received as its standard input.
    pub(super) fn inherited() -> Result<Self, Error> {
        let file = io::stdin().as_fd().try_clone_to_owned();
        Ok(Self(file.map_err(|error| Error::caused("cannot open the inherited lock", error))?.into()))
    }

    fn take(path: &Path, lock: fn(&File) -> io::Result<()>) -> io::Result<Self> {
        let file = private_file(path)?;
        lock(&file)?;
        Ok(Self(file))
    }

    pub(super) fn for_child(&self) -> io::Result<File> {
        self.0.try_clone()
    }

    /// Releases the lock for all processes that have it.
    pub(super) fn release(self) -> Result<(), Error> {
        self.0.unlock().map_err(|error| Error::caused("cannot release a lock", error))
    }
}

/// Tells whether no process holds the lock. The test itself holds it for a moment.
pub(super) fn is_free(path: &Path) -> Result<bool, Error> {
    match private_file(path).map_err(Error::on("lock", path))?.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(Error::on("lock", path)(error)),
    }
}

pub(super) fn becomes_free(path: &Path, limit: Duration) -> Result<bool, Error> {
    let started = Instant::now();
    while !is_free(path)? {
        if started.elapsed() > limit {
            return Ok(false);
        }
        sleep(POLL);
    }
    Ok(true)
}
