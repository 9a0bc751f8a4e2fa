//! A user's home directory, and `vtq dev` in it.

use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;
use vtq_tests::wait_until;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// Every path in it has spaces and characters that a shell would interpret.
pub(crate) struct Machine(TempDir);

impl Machine {
    pub(crate) fn new() -> Self {
        vtq_tests::let_children_be_interrupted();
        let home = tempfile::Builder::new().prefix("vtq Zoë's $home ").tempdir_in("/tmp").unwrap();
        fs::set_permissions(home.path(), Permissions::from_mode(0o755)).unwrap();
        Self(home)
    }

    pub(crate) fn directory(&self, name: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(&path).unwrap();
        path
    }

    /// `vtq dev` in the project `my shop`.
    pub(crate) fn dev(&self, args: &[&str]) -> Command {
        let mut command = self.command(env!("CARGO_BIN_EXE_vtq"));
        command.arg("dev").args(args);
        command
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.directory("my shop")).env("XDG_DATA_HOME", self.0.path().join("my data"));
        command.env_remove("RUST_LOG").stdin(Stdio::null());
        command
    }

    pub(crate) fn psql(&self, sql: &str) -> Command {
        self.dev(&["--", "psql", "-AtXqc", sql])
    }

    #[track_caller]
    pub(crate) fn sql(&self, sql: &str) -> String {
        stdout_of(&mut self.psql(sql))
    }

    /// Starts `vtq dev`, and returns it with what it has printed.
    pub(crate) fn serve(&self) -> (Running, Value) {
        let mut running = Running::start(&mut self.dev(&["--json"]));
        let printed = serde_json::from_str(&running.line()).unwrap();
        (running, printed)
    }

    /// The storage directory of the only project.
    pub(crate) fn storage(&self) -> PathBuf {
        self.storages().next().unwrap()
    }

    fn storages(&self) -> impl Iterator<Item = PathBuf> {
        let entries = fs::read_dir(self.0.path().join("my data/vtq/dev")).into_iter().flatten();
        entries.map(|entry| entry.unwrap().path())
    }

    pub(crate) fn pid_file(&self) -> PathBuf {
        self.storage().join("cluster/data/postmaster.pid")
    }

    fn is_stopped(&self) -> bool {
        self.storages().all(|storage| !storage.join("cluster/data/postmaster.pid").exists())
    }

    pub(crate) async fn until_stopped(&self) {
        wait_until(LIMIT, "the server to stop", async || self.is_stopped()).await;
    }
}

impl Drop for Machine {
    /// A server that loses its files first would run for another minute.
    fn drop(&mut self) {
        let started = std::time::Instant::now();
        while !self.is_stopped() && started.elapsed() < LIMIT {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// A process that is killed if its test fails.
pub(crate) struct Running {
    child: Child,
    input: Box<dyn Write>,
    output: BufReader<Box<dyn Read>>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (input, output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        Self { child, input: Box::new(input), output: BufReader::new(Box::new(output)) }
    }

    pub(crate) fn on_terminal(mut command: Command) -> Self {
        let terminal = openpty(None, None).unwrap();
        // Only a clone is closed on exec.
        let inside = || terminal.slave.try_clone().unwrap();
        let outside = || Box::new(File::from(terminal.master.try_clone().unwrap()));
        let (input, output) = (outside(), outside());
        command.stdin(inside()).stdout(inside()).stderr(inside());
        drop(terminal);
        Self { child: command.spawn().unwrap(), input, output: BufReader::new(output) }
    }

    pub(crate) fn write(&mut self, text: &str) {
        self.input.write_all(text.as_bytes()).unwrap();
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.output.read_line(&mut line).unwrap(), 0, "the output has ended");
        line.trim().to_owned()
    }

    pub(crate) fn line_with(&mut self, text: &str) -> String {
        std::iter::repeat_with(|| self.line()).find(|line| line.contains(text)).unwrap()
    }

    pub(crate) fn exit_code(mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }

    pub(crate) fn stop(self, signal: Signal) -> Option<i32> {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
        self.exit_code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
pub(crate) fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[track_caller]
pub(crate) fn stderr_of(command: &mut Command, exit_code: i32) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{command:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

pub(crate) fn http_status(link: &str) -> u16 {
    let (address, path) = link.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /{path} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
    let status = BufReader::new(stream).lines().next().unwrap().unwrap();
    status.split(' ').nth(1).unwrap().parse().unwrap()
}
