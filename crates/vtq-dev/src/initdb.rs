//! Makes the data directory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use crate::account::Account;
use crate::{Error, conf};

/// What `initdb` is run with.
#[derive(Debug)]
pub(crate) struct Run<'a> {
    pub(crate) account: &'a Account,
    pub(crate) initdb: PathBuf,
    /// The folder in which the data directory, `data`, is created.
    pub(crate) folder: &'a Path,
    /// The process group to run in, such as the watchdog's.
    pub(crate) group: i32,
}

impl Run<'_> {
    /// Makes a cluster whose superuser `postgres` has this password. `locale` sets how text sorts and changes case.
    pub(crate) fn run(&self, password: &str, locale: &str) -> Result<(), Error> {
        let failed = |error: io::Error| Error::caused("cannot make a data directory", error);
        let password_file = self.folder.join("password");
        write_private(&password_file, &secret(password)).map_err(failed)?;
        self.account.give(&password_file).map_err(failed)?;

        // `password` goes over the loopback interface only, and
        // unlike SCRAM does not cost an unoptimized client many milliseconds a connection.
        let created = self.initdb(&[
            "--username=postgres",
            "--encoding=UTF8",
            "--no-locale",
            &format!("--lc-collate={locale}"),
            &format!("--lc-ctype={locale}"),
            "--no-sync",
            "--no-instructions",
            "--auth-local=trust",
            "--auth-host=password",
            "--pwfile=password",
        ]);

        fs::remove_file(&password_file).map_err(failed)?;
        created?;
        self.include_settings().map_err(failed)
    }

    /// Writes the new cluster to disk, so that it survives a power failure.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        self.initdb(&["--sync-only"])
    }

    fn initdb(&self, arguments: &[&str]) -> Result<(), Error> {
        let output = self
            .account
            .command(&self.initdb, self.folder)
            .args(arguments)
            .arg("--pgdata=data")
            .process_group(self.group)
            .output()
            .map_err(Error::on("run", &self.initdb))?;
        if !output.status.success() {
            let text = [output.stdout, output.stderr].concat();
            let message = format!("initdb failed: {}", output.status);
            return Err(Error::caused(message, String::from_utf8_lossy(&text).trim().to_owned()));
        }
        Ok(())
    }

    fn include_settings(&self) -> io::Result<()> {
        let main = self.folder.join("data/postgresql.conf");
        let mut file = OpenOptions::new().append(true).open(main)?;
        writeln!(file, "include '{}'", conf::FILE)
    }
}

/// The password as PostgreSQL stores it (RFC 5802), hashed once instead of 4096 times. The server repeats the hashing for
/// each connection, and 128 random bits need no hashing to be hard to guess.
fn secret(password: &str) -> String {
    const SALT: &[u8] = b"vtq-dev";
    let hmac = |key: &[u8], text: &[u8]| {
        let keyed = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        keyed.chain_update(text).finalize().into_bytes()
    };
    let salted = hmac(password.as_bytes(), &[SALT, &1_u32.to_be_bytes()].concat());
    let (stored_key, server_key) =
        (Sha256::digest(hmac(&salted, b"Client Key")), hmac(&salted, b"Server Key"));
    let [salt, stored_key, server_key] =
        [SALT, &stored_key, &server_key].map(|bytes| BASE64_STANDARD.encode(bytes));
    format!("SCRAM-SHA-256$1:{salt}${stored_key}:{server_key}")
}

fn write_private(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}

/// 128 of the system's random bits, in hexadecimal.
pub(crate) fn random_password() -> Result<String, Error> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(|error| Error::caused("cannot read /dev/urandom", error))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_differ() {
        let [a, b] = [random_password().unwrap(), random_password().unwrap()];

        assert_eq!((a.len(), b.len()), (32, 32));
        assert_ne!(a, b);
    }
}
