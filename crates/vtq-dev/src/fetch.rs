//! Downloads a private copy of PostgreSQL with the machine's own package tool, and caches it.

use std::env;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::Error;
use crate::account::Account;
use crate::locate::{Binaries, OLDEST, on_path};

/// Forbids the download (`never`), or selects its source (`apt` or `conda`).
pub(crate) const VARIABLE: &str = "VTQ_PG_FETCH";
/// The cache for root, if the server's unprivileged user cannot enter root's home directory.
const SYSTEM_CACHE: &str = "/var/cache/vtq";
/// A file that is written last. A copy without it was interrupted, and is downloaded again.
const COMPLETE: &str = "complete";

/// A package tool that can install PostgreSQL into a directory without root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Apt,
    Conda,
}

/// Why a download produced no usable copy.
enum Failure {
    /// A signal stopped the package tool, so no other source is tried.
    Interrupted,
    Failed(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Returns the installed PostgreSQL, or else a private copy.
pub(crate) fn installed_or_private_copy(account: &Account) -> Result<Binaries, Error> {
    Binaries::search(account).or_else(|missing| private_copy(account, &missing))
}

/// Returns the copies that earlier runs have downloaded.
pub(crate) fn cached_copies(account: &Account) -> impl Iterator<Item = Binaries> {
    Source::ALL.into_iter().filter_map(|source| source.cached(&cache_dir(account)?, account))
}

/// Returns the cached copy, and downloads it first if necessary. `missing` is the error of the search for an installed one.
fn private_copy(account: &Account, missing: &Error) -> Result<Binaries, Error> {
    let give_up =
        |why: &str| Error::not_installed(format!("{missing}. No private copy was downloaded: {why}"));
    let allowed = allowed_sources(&env::var(VARIABLE).unwrap_or_default())?;
    let cache = cache_dir(account).ok_or_else(|| give_up("neither XDG_CACHE_HOME nor HOME is set"))?;
    // A copy from an earlier run needs no download, so `never` does not exclude it.
    let usable = if allowed.is_empty() { &Source::ALL } else { allowed };
    let cached = || usable.iter().find_map(|source| source.cached(&cache, account));
    if let Some(binaries) = cached() {
        return Ok(binaries);
    }
    if allowed.is_empty() {
        return Err(give_up(&format!("{VARIABLE} forbids it")));
    }
    let tools: Vec<_> = allowed.iter().filter_map(|source| Some((source, source.tool()?))).collect();
    if tools.is_empty() {
        let names: Vec<_> = allowed.iter().flat_map(|source| source.tool_names()).copied().collect();
        return Err(give_up(&format!("none of these package tools is installed: {}", names.join(", "))));
    }

    let lock =
        lock(&cache).map_err(|error| give_up(&format!("cannot write to {}: {error}", cache.display())))?;
    if let Some(binaries) = cached() {
        return Ok(binaries);
    }
    let mut failures = Vec::new();
    for (source, tool) in tools {
        match source.download(&tool, &cache, &lock, account) {
            Ok(binaries) => return Ok(binaries),
            Err(Failure::Interrupted) => {
                return Err(Error::new("the download of PostgreSQL was interrupted"));
            }
            Err(Failure::Failed(why)) => failures.push(format!("{} failed: {why}", tool.display())),
        }
    }
    Err(give_up(&failures.join("; ")))
}

/// Parses the value of [`VARIABLE`].
fn allowed_sources(value: &str) -> Result<&'static [Source], Error> {
    match value.trim().to_ascii_lowercase().as_str() {
        "" => Ok(&Source::ALL),
        "apt" => Ok(&[Source::Apt]),
        "conda" => Ok(&[Source::Conda]),
        "never" | "no" | "off" | "false" | "0" => Ok(&[]),
        _ => Err(Error::new(format!("{VARIABLE} is {value:?}, but must be never, apt, conda or empty"))),
    }
}

fn cache_dir(account: &Account) -> Option<PathBuf> {
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let own = absolute("XDG_CACHE_HOME")
        .or_else(|| Some(absolute("HOME")?.join(".cache")))
        .map(|path| path.join("vtq"));
    match account {
        Account::Own => own,
        Account::Other { .. } => {
            own.filter(|path| account.barred_from(path).is_none()).or_else(|| Some(SYSTEM_CACHE.into()))
        }
    }
}

/// Creates the cache directory, and waits until no other process or thread is downloading into it.
fn lock(cache: &Path) -> io::Result<File> {
    fs::create_dir_all(cache)?;
    // The server may run as another user.
    fs::set_permissions(cache, Permissions::from_mode(0o755))?;
    let file = File::options().read(true).append(true).create(true).open(cache.join("lock"))?;
    file.lock()?;
    Ok(file)
}

/// Prints a dot for each second of a download.
fn with_progress<T>(download: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                let _ = write!(io::stderr(), ".");
            }
            let _ = writeln!(io::stderr());
        });
        let _running = running;
        download()
    })
}

