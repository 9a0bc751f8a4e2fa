//! Recognizes the servers of `vtq dev` in the other commands.

use std::path::{Path, PathBuf};

use vtq::{ConnectOptions, Error, ErrorKind};
use vtq_dev::Project;

use crate::environment::variable;

/// The variable in which `vtq dev` gives a command the port of its server.
pub(crate) const PORT_VARIABLE: &str = "VTQ_DEV_PORT";

/// The SQLSTATE of a wrong password.
const INVALID_PASSWORD: &str = "28P01";

/// Tells whether this process runs under `vtq dev`, but the options lead to another server.
pub(crate) fn is_bypassed_by(options: &ConnectOptions) -> bool {
    variable(PORT_VARIABLE).is_some_and(|port| port.parse().ok() != local_port(options))
}

/// Returns the storage directory of the development database that the options lead to, if they do.
pub(crate) fn storage_of(options: &ConnectOptions) -> Option<PathBuf> {
    Project::storage_with_port(local_port(options)?)
}

/// Returns the next step after a failed connection to a development database.
pub(crate) fn hint(storage: &Path, error: &Error) -> Option<String> {
    if error.code() == Some(INVALID_PASSWORD) {
        return Some(format!(
            "`vtq dev` keeps this server's password in {}",
            storage.join("password").display()
        ));
    }
    (error.kind() == ErrorKind::Unavailable).then(|| {
        format!(
            "this is the development database in {}. Start it with `vtq dev` in its project",
            storage.display()
        )
    })
}

fn local_port(options: &ConnectOptions) -> Option<u16> {
    let url = options.redacted();
    let (_, rest) = url.split_once("@127.0.0.1:").or_else(|| url.split_once("@localhost:"))?;
    rest.split('/').next()?.parse().ok()
}
