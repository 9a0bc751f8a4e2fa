//! The shell `vtq-guard`, which kills the running commands when the worker is killed by SIGKILL or the OOM killer.
//!
//! The shell reads from a pipe which process groups start and exit. When the worker is killed, the pipe closes,
//! and the shell kills the remaining groups. PR_SET_PDEATHSIG is not enough: it is Linux-only, reaches only the group
//! leader, fires when the spawning thread exits, and needs unsafe code. The shell costs about 20 us per message.
//!
//! It also reports the stop signals that it receives. It has its own process group, and vtq never signals it, so such a
//! signal comes from a supervisor that signals every process.

use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, PipeReader, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::Pid;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::environment::{URL_HEADERS, URL_SECRET};

/// The script exits when the pipe closes. A signal also makes `read` fail, and the trap then runs before the next command.
const SCRIPT: &str = r#"
trap '' PIPE
trap 'was_interrupted=yes; echo signal' HUP INT TERM
groups=' '
while what= was_interrupted=; read -r what number || [ "$was_interrupted" ]; do
    case $what in
        +) groups="$groups$number " ;;
        -) groups="${groups%%" $number "*} ${groups#*" $number "}" ;;
        ping) echo "$number" ;;
    esac
done
for group in $groups; do kill -s KILL -- "-$group"; done
"#;
/// How long to wait for the answer of a shell that may have been stopped or killed.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Tracks the process groups in the guard shell. If the shell cannot start, commands run without it.
#[derive(Debug)]
pub(super) struct Guard {
    shell: Option<(Child, PipeWriter)>,
    groups: HashSet<Pid>,
    ping_ct: u64,
    reports: watch::Sender<Reports>,
}

/// What the shell and its predecessors have printed.
#[derive(Debug, Default)]
struct Reports {
    /// The number of the latest ping that was answered.
    answered: u64,
    signalled_at: Option<Instant>,
}

impl Guard {
    pub(super) fn start() -> Self {
        let reports = watch::Sender::default();
        Self { shell: start(reports.clone()).ok(), groups: HashSet::new(), ping_ct: 0, reports }
    }

    pub(super) fn began(&mut self, group: Pid) {
        self.groups.insert(group);
        self.emit(&format!("+ {group}\n"));
    }

    pub(super) fn ended(&mut self, group: Pid) {
        self.groups.remove(&group);
        self.emit(&format!("- {group}\n"));
    }

    /// Returns when the shell last received a stop signal.
    ///
    /// The shell may not have run since its signal was sent. It handles that signal before it answers a ping.
    pub(super) fn signalled_at(&mut self) -> impl Future<Output = Option<Instant>> + use<> {
        self.ping_ct += 1;
        let (ping, mut reports) = (self.ping_ct, self.reports.subscribe());
        let is_sent = self.emit(&format!("ping {ping}\n"));
        async move {
            if is_sent {
                let _ = timeout(PING_TIMEOUT, reports.wait_for(|reports| reports.answered >= ping)).await;
            }
            reports.borrow().signalled_at
        }
    }

    /// Returns whether the line was written.
    fn emit(&mut self, line: &str) -> bool {
        let Some((shell, pipe)) = &mut self.shell else { return false };
        if pipe.write_all(line.as_bytes()).is_ok() {
            return true;
        }
        // The shell was stopped or killed. Replace it, because with missed updates it would kill the wrong groups.
        let _ = shell.kill();
        let _ = shell.wait();
        self.shell =
            start(self.reports.clone()).ok().filter(|(_, pipe)| emit_all(pipe, &self.groups).is_ok());
        false
    }
}

/// Sends the running groups to a new shell.
fn emit_all(mut pipe: &PipeWriter, groups: &HashSet<Pid>) -> io::Result<()> {
    let lines: String = groups.iter().map(|group| format!("+ {group}\n")).collect();
    pipe.write_all(lines.as_bytes())
}

fn start(reports: watch::Sender<Reports>) -> io::Result<(Child, PipeWriter)> {
    let (stdin, pipe) = io::pipe()?;
    // Writes must not block if the shell stops reading.
    fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    let (output, stdout) = io::pipe()?;
    // A task would need a runtime, but any drop of a command may replace the shell.
    thread::Builder::new().name("vtq-guard-reports".into()).spawn(move || read_reports(output, &reports))?;
    let mut shell = Command::new("sh");
    shell.args(["-c", SCRIPT, "vtq-guard"]).process_group(0);
    shell.env_remove(URL_SECRET).env_remove(URL_HEADERS);
    shell.stdin(stdin).stdout(stdout).stderr(Stdio::null());
    Ok((shell.spawn()?, pipe))
}

/// Reads a shell's output until it exits.
fn read_reports(output: PipeReader, reports: &watch::Sender<Reports>) {
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        if line == "signal" {
            reports.send_modify(|reports| reports.signalled_at = Some(Instant::now()));
        } else if let Ok(ping) = line.parse() {
            reports.send_modify(|reports| reports.answered = reports.answered.max(ping));
        }
    }
}