impl Source {
    /// In order of preference: the distribution's packages are the smaller download.
    const ALL: [Self; 2] = [Self::Apt, Self::Conda];

    fn tool_names(self) -> &'static [&'static str] {
        match self {
            Self::Apt => &["apt-get"],
            Self::Conda => &["micromamba", "mamba", "conda"],
        }
    }

    fn tool(self) -> Option<PathBuf> {
        self.tool_names().iter().find_map(|name| on_path(name))
    }

    fn prefix(self, cache: &Path) -> PathBuf {
        cache.join(match self {
            Self::Apt => "postgresql-apt",
            Self::Conda => "postgresql-conda",
        })
    }

    /// Returns this source's copy, if it is complete and still runs. A system upgrade can remove a library that it needs.
    fn cached(self, cache: &Path, account: &Account) -> Option<Binaries> {
        let prefix = self.prefix(cache);
        prefix.join(COMPLETE).is_file().then(|| Binaries::at(&prefix.join("bin"), account).ok())?
    }

    /// Installs directly into the final directory, because a conda environment cannot be moved.
    fn download(
        self,
        tool: &Path,
        cache: &Path,
        lock: &File,
        account: &Account,
    ) -> Result<Binaries, Failure> {
        let prefix = self.prefix(cache);
        // Unlike eprintln!, this is not captured by the test harness.
        let _ = writeln!(
            io::stderr(),
            "\nPostgreSQL is not installed. Downloading {} with {} into {} ({VARIABLE}=never prevents this).",
            match self {
                Self::Apt => "this system's postgresql packages",
                Self::Conda => "conda-forge's postgresql package",
            },
            tool.display(),
            prefix.display()
        );
        if prefix.exists() {
            fs::remove_dir_all(&prefix)?;
        }
        // The tool inherits the lock as its standard input, so the lock lasts until the tool exits, even if this
        // process is killed.
        let output = with_progress(|| self.command(tool, cache, &prefix).stdin(lock.try_clone()?).output())?;
        let installed = if output.status.signal().is_some() {
            Err(Failure::Interrupted)
        } else if output.status.success() {
            Binaries::at(&prefix.join("bin"), account).map_err(|error| Failure::Failed(error.to_string()))
        } else {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
            Err(Failure::Failed(lines[lines.len().saturating_sub(3)..].join(" ")))
        };
        match installed {
            Ok(_) => fs::write(prefix.join(COMPLETE), "")?,
            // The next download also removes it, so an error can be ignored.
            Err(_) => drop(fs::remove_dir_all(&prefix)),
        }
        installed
    }

    /// The files must be readable by the server's user, whatever the caller's umask is.
    fn command(self, tool: &Path, cache: &Path, prefix: &Path) -> Command {
        let mut command = Command::new("sh");
        match self {
            Self::Apt => {
                let script =
                    concat!("umask 022 && mkdir \"$1\" && cd \"$1\" || exit\n", include_str!("fetch/apt.sh"));
                command.args(["-c", script, "sh"]).arg(prefix);
            }
            Self::Conda => {
                command.args(["-c", "umask 022 && exec \"$@\"", "sh"]).arg(tool);
                command.args([
                    "create",
                    "--quiet",
                    "--yes",
                    "--override-channels",
                    "--channel",
                    "conda-forge",
                ]);
                command.arg("--prefix").arg(prefix).arg(format!("postgresql>={OLDEST}"));
                command
                    .env("CONDA_PKGS_DIRS", cache.join("conda/pkgs"))
                    .env("MAMBA_ROOT_PREFIX", cache.join("conda"));
            }
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variable_selects_or_forbids_sources() {
        assert_eq!(allowed_sources("").unwrap(), Source::ALL);
        assert_eq!(allowed_sources(" Conda ").unwrap(), [Source::Conda]);
        assert_eq!(allowed_sources("0").unwrap(), []);
        assert_eq!(
            allowed_sources("yum").unwrap_err().to_string(),
            "VTQ_PG_FETCH is \"yum\", but must be never, apt, conda or empty"
        );
    }
}
