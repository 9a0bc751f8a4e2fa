//! Where a project's database is stored.
//!
//! It is outside the project, where file watchers, Docker builds and version control would all see it.

use std::env;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::Error;
use crate::account::Account;

/// Root's data is here, because the server's unprivileged user usually cannot enter root's home directory.
const SYSTEM_DATA: &str = "/var/lib";

/// The directory of all projects, within the data directory.
const PROJECTS: &str = "vtq/dev";

/// The server's user can pass through a directory with this mode. Everything inside has its own restrictions.
const PASSABLE: u32 = 0o711;

/// The directory of one project.
#[derive(Debug, Clone)]
pub(super) struct Storage(PathBuf);

impl Storage {
    pub(super) fn of(root: &Path) -> Result<Self, Error> {
        let name = root.file_name().unwrap_or_default().to_string_lossy();
        let name: String = name.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        let digest = Sha256::digest(root.as_os_str().as_bytes());
        let digest = hex::encode(&digest[..8]);
        Ok(Self(data_home()?.join(PROJECTS).join(format!("{name}_{digest}"))))
    }

    pub(super) fn at(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub(super) fn create(&self) -> Result<(), Error> {
        create_passable(&self.0).map_err(Error::on("create", &self.0))
    }

    /// Returns the directories of all of this user's projects.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let entries = data_home().ok().and_then(|home| fs::read_dir(home.join(PROJECTS)).ok());
        entries.into_iter().flatten().flatten().map(|entry| Self(entry.path()))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// The only directory that belongs to the server's user. If it exists, it is complete.
    pub(super) fn cluster(&self) -> PathBuf {
        self.0.join("cluster")
    }

    pub(super) fn data(&self) -> PathBuf {
        self.cluster().join("data")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.0.join("postgres.log")
    }

    pub(super) fn change_lock(&self) -> PathBuf {
        self.0.join("change.lock")
    }

    pub(super) fn sessions_lock(&self) -> PathBuf {
        self.0.join("sessions.lock")
    }

    pub(super) fn server_lock(&self) -> PathBuf {
        self.0.join("server.lock")
    }

    /// Returns a saved value.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, Error> {
        let path = self.0.join(name);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text.trim().to_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::on("read", &path)(error)),
        }
    }

    /// Saves a value atomically, in a file that only this user can read.
    pub(super) fn write(&self, name: &str, value: &str) -> Result<(), Error> {
        let path = self.0.join(name);
        let draft = path.with_extension("new");
        let write = || {
            let mut file = private_file(&draft)?;
            writeln!(file, "{value}")?;
            file.sync_all()?;
            self.rename(&draft, &path)
        };
        write().map_err(Error::on("write", &path))
    }

    /// Renames an entry, so that the new name survives a power failure.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        File::open(&self.0)?.sync_all()
    }
}

/// Opens an empty file that only this user can read.
pub(super) fn private_file(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)
}

fn data_home() -> Result<PathBuf, Error> {
    let configured = env::var_os("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    match Account::choose()? {
        Account::Own => configured.or_else(|| Some(env::home_dir()?.join(".local/share"))).ok_or_else(|| {
            Error::new("the development database needs a directory: set HOME or XDG_DATA_HOME")
        }),
        account => {
            let reachable = configured.filter(|path| account.barred_from(path).is_none());
            Ok(reachable.unwrap_or_else(|| SYSTEM_DATA.into()))
        }
    }
}

/// Creates a directory and its missing parents, whatever the umask is.
fn create_passable(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        create_passable(parent)?;
    }
    match fs::create_dir(path) {
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(PASSABLE)),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}
