//! The server's settings, as a file beside `postgresql.conf`.

use std::fs;
use std::path::Path;

use crate::Error;
use crate::account::Account;

/// The file that `postgresql.conf` includes. It is rewritten at each start, and alone sets the port and socket folder.
pub(crate) const FILE: &str = "vtq-dev.conf";

/// `fsync` is off because a throwaway cluster need not survive a power cut. `synchronous_commit` stays on, so that
/// tests can detect code that turns it off.
const DEFAULTS: [(&str, &str); 8] = [
    ("listen_addresses", "127.0.0.1"),
    ("fsync", "off"),
    ("full_page_writes", "off"),
    ("shared_buffers", "32MB"),
    ("max_connections", "200"),
    ("timezone", "UTC"),
    ("log_timezone", "UTC"),
    ("cluster_name", "vtq-dev"),
];

/// The defaults that `durable` overrides.
const DURABLE: [(&str, &str); 2] = [("fsync", "on"), ("full_page_writes", "on")];

/// Names and values, later ones winning.
#[derive(Debug, Clone)]
pub(crate) struct Settings(Vec<(String, String)>);

impl Default for Settings {
    fn default() -> Self {
        let mut settings = Self(DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        // Debian's server reads the system's time zone files, which a minimal container lacks. GMT needs no file.
        if !std::path::Path::new("/usr/share/zoneinfo/UTC").exists() {
            settings.set("timezone", "GMT");
            settings.set("log_timezone", "GMT");
        }
        settings
    }
}

impl Settings {
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.0.push((name.to_owned(), value.to_owned()));
    }

    pub(crate) fn make_durable(&mut self) {
        for (name, value) in DURABLE {
            self.set(name, value);
        }
    }

    /// Writes the file into a data directory.
    pub(crate) fn write(
        &self,
        data: &Path,
        owner: &Account,
        socket_dir: &Path,
        port: u16,
    ) -> Result<(), Error> {
        let text = self.render(socket_dir, port)?;
        let file = data.join(FILE);
        fs::write(&file, text).and_then(|()| owner.give(&file)).map_err(Error::on("write", &file))
    }

    /// The text of the file for a server whose socket is in `socket_dir`.
    fn render(&self, socket_dir: &Path, port: u16) -> Result<String, Error> {
        let socket_dir = socket_dir.to_string_lossy();
        let port = port.to_string();
        // These come last so that they cannot be overridden, because the cluster's URLs depend on them.
        let fixed = [
            ("port", port.as_str()),
            ("unix_socket_directories", socket_dir.as_ref()),
            ("unix_socket_permissions", "0700"),
        ];
        let chosen = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        chosen.chain(fixed).map(|(name, value)| line(name, value)).collect()
    }
}

fn line(name: &str, value: &str) -> Result<String, Error> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
    if name.is_empty() || !name.chars().all(is_name) {
        return Err(Error::new(format!("setting {name:?}: a name has letters, digits, `_` and `.` only")));
    }
    if value.contains(['\n', '\r', '\0']) {
        return Err(Error::new(format!("setting `{name}`: {value:?} spans more than one line")));
    }
    // Inside quotes the server reads backslash escapes too.
    Ok(format!("{name} = '{}'\n", value.replace('\\', r"\\").replace('\'', "''")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_settings_come_last_and_so_win() {
        let mut settings = Settings::default();
        settings.make_durable();
        settings.set("work_mem", "8MB");

        let text = settings.render(Path::new("/tmp/it's"), 5433).unwrap();

        assert!(text.starts_with("listen_addresses = '127.0.0.1'\n"), "{text}");
        assert!(text.rfind("fsync = 'on'") > text.rfind("fsync = 'off'"), "{text}");
        assert!(text.contains("work_mem = '8MB'\nport = '5433'\n"), "{text}");
        assert!(text.contains("unix_socket_directories = '/tmp/it''s'\n"), "{text}");
    }

    #[test]
    fn setting_that_would_break_the_file_is_rejected() {
        assert_eq!(
            line("work mem", "1").unwrap_err().to_string(),
            "setting \"work mem\": a name has letters, digits, `_` and `.` only"
        );
        assert_eq!(
            line("work_mem", "1\nfsync = on").unwrap_err().to_string(),
            "setting `work_mem`: \"1\\nfsync = on\" spans more than one line"
        );
    }
}
