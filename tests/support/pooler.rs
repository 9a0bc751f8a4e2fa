//! PgBouncer in front of a test's cluster.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::unistd::{User, geteuid};
use vtq_dev::Cluster;

use crate::wait::wait_until;

/// A running PgBouncer. It stops when it is dropped, or when this process exits.
#[derive(Debug)]
pub struct Pooler {
    shell: Child,
    port: u16,
}

impl Drop for Pooler {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        let _ = self.shell.wait();
    }
}

/// Returns `VTQ_PGBOUNCER` or the installed program. Debian installs it outside a normal user's PATH.
fn find() -> PathBuf {
    if let Some(file) = std::env::var_os("VTQ_PGBOUNCER") {
        return file.into();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    let found = folders.map(|folder| folder.join("pgbouncer")).find(|file| file.is_file());
    found.expect("no `pgbouncer` found, which this test needs: apt-get install pgbouncer")
}

/// Returns whether PgBouncer supports prepared statements, which requires version 1.21.
fn keeps_statements() -> bool {
    let output = Command::new(find()).arg("--version").output().unwrap();
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    let number =
        output.split_whitespace().find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
    let mut parts = number.unwrap_or_default().split('.').map(|part| part.parse::<u32>().unwrap_or_default());
    (parts.next(), parts.next()) >= (Some(1), Some(21))
}

impl Pooler {
    /// Starts PgBouncer for the cluster's database `postgres`, with a `pool_mode` and a pool size.
    ///
    /// # Panics
    /// If PgBouncer is not installed, or does not start.
    pub async fn start(cluster: &Cluster, mode: &str, connections: u32) -> Self {
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
        // The folder is removed with the cluster, and its socket needs no password.
        let (folder, server_port) = (cluster.socket_dir(), cluster.port());
        let file = folder.join("pgbouncer.ini");
        let text = format!(
            "[databases]\n\
             postgres = host={} port={server_port} user=postgres dbname=postgres\n\
             [pgbouncer]\n\
             listen_addr = 127.0.0.1\n\
             listen_port = {port}\n\
             unix_socket_dir =\n\
             auth_type = any\n\
             pool_mode = {mode}\n\
             default_pool_size = {connections}\n\
             {}",
            folder.display(),
            if keeps_statements() { "max_prepared_statements = 50\n" } else { "" }
        );
        fs::write(&file, text).unwrap();
        let log = fs::File::create(folder.join("pgbouncer.log")).unwrap();
        let mut command = Command::new("sh");
        // The shell stops PgBouncer when its input closes, even if this process is killed.
        command
            .args(["-c", r#""$0" "$1" & read -r _; kill -INT $!; wait"#])
            .args([find(), file])
            .current_dir(folder)
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        if geteuid().is_root() {
            // Like PostgreSQL, PgBouncer does not run as root.
            let user =
                ["postgres", "nobody"].into_iter().find_map(|name| User::from_name(name).unwrap()).unwrap();
            command.gid(user.gid.as_raw()).uid(user.uid.as_raw());
        }
        let pooler = Self { shell: command.spawn().unwrap(), port };
        let answers = async || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok();
        wait_until(Duration::from_secs(60), "PgBouncer to listen", answers).await;
        pooler
    }

    /// Returns the port that clients connect to.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL that clients connect to.
    pub fn url(&self) -> String {
        format!("postgresql://postgres@127.0.0.1:{}/postgres", self.port)
    }
}
