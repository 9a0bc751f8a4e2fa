//! Starts the conformance program of each language, and collects what it prints.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::time::Duration;
use std::{env, fmt, fs, thread};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::NamedTempFile;
use vtq_tests::wait_until;

const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients");

/// Far longer than any step takes on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    Rust,
    Python,
    TypeScript,
}

impl Language {
    pub(crate) const ALL: [Self; 3] = [Self::Rust, Self::Python, Self::TypeScript];

    /// Returns whether the workers are worker commands with `--preload`.
    pub(crate) fn preloads(self) -> bool {
        self == Self::Python && env::var_os("VTQ_CONFORMANCE_PRELOAD").is_some()
    }

    /// Returns the command of this language's program.
    pub(crate) fn command(self, url: &str) -> Command {
        let mut command = self.interpreter(url);
        command.arg(match self {
            Self::Rust => crate::rust::FLAG,
            Self::Python => "conformance.py",
            Self::TypeScript => "test/conformance.js",
        });
        command
    }

    /// Returns the command that the manual recommends for a worker, with this language's jobs.
    pub(crate) fn worker_command(self, url: &str) -> Command {
        let (mut command, flags) = (self.interpreter(url), ["--concurrency", "4", "--grace", "1s"]);
        match self {
            Self::Rust => command.args([crate::rust::FLAG, "start"]),
            Self::Python => {
                let preload = self.preloads().then_some("--preload");
                command.args(["-m", "vtq", "start", "conformance"]).args(flags).args(preload)
            }
            Self::TypeScript => command.args(["dist/command.js", "start", "test/conformance.js"]).args(flags),
        };
        command
    }

    /// Returns a package's worker command with `--reload`, for an application in `folder`. Also returns the path of the
    /// application's module, and a statement that imports this language's jobs as `app`.
    pub(crate) fn reloading_command(self, url: &str, folder: &Path) -> (Command, PathBuf, String) {
        let mut command = self.interpreter(url);
        command.current_dir(folder);
        if self == Self::Python {
            command.args(["-m", "vtq", "start", "jobs", "--reload"]);
            let import =
                format!("import sys; sys.path.append('{CLIENTS}/python/tests'); from conformance import app");
            return (command, folder.join("jobs.py"), import);
        }
        // The script runs Node.js in the package's build directory.
        let output = self.interpreter(url).args(["--print", "process.cwd()"]).output().unwrap();
        let build = String::from_utf8(output.stdout).unwrap().trim().to_owned();
        let enter = format!("data:text/javascript,process.chdir({folder:?})");
        command.args(["--import", &enter, "dist/command.js", "start", "jobs.mjs", "--reload"]);
        let import = format!("import {{ app }} from '{build}/test/conformance.js'; export {{ app }};");
        (command, folder.join("jobs.mjs"), import)
    }

    /// Returns a command without arguments, and without the developer's database settings.
    pub(crate) fn interpreter(self, url: &str) -> Command {
        static PYTHON: Once = Once::new();
        static TYPESCRIPT: Once = Once::new();
        let command = match self {
            Self::Rust => Command::new(env::current_exe().unwrap()),
            Self::Python => script("python/tests/python", &PYTHON),
            Self::TypeScript => script("typescript/scripts/node", &TYPESCRIPT),
        };
        for_database(command, url)
    }
}

/// Returns the vtq program, without arguments.
pub(crate) fn program(url: &str) -> Command {
    for_database(Command::new(env!("CARGO_BIN_EXE_vtq")), url)
}

/// Replaces the developer's settings with those of the test.
fn for_database(mut command: Command, url: &str) -> Command {
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        let is_setting = ["PG", "VTQ_", "OTEL_"].iter().any(|prefix| text.starts_with(prefix));
        if is_setting && !["VTQ_CLIENTS", "VTQ_PYTHON"].contains(&&*text) {
            command.env_remove(&name);
        }
    }
    command.current_dir(format!("{CLIENTS}/python/tests"));
    command.env("DATABASE_URL", url).env("VTQ_BINARY", env!("CARGO_BIN_EXE_vtq"));
    command
}

/// Returns a package's script that runs its interpreter. The first call installs dependencies, outside any time limit.
fn script(script: &str, installed: &Once) -> Command {
    let command = || Command::new(format!("{CLIENTS}/{script}"));
    installed.call_once(|| {
        let output = command().arg("--version").output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    });
    command()
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A program in a new process group, which is killed on drop. A failed test prints the program's output.
pub(crate) struct Process {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Self {
        let (stdout, stderr) = (NamedTempFile::new().unwrap(), NamedTempFile::new().unwrap());
        command.stdin(Stdio::null()).stdout(stdout.reopen().unwrap()).stderr(stderr.reopen().unwrap());
        let child = command.process_group(0).spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, stdout, stderr }
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().try_into().unwrap())
    }

    pub(crate) fn stdout(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.stdout).unwrap()).into_owned()
    }

    pub(crate) fn stderr(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.stderr).unwrap()).into_owned()
    }

    /// Returns the lines that handlers have printed.
    pub(crate) fn lines(&self) -> Vec<Value> {
        self.stdout().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Returns the lines of one event, such as `started`, for a message.
    pub(crate) fn events(&self, event: &str, id: i64) -> Vec<Value> {
        let id = id.to_string();
        self.lines().into_iter().filter(|line| line["event"] == event && line["msg_id"] == *id).collect()
    }

    /// Returns the attempt numbers in [`events`](Self::events).
    pub(crate) fn attempts(&self, event: &str, id: i64) -> Vec<i64> {
        self.events(event, id).iter().map(|line| line["attempt"].as_i64().unwrap()).collect()
    }

    pub(crate) async fn wait_for(&self, event: &str, id: i64) -> Value {
        let what = format!("the event `{event}` of message {id}");
        wait_until(LIMIT, &what, async || !self.events(event, id).is_empty()).await;
        self.events(event, id).remove(0)
    }

    pub(crate) fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    pub(crate) async fn exit(&mut self) -> ExitStatus {
        wait_until(LIMIT, "the program to exit", async || self.status().is_some()).await;
        self.status().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = killpg(self.pid(), Signal::SIGKILL);
        let _ = self.child.wait();
        if thread::panicking() {
            let stderr = fs::read_to_string(&self.stderr).unwrap_or_default();
            eprintln!("standard output:\n{}\nstandard error:\n{stderr}", self.stdout());
        }
    }
}

/// An orphan may remain a zombie, which counts as exited.
pub(crate) fn is_running(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| stat.rsplit(") ").next().is_some_and(|rest| !rest.starts_with('Z')))
}

pub(crate) async fn wait_for_exit(pid: Pid) {
    wait_until(LIMIT, &format!("process {pid} to exit"), async || !is_running(pid)).await;
}
