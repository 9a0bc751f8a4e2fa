//! A project's ports and secrets, which are chosen once.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, TcpListener};
use std::num::NonZeroU16;
use std::ops::Range;

use super::storage::Storage;
use crate::Error;
use crate::initdb::random_password;

/// Linux and macOS give none of these to outgoing connections.
const PORTS: Range<u16> = 20_000..30_000;

const PORT_FILE: &str = "port";

#[derive(Debug)]
pub(super) struct Address {
    /// The server's usual port. The next one is for the web UI.
    pub(super) port: u16,
    pub(super) password: String,
    pub(super) web_token: String,
}

impl Address {
    pub(super) fn load_or_create(storage: &Storage) -> Result<Self, Error> {
        let port = saved(storage, PORT_FILE, || Ok(unused_port()?.to_string()))?;
        let port: NonZeroU16 = port.parse().map_err(|_| {
            let file = storage.path().join(PORT_FILE);
            Error::new(format!(
                "{} contains {port:?}, but must contain a port from 1 to 65535",
                file.display()
            ))
        })?;
        Ok(Self {
            port: port.get(),
            password: saved(storage, "password", random_password)?,
            web_token: saved(storage, "web-token", random_password)?,
        })
    }
}

fn saved(storage: &Storage, name: &str, create: impl Fn() -> Result<String, Error>) -> Result<String, Error> {
    if let Some(value) = storage.read(name)? {
        return Ok(value);
    }
    let value = create()?;
    storage.write(name, &value)?;
    Ok(value)
}

pub(super) fn saved_port(storage: &Storage) -> Option<u16> {
    storage.read(PORT_FILE).ok()??.parse().ok()
}

/// Returns the first of two free ports that belong to no project, whether it is running or not.
pub(super) fn unused_port() -> Result<u16, Error> {
    let reserved: HashSet<u16> = Storage::all().filter_map(|project| saved_port(&project)).collect();
    let mut ports: Vec<u16> = PORTS.step_by(2).filter(|port| !reserved.contains(port)).collect();
    // A random order separates the projects of different users.
    let random = RandomState::new();
    ports.sort_by_cached_key(|port| random.hash_one(port));
    let port = ports.into_iter().find(|port| is_free(*port) && is_free(port + 1));
    port.ok_or_else(|| {
        Error::new(format!("127.0.0.1 has no free port from {} to {}", PORTS.start, PORTS.end))
    })
}

pub(super) fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}
