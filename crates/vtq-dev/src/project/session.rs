//! One process's use of a project's server.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::kill;

use super::address::Address;
use super::lock::{self, Lock};
use super::storage::Storage;
use super::{clients, daemon};
use crate::locate::Binaries;
use crate::{Error, cluster, server};

const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Keeps the server of a [`Project`](crate::Project) running. The server stops when its last session ends.
#[derive(Debug)]
pub struct Session {
    pub(super) storage: Storage,
    pub(super) lock: Lock,
    pub(super) address: Address,
    pub(super) port: u16,
    pub(super) binaries: Binaries,
}

impl Session {
    /// A libpq URL of the database `db`, with the password of the superuser `postgres`.
    pub fn url_for(&self, db: &str) -> String {
        cluster::tcp_url(&self.address.password, self.port, db)
    }

    /// The same connection as libpq's environment variables.
    pub fn variables_for(&self, db: &str) -> Vec<(&'static str, String)> {
        vec![
            ("PGHOST", "127.0.0.1".to_owned()),
            ("PGPORT", self.port.to_string()),
            ("PGUSER", "postgres".to_owned()),
            ("PGPASSWORD", self.address.password.clone()),
            ("PGDATABASE", db.to_owned()),
        ]
    }

    /// The server's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The project's port. The server has another one if this one was taken when it started.
    pub fn usual_port(&self) -> u16 {
        self.address.port
    }

    /// The project's port for a web UI.
    pub fn web_port(&self) -> u16 {
        self.address.port.wrapping_add(1)
    }

    /// The project's secret for a web UI.
    pub fn web_token(&self) -> &str {
        &self.address.web_token
    }

    /// The directory with `psql` and the server's other programs.
    pub fn bin_dir(&self) -> &Path {
        &self.binaries.folder
    }

    /// Returns a directory for the front of `PATH`, if the `pg_dump` there is too old for the server. It has only
    /// `psql` and the programs for dumps.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn newer_clients(&self) -> Result<Option<PathBuf>, Error> {
        clients::are_outdated(&self.binaries)
            .then(|| clients::provide(&self.storage, &self.binaries))
            .transpose()
    }

    /// The server's log file.
    pub fn log_file(&self) -> PathBuf {
        self.storage.log()
    }

    /// Tells whether the server is still running.
    pub fn is_running(&self) -> bool {
        daemon::is_running(&self.storage).unwrap_or(false)
    }

    /// Ends the session before this process exits. If it was the last one, waits until the server has stopped.
    ///
    /// # Errors
    /// If the server does not stop within 30 seconds.
    pub fn close(self) -> Result<(), Error> {
        end(&self.storage, self.lock)
    }

    /// Waits until a process has exited, and ends its session. See [`Project::open`](crate::Project::open).
    ///
    /// # Errors
    /// As for [`close`](Self::close).
    pub fn watch(storage_dir: &Path, pid: u32) -> Result<(), Error> {
        let lock = Lock::inherited()?;
        while kill(server::pid(pid), None) != Err(Errno::ESRCH) {
            sleep(WATCH_INTERVAL);
        }
        end(&Storage::at(storage_dir), lock)
    }
}

fn end(storage: &Storage, session: Lock) -> Result<(), Error> {
    // A reset waits for this release while it holds the next lock.
    session.release()?;
    let _change = Lock::exclusive(&storage.change_lock())?;
    if lock::is_free(&storage.sessions_lock())? {
        daemon::stop(storage)?;
    }
    Ok(())
}
