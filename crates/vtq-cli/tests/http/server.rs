//! A running `vtq serve`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use vtq_tests::wait_until;

/// The binary, with no configuration except its database.
pub(crate) fn vtq(url: &str, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vtq"));
    command.env_clear().env("DATABASE_URL", url).args(args).stdin(Stdio::null());
    command
}

pub(crate) fn client() -> reqwest::Client {
    vtq_connect::install_tls_provider();
    reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).build().unwrap()
}

pub(crate) struct Server {
    process: Child,
    /// Such as `http://127.0.0.1:7979`.
    pub(crate) address: String,
    log: Arc<Mutex<String>>,
}

impl Server {
    /// Starts the server on a free port, and waits until it listens.
    pub(crate) fn start(url: &str, flags: &[&str]) -> Self {
        Self::start_at("127.0.0.1:0", url, flags)
    }

    pub(crate) fn start_at(address: &str, url: &str, flags: &[&str]) -> Self {
        let mut process = vtq(url, &["serve", address]).args(flags).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines().map_while(Result::ok);
        let log = Arc::new(Mutex::new(String::new()));
        let mut server = Self { process, address: String::new(), log: log.clone() };
        let append = move |line: String| *log.lock().unwrap() += &format!("{line}\n");
        while server.address.is_empty() {
            let line = lines.next().unwrap_or_else(|| panic!("vtq serve exited: {}", server.log()));
            if let Some((_, link)) = line.split_once(": open http://") {
                // With --host, the link has that name.
                let port = link.split('/').next().unwrap().rsplit(':').next().unwrap();
                server.address = format!("http://{}:{port}", address.split(':').next().unwrap());
            }
            append(line);
        }
        std::thread::spawn(move || lines.for_each(append));
        server
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        kill(Pid::from_raw(self.process.id().try_into().unwrap()), Signal::SIGTERM).unwrap();
    }

    /// Waits until the server has exited, and returns its exit code.
    pub(crate) async fn exit_code(&mut self) -> Option<i32> {
        wait_until(Duration::from_secs(120), "the server to exit", async || {
            self.process.try_wait().unwrap().is_some()
        })
        .await;
        self.process.wait().unwrap().code()
    }

    /// Returns what the server has written to standard error so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
