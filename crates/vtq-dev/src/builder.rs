//! The options of a new cluster.

use std::path::PathBuf;

use crate::account::Account;
use crate::conf::Settings;
use crate::locate::Binaries;
use crate::{Cluster, Error, fetch};

/// Options of a new cluster; [`start`](Builder::start) makes it.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Builder {
    settings: Settings,
    bin_dir: Option<PathBuf>,
    base_dir: Option<PathBuf>,
    may_fetch: bool,
}

impl Cluster {
    /// Returns a builder with the default options.
    pub fn builder() -> Builder {
        Builder::default()
    }
}

impl Builder {
    /// Sets a parameter of `postgresql.conf`.
    ///
    /// The last value of a name wins, also over the defaults: `fsync` and `full_page_writes` off, `shared_buffers`
    /// 32MB, `max_connections` 200, `timezone` UTC, `listen_addresses` 127.0.0.1. The port and the socket's folder
    /// are the cluster's own.
    pub fn setting(mut self, name: &str, value: &str) -> Self {
        self.settings.set(name, value);
        self
    }

    /// Turns `fsync` and `full_page_writes` on, for a cluster that must survive a crash of the machine.
    pub fn durable(mut self) -> Self {
        self.settings.make_durable();
        self
    }

    /// Takes `initdb` and `postgres` from this folder, and looks nowhere else.
    pub fn bin_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.bin_dir = Some(folder.into());
        self
    }

    /// Downloads a private copy of PostgreSQL if none is installed. Default: fail instead.
    ///
    /// The download uses `apt-get` on Debian and Ubuntu, or else micromamba, mamba or conda with conda-forge. It needs no
    /// root, and is announced on standard error. The copy is cached in `$XDG_CACHE_HOME/vtq` or `~/.cache/vtq`. For root
    /// it is cached in `/var/cache/vtq` if the server's unprivileged user cannot enter that directory.
    ///
    /// `VTQ_PG_FETCH=never` forbids the download, and `apt` or `conda` selects its source.
    pub fn fetch_if_missing(mut self) -> Self {
        self.may_fetch = true;
        self
    }

    /// Puts the cluster's folder under this one. Default: `TMPDIR`, or `/tmp` or `/var/tmp` where the server's
    /// user cannot enter that or its path is too long for a socket.
    pub fn base_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.base_dir = Some(folder.into());
        self
    }

    /// Makes the cluster and waits until it accepts connections; one to four seconds.
    ///
    /// Before that, it removes what dead runs have left in the same place.
    ///
    /// # Errors
    /// [`Error::is_not_installed`] if there is no PostgreSQL 14 or newer; otherwise a setting that is refused, no
    /// usable folder, or a server that does not start, with the last lines of its log as the cause.
    pub fn start(self) -> Result<Cluster, Error> {
        let account = Account::choose()?;
        let binaries = match Binaries::configured(self.bin_dir.as_deref(), &account)? {
            Some(binaries) => binaries,
            None if self.may_fetch => fetch::installed_or_private_copy(&account)?,
            None => Binaries::search(&account)?,
        };
        Cluster::create(account, binaries, self.base_dir.as_deref(), self.settings)
    }
}
