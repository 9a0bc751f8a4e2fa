//! `vtq dev -- COMMAND`.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use vtq_dev::Session;

use super::database;
use crate::development::PORT_VARIABLE;
use crate::exit::Exit;
use crate::output::{clean, print_error};

/// Variables with these prefixes would lead to another server, or make a client reject this one.
const FOREIGN_VARIABLES: [&str; 9] = [
    "PGCHANNELBINDING",
    "PGGSS",
    "PGHOSTADDR",
    "PGREQUIRE",
    "PGSERVICE",
    "PGSSL",
    "PGTARGETSESSIONATTRS",
    "VTQ_LISTEN_URL",
    "VTQ_SHARD_URLS",
];

/// These settings are kept, because they suit a server without encryption, and some drivers need them. `prefer` is not
/// among them: node-postgres treats it as `require`, and it is libpq's default anyway.
const SUITABLE_SETTINGS: [(&str, &str); 4] = [
    ("PGCHANNELBINDING", "disable"),
    ("PGGSSENCMODE", "disable"),
    ("PGSSLMODE", "allow"),
    ("PGSSLMODE", "disable"),
];

/// The exit codes of a shell for a command that it cannot start.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Replaces this process with the command, which therefore gets the terminal and each signal exactly as without vtq.
/// Returns only if the command cannot start.
pub(super) fn exec(
    session: &Session,
    variables: Vec<(&str, String)>,
    program: &OsStr,
    arguments: &[OsString],
) -> anyhow::Result<Exit> {
    let mut command = Command::new(program);
    for (name, value) in env::vars_os() {
        if is_foreign(&name.to_string_lossy(), &value.to_string_lossy()) {
            command.env_remove(name);
        }
    }
    let error = command
        .args(arguments)
        .envs(variables)
        .envs(session.variables_for(database::NAME))
        .env(PORT_VARIABLE, session.port().to_string())
        .env("PATH", search_path(session)?)
        .exec();
    print_error(&clean(&format!("cannot run `{}`: {error}", program.display())));
    Ok(Exit::As(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }))
}

fn is_foreign(name: &str, value: &str) -> bool {
    FOREIGN_VARIABLES.iter().any(|prefix| name.starts_with(prefix))
        && !SUITABLE_SETTINGS.contains(&(name, value))
}

/// Adds the directories of vtq and psql. They come last, because they can contain other programs too.
fn search_path(session: &Session) -> anyhow::Result<OsString> {
    let inherited = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let mut directories = Vec::from_iter(session.newer_clients()?);
    directories.extend(env::split_paths(&inherited));
    directories.extend(env::current_exe()?.parent().map(PathBuf::from));
    directories.push(session.bin_dir().to_owned());
    env::join_paths(directories).context("cannot add the directories of vtq and psql to PATH")
}
