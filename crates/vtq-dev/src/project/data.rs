//! Creates and deletes a project's data directory, and finds the PostgreSQL that can open it.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process;

use nix::unistd::getpgrp;

use super::storage::Storage;
use crate::account::Account;
use crate::locate::Binaries;
use crate::{Error, fetch, initdb};

/// Names the programs that were last used, so that installing a second PostgreSQL changes nothing.
const PROGRAMS_FILE: &str = "programs";

/// The prefix of a cluster's directory while it is created or deleted.
const PARTIAL: &str = "partial-";

/// The user and the programs for an existing data directory.
#[derive(Debug)]
pub(super) struct Data {
    pub(super) account: Account,
    pub(super) binaries: Binaries,
}

impl Data {
    pub(super) fn open_or_create(storage: &Storage, password: &str) -> Result<Self, Error> {
        let last_used = storage.read(PROGRAMS_FILE)?.map(PathBuf::from);
        let data = match storage.cluster().exists() {
            true => Self::open(storage, last_used.as_deref())?,
            false => Self::create(storage, password)?,
        };
        if last_used.as_ref() != Some(&data.binaries.folder) {
            storage.write(PROGRAMS_FILE, &data.binaries.folder.to_string_lossy())?;
        }
        Ok(data)
    }

    fn open(storage: &Storage, last_used: Option<&Path>) -> Result<Self, Error> {
        let account = Account::for_data(&storage.cluster())?;
        let file = storage.data().join("PG_VERSION");
        let version = fs::read_to_string(&file).map_err(Error::on("read", &file))?;
        let version = version.trim();
        let fits = |binaries: &Binaries| binaries.major.to_string() == version;
        let preferred = last_used.and_then(|folder| Binaries::at(folder, &account).ok()).filter(fits);
        let preferred = preferred
            .or_else(|| Binaries::installed(&account).chain(fetch::cached_copies(&account)).find(fits));
        let binaries = programs(&account, preferred.clone())?;
        if !fits(&binaries) {
            let remedy = match preferred {
                Some(found) => format!("unset VTQ_PG_BIN, or set it to {}", found.folder.display()),
                None => format!("install PostgreSQL {version} and set VTQ_PG_BIN to its bin directory"),
            };
            return Err(Error::new(format!(
                "the development database in {} needs PostgreSQL {version}, but {} has PostgreSQL {}. Nothing was \
                 changed. To keep the data, {remedy}. To delete the data and start again, run `vtq dev --reset`",
                storage.path().display(),
                binaries.folder.display(),
                binaries.major
            )));
        }
        Ok(Self { account, binaries })
    }

    fn create(storage: &Storage, password: &str) -> Result<Self, Error> {
        let account = Account::choose()?;
        let binaries = programs(&account, None)?;
        let folder = partial_folder(storage);
        DirBuilder::new()
            .mode(0o700)
            .create(&folder)
            .and_then(|()| account.give(&folder))
            .map_err(Error::on("create", &folder))?;
        let initdb = initdb::Run {
            account: &account,
            initdb: binaries.folder.join("initdb"),
            folder: &folder,
            group: getpgrp().as_raw(),
        };
        // Applications should compare text as in production. initdb fails at once for a locale that the system lacks.
        initdb
            .run(password, "en_US.UTF-8")
            .or_else(|_| initdb.run(password, "C.UTF-8"))
            .or_else(|_| initdb.run(password, "C"))?;
        initdb.sync()?;
        storage.rename(&folder, &storage.cluster()).map_err(Error::on("rename", &folder))?;
        Ok(Self { account, binaries })
    }
}

/// Deletes the cluster. An interruption leaves either all of it or none.
pub(super) fn delete(storage: &Storage) -> Result<(), Error> {
    let folder = partial_folder(storage);
    storage
        .rename(&storage.cluster(), &folder)
        .and_then(|()| fs::remove_dir_all(&folder))
        .map_err(Error::on("delete", &storage.cluster()))
}

fn programs(account: &Account, preferred: Option<Binaries>) -> Result<Binaries, Error> {
    match Binaries::configured(None, account)?.or(preferred) {
        Some(binaries) => Ok(binaries),
        None => fetch::installed_or_private_copy(account),
    }
}

/// Removes what interrupted runs have left, and returns a new path. The `initdb` of a killed run may still be writing.
fn partial_folder(storage: &Storage) -> PathBuf {
    for entry in fs::read_dir(storage.path()).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PARTIAL) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    storage.path().join(format!("{PARTIAL}{}", process::id()))
}
