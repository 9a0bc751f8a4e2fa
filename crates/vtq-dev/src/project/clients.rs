//! Provides the server's own client programs, because an older `pg_dump` refuses to dump it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{self, Command};

use super::storage::Storage;
use crate::locate::{Binaries, major_version, on_path};
use crate::{Error, shell};

const PROGRAMS: [&str; 4] = ["pg_dump", "pg_dumpall", "pg_restore", "psql"];

/// Tells whether the `pg_dump` on `PATH` is older than the server, or does not run.
pub(super) fn are_outdated(server: &Binaries) -> bool {
    on_path("pg_dump").is_some_and(|program| {
        let printed = Command::new(program).arg("--version").output().map(|output| output.stdout);
        major_version(&String::from_utf8_lossy(&printed.unwrap_or_default()))
            .is_none_or(|major| major < server.major)
    })
}

/// Returns a directory with a script for each program. The server's own directory could also hide the user's `python`,
/// and a downloaded program does not run through a symbolic link.
pub(super) fn provide(storage: &Storage, server: &Binaries) -> Result<PathBuf, Error> {
    let directory = storage.path().join("bin");
    let draft = directory.join(format!(".{}", process::id()));
    // A directory such as /usr/local/bin may have links to only some programs of an installation.
    let postgres = server.folder.join("postgres");
    let postgres = postgres.canonicalize().unwrap_or(postgres);
    for name in PROGRAMS {
        let candidates = [server.folder.join(name), postgres.with_file_name(name)];
        let Some(program) = candidates.into_iter().find(|file| file.is_file()) else { continue };
        let script = format!("#!/bin/sh\nexec {} \"$@\"\n", shell::path(&program));
        fs::create_dir_all(&directory)
            .and_then(|()| fs::write(&draft, script))
            .and_then(|()| fs::set_permissions(&draft, Permissions::from_mode(0o700)))
            .and_then(|()| fs::rename(&draft, directory.join(name)))
            .map_err(Error::on("write to", &directory))?;
    }
    Ok(directory)
}
