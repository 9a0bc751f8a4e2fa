//! The kinds of handler, and where the manual says that they differ from the table.

use std::fmt;

use vtq_tests::wait_until;

use super::job::Ending;
use super::rust;
use super::table::{Cell, Meanwhile};
use crate::program::{LIMIT, Language, Process, program};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance/outcomes");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Handler {
    Exec,
    Pipe,
    Url,
    Rust,
    PythonFunction,
    PythonCoroutine,
    TypeScript,
}

pub(super) struct Worker {
    pub(super) process: Process,
    _receiver: Option<Process>,
}

impl Handler {
    pub(crate) const ALL: [Self; 7] = [
        Self::Exec,
        Self::Pipe,
        Self::Url,
        Self::Rust,
        Self::PythonFunction,
        Self::PythonCoroutine,
        Self::TypeScript,
    ];

    /// Some handlers cannot miss a cancellation, because vtq signals them, drops their request or cancels their task.
    pub(super) fn can_run(self, cell: &Cell) -> bool {
        let always_sees = self.is_external() || self == Self::PythonCoroutine;
        !always_sees || cell.watches || cell.meanwhile == Meanwhile::Nothing
    }

    pub(super) fn expected(self, cell: &Cell) -> &'static str {
        match (cell.ending, cell.meanwhile) {
            // vtq takes no reply after its signal, and no response to a request that it has dropped.
            (Ending::Deferral, Meanwhile::Shutdown) if self.is_external() => "Released",
            // Another job may have ended the process, so a worker command runs this one again.
            (Ending::Crash, Meanwhile::Timeout) if !self.is_external() && self != Self::Rust => "Failed",
            _ => cell.result,
        }
    }

    fn is_external(self) -> bool {
        matches!(self, Self::Exec | Self::Pipe | Self::Url)
    }

    pub(super) async fn start(self, url: &str, flags: &[&str]) -> Worker {
        let receiver = (self == Self::Url)
            .then(|| Process::start(Language::Python.interpreter(url).arg(format!("{FOLDER}/receiver.py"))));
        let mut command = match self {
            Self::Exec | Self::Pipe | Self::Url => program(url),
            Self::Rust => Language::Rust.interpreter(url),
            Self::PythonFunction | Self::PythonCoroutine => Language::Python.interpreter(url),
            Self::TypeScript => Language::TypeScript.interpreter(url),
        };
        let start = ["start", "--queues", "outcomes"];
        match (self, &receiver) {
            (Self::Exec, _) => {
                command.args(start).args(["--exec", &format!("exec sh '{FOLDER}/handler.sh'")])
            }
            (Self::Pipe, _) => {
                command.args(start).args(["--pipe", &format!("exec sh '{FOLDER}/handler.sh'")])
            }
            (Self::Url, receiver) => {
                command.args(start).args(["--url", &address(receiver.as_ref().unwrap()).await])
            }
            (Self::Rust, _) => command.arg(rust::FLAG),
            (Self::PythonFunction, _) => {
                command.args(["-m", "vtq", "start", "conformance_outcomes:functions"])
            }
            (Self::PythonCoroutine, _) => {
                command.args(["-m", "vtq", "start", "conformance_outcomes:coroutines"])
            }
            (Self::TypeScript, _) => {
                command.args(["dist/command.js", "start", "test/conformance-outcomes.js"])
            }
        };
        Worker { process: Process::start(command.args(flags)), _receiver: receiver }
    }
}

async fn address(receiver: &Process) -> String {
    wait_until(LIMIT, "the receiver's address", async || receiver.stdout().ends_with('\n')).await;
    receiver.stdout().trim().to_owned()
}

/// A test's name starts with its language, so that a filter selects it.
impl fmt::Display for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exec => "exec",
            Self::Pipe => "pipe",
            Self::Url => "url",
            Self::Rust => "rust",
            Self::PythonFunction => "python::function",
            Self::PythonCoroutine => "python::coroutine",
            Self::TypeScript => "typescript",
        })
    }
}
