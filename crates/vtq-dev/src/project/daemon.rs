//! Starts and stops a project's server. The caller holds `change.lock`.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Instant;

use nix::sys::signal::{Signal, kill};

use super::data::Data;
use super::lock::{self, Lock};
use super::storage::{Storage, private_file};
use super::{address, detach};
use crate::Error;
use crate::conf::Settings;
use crate::server::{self, POLL, PidFile, START_LIMIT, STOP_LIMIT, TAIL_LINES};

/// Returns the port of the running server. That is `usual_port`, unless another program had it at the start.
pub(super) fn ensure_running(storage: &Storage, data: &Data, usual_port: u16) -> Result<u16, Error> {
    if let Some(port) = wait_until_ready(storage)? {
        return Ok(port);
    }
    let port = if address::is_free(usual_port) { usual_port } else { address::unused_port()? };
    start(storage, data, port)?;
    wait_until_ready(storage)?.ok_or_else(|| failure(storage, "did not start"))
}

pub(super) fn is_running(storage: &Storage) -> Result<bool, Error> {
    Ok(!lock::is_free(&storage.server_lock())?)
}

/// Does a fast shutdown, and waits for it.
pub(super) fn stop(storage: &Storage) -> Result<(), Error> {
    let started = Instant::now();
    let mut is_signalled = false;
    while is_running(storage)? {
        if started.elapsed() > STOP_LIMIT {
            return Err(failure(storage, &format!("did not stop within {} s", STOP_LIMIT.as_secs())));
        }
        // A server that is just starting has no file yet.
        if !is_signalled
            && let Some(file) = PidFile::read(&storage.data())
            && server::is_server_of(file.pid, &storage.data())
        {
            is_signalled = kill(server::pid(file.pid), Signal::SIGINT).is_ok();
        }
        sleep(POLL);
    }
    Ok(())
}

fn start(storage: &Storage, data: &Data, port: u16) -> Result<(), Error> {
    let lock = Lock::exclusive(&storage.server_lock())?;
    // The lock proves that this file is stale. PostgreSQL would believe it if its process ID has been reused.
    let _ = fs::remove_file(storage.data().join("postmaster.pid"));
    let mut settings = Settings::default();
    settings.make_durable();
    // Without a Unix socket, every connection needs the password, and the directory's path can have any length.
    settings.write(&storage.data(), &data.account, Path::new(""), port)?;
    // Keep the log of the previous run, which may explain a crash.
    let _ = fs::rename(storage.log(), storage.log().with_extension("log.old"));
    let log = private_file(&storage.log()).map_err(Error::on("create", &storage.log()))?;
    let mut postgres = Command::new(data.binaries.folder.join("postgres"));
    postgres.arg("-D").arg(storage.data());
    let shell = data.account.command(Path::new(detach::SHELL), Path::new("/"));
    detach::spawn(shell, &postgres, &lock, Some(log))
}

/// Returns the server's port once it accepts connections, or `None` once all its processes have exited.
fn wait_until_ready(storage: &Storage) -> Result<Option<u16>, Error> {
    let started = Instant::now();
    while is_running(storage)? {
        // The file of a killed server still says "ready", and its backends hold the lock until they exit.
        if let Some(PidFile { state, port: Some(port), .. }) = PidFile::read(&storage.data())
            && state == "ready"
            && TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            return Ok(Some(port));
        }
        if started.elapsed() > START_LIMIT {
            return Err(failure(storage, &format!("was not ready within {} s", START_LIMIT.as_secs())));
        }
        sleep(POLL);
    }
    Ok(None)
}

/// Returns an error whose cause is the end of the server's log.
fn failure(storage: &Storage, what: &str) -> Error {
    let message = format!("the PostgreSQL server in {} {what}", storage.path().display());
    Error::caused(message, server::tail(&storage.log(), TAIL_LINES))
}
