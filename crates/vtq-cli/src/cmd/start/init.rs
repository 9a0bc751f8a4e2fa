//! The worker in a container, where vtq is process 1.
//!
//! Process 1 inherits orphans and must reap them, or zombies fill the process table. The worker cannot do that, because
//! waiting for any child would steal the exit statuses of its own commands. So process 1 runs the worker as a child,
//! and only reaps processes and forwards signals.
//!
//! Node.js cannot reap orphans. If the TypeScript package's launcher is process 1, vtq adopts the orphans instead.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, io};

use anyhow::Context;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getppid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::args::start::StartArgs;
use crate::exit::Exit;
use crate::huge_pages;
use vtq::signals::{catch, given};

/// The signals that stop the worker.
const STOP_SIGNALS: [Signal; 5] =
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR2];

/// Returns whether this process is the init process of its container, or has to act for a launcher that is.
pub(super) fn is_needed(args: &StartArgs) -> bool {
    let is_launcher_init = cfg!(target_os = "linux") && args.exit_with_parent && getppid().as_raw() == 1;
    std::process::id() == 1 || is_launcher_init
}

/// Runs the same command line as a child, and exits with its code. The kernel then kills all other processes of the
/// container. `forwarded` are the signals that the application handles.
pub(super) async fn run(forwarded: &[Signal]) -> anyhow::Result<Exit> {
    #[cfg(target_os = "linux")]
    if std::process::id() != 1 {
        // If a sandbox lacks this call, the worker still runs.
        let _ = nix::sys::prctl::set_child_subreaper(true);
    }
    // Install the signal handlers before the child starts, so that no signal is missed.
    let mut ends = signal(SignalKind::child()).context("cannot catch signals")?;
    let mut signals = Vec::new();
    for name in STOP_SIGNALS.into_iter().filter(|name| !forwarded.contains(name)) {
        signals.push((name, catch(SignalKind::from_raw(name as i32)).context("cannot catch signals")?));
    }
    let worker = huge_pages::pass_on(start).context("cannot start the worker as a child of process 1")?;
    // The worker must inherit these as ignored, so that they do not stop it.
    for &name in forwarded {
        signals
            .push((name, Some(signal(SignalKind::from_raw(name as i32)).context("cannot catch signals")?)));
    }
    let mut relays = JoinSet::new();
    for (name, mut caught) in signals {
        relays.spawn(async move {
            loop {
                given(&mut caught).await;
                // This fails if the worker has just exited, which is fine.
                let _ = kill(worker, name);
            }
        });
    }
    loop {
        ends.recv().await;
        if let Some(exit) = reap(worker) {
            return Ok(exit);
        }
    }
}

/// Starts the worker. Only [`reap`] may wait for it, so only its process id is kept.
fn start() -> io::Result<Pid> {
    let mut args = env::args_os();
    let mut command = Command::new(env::current_exe()?);
    if let Some(name) = args.next() {
        command.arg0(name);
    }
    // In its own process group, the worker gets a Ctrl-C only once, from this process, and not from the terminal too.
    let child = command.args(args).process_group(0).spawn()?;
    i32::try_from(child.id()).map(Pid::from_raw).map_err(io::Error::other)
}

/// Reaps exited processes. Returns the exit code if the worker is among them.
///
/// One SIGCHLD can stand for several exits.
fn reap(worker: Pid) -> Option<Exit> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) if pid == worker => return Some(exit(code)),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == worker => {
                return Some(exit(128 + signal as i32));
            }
            // nix returns EINVAL without a pid for an unknown signal, so check whether the worker is gone.
            Err(Errno::EINVAL) if kill(worker, None).is_err() => return Some(Exit::Failed),
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return None,
            _ => {}
        }
    }
}

fn exit(code: i32) -> Exit {
    u8::try_from(code).map_or(Exit::Failed, Exit::As)
}
