//! The development database of a project: a cluster that keeps its data, and runs while any process uses it.
//!
//! No process owns the server. Three file locks coordinate its users, and the kernel releases them after any crash:
//!
//! | File | Held by |
//! |---|---|
//! | `change.lock` | The one process that creates, starts, stops or deletes the cluster |
//! | `sessions.lock` | Each [`Session`], in shared mode |
//! | `server.lock` | The server's processes, which inherit it |

mod address;
mod clients;
mod daemon;
mod data;
mod detach;
mod lock;
mod session;
mod storage;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use self::address::Address;
use self::data::Data;
use self::lock::Lock;
pub use self::session::Session;
use self::storage::Storage;
use crate::Error;

/// A directory with one of these entries is the root of a project.
const MARKERS: [&str; 8] = [
    ".git",
    "Cargo.toml",
    "Gemfile",
    "composer.json",
    "go.mod",
    "manage.py",
    "package.json",
    "pyproject.toml",
];

/// The file that names a project's root, so that people can identify the storage of a removed project.
const ROOT_FILE: &str = "project";
/// The file that marks a database as its directory's default, unlike one that was only ever named explicitly.
const DEFAULT_FILE: &str = "default";

/// How long a reset waits for the session of a command that has just exited.
const SESSION_END_LIMIT: Duration = Duration::from_secs(3);

/// A directory that has its own development database, as with `vtq dev`.
#[derive(Debug, Clone)]
pub struct Project {
    root: PathBuf,
    storage: Storage,
    is_default: bool,
}

impl Project {
    /// Returns the project that contains a directory. Its root is the nearest directory with `.git` or a package
    /// manifest, or else the directory itself. The search stops below the home directory.
    ///
    /// # Errors
    /// If the directory does not exist, or the user has no home directory.
    pub fn containing(directory: &Path) -> Result<Self, Error> {
        let directory = canonical(directory)?;
        let root = ancestors(&directory).find(|each| MARKERS.iter().any(|marker| each.join(marker).exists()));
        Self::at(root.unwrap_or(&directory))
    }

    /// Returns the project whose database a directory uses: the nearest one with data in the same repository or
    /// package, or else the one that [contains](Self::containing) the directory. So a new manifest changes nothing.
    ///
    /// # Errors
    /// If the directory does not exist, or the user has no home directory.
    pub fn used_in(directory: &Path) -> Result<Self, Error> {
        let package = Self::containing(directory)?;
        let directory = canonical(directory)?;
        let top = ancestors(&directory).find(|each| each.join(".git").exists()).unwrap_or(&package.root);
        for root in directory.ancestors().take_while(|each| each.starts_with(top)) {
            let project = Self::at(root)?;
            // As in 0.5.0, which wrote no mark, the package's data precedes other data inside the package.
            let is_abandoned = root != package.root
                && package.has_data()
                && !project.storage_dir().join(DEFAULT_FILE).exists();
            if project.has_data() && !is_abandoned {
                return Ok(Self { is_default: true, ..project });
            }
        }
        Ok(Self { is_default: true, ..package })
    }

    /// Returns the storage directory of this user's project that has this usual port.
    pub fn storage_with_port(port: u16) -> Option<PathBuf> {
        let storage = Storage::all().find(|storage| address::saved_port(storage) == Some(port))?;
        Some(storage.path().to_owned())
    }

    /// Returns the project with exactly this root.
    ///
    /// # Errors
    /// If the directory does not exist, or the user has no home directory.
    pub fn at(root: &Path) -> Result<Self, Error> {
        let root = canonical(root)?;
        Ok(Self { storage: Storage::of(&root)?, root, is_default: false })
    }

    /// The project's root directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The directory with the database's files and the server's log. It is outside the project.
    pub fn storage_dir(&self) -> &Path {
        self.storage.path()
    }

    /// Tells whether the database has been created.
    pub fn has_data(&self) -> bool {
        self.storage.cluster().exists()
    }

    /// Opens a session, and first creates or starts the server if necessary.
    ///
    /// The session lasts as long as this process, even after an `exec`. `watcher` is started in the background to end
    /// it. That program must call [`Session::watch`] with [`storage_dir`](Self::storage_dir) and this process's ID.
    ///
    /// # Errors
    /// If no PostgreSQL of the data's major version is found, or the server does not start.
    pub fn open(&self, watcher: &Command) -> Result<Session, Error> {
        self.storage.create()?;
        let _change = Lock::exclusive(&self.storage.change_lock())?;
        if self.storage.read(ROOT_FILE)?.is_none() {
            self.storage.write(ROOT_FILE, &self.root.to_string_lossy())?;
        }
        if self.is_default && self.storage.read(DEFAULT_FILE)?.is_none() {
            self.storage.write(DEFAULT_FILE, "")?;
        }
        let address = Address::load_or_create(&self.storage)?;
        let data = Data::open_or_create(&self.storage, &address.password)?;
        let lock = Lock::shared(&self.storage.sessions_lock())?;
        detach::spawn(Command::new(detach::SHELL), watcher, &lock, None)?;
        let port = daemon::ensure_running(&self.storage, &data, address.port)?;
        Ok(Session { storage: self.storage.clone(), lock, address, port, binaries: data.binaries })
    }

    /// Deletes all data. The address and the password stay.
    ///
    /// # Errors
    /// If a session is open.
    pub fn reset(&self) -> Result<(), Error> {
        if !self.has_data() {
            return Ok(());
        }
        let _change = Lock::exclusive(&self.storage.change_lock())?;
        if !lock::becomes_free(&self.storage.sessions_lock(), SESSION_END_LIMIT)? {
            return Err(Error::new(format!(
                "the development database of {} is in use, so nothing was deleted: first stop `vtq dev` and the \
                 commands that it runs. `pgrep -af 'vtq dev'` shows their process IDs",
                self.root.display()
            )));
        }
        daemon::stop(&self.storage)?;
        data::delete(&self.storage)
    }
}

/// Returns a directory and its parents, and stops below the home directory.
fn ancestors(directory: &Path) -> impl Iterator<Item = &Path> {
    let home = std::env::home_dir().and_then(|home| home.canonicalize().ok());
    directory.ancestors().take_while(move |each| Some(*each) != home.as_deref())
}

fn canonical(directory: &Path) -> Result<PathBuf, Error> {
    let path = directory.canonicalize().map_err(Error::on("find the project directory", directory))?;
    if !path.is_dir() {
        return Err(Error::new(format!("the project {} is not a directory", directory.display())));
    }
    Ok(path)
}
