//! `vtq start --socket-fd` and `--spawn`: the worker of a language package.

use std::ffi::OsString;
use std::os::fd::RawFd;
use std::pin::pin;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;
use vtq::events;
use vtq::signals::Signals;
use vtq::worker::Stopped;

use super::declare::Declarer;
use super::service::{Service, exit};
use crate::args::Global;
use crate::args::start::StartArgs;
use crate::exit::Exit;
use crate::manifest::Manifest;
use crate::report;
use crate::runner::handlers::Handlers;
use crate::runner::log::Line;
use crate::runner::reload;
use crate::runner::remote::Remote;
use crate::runner::remote::children::Starting;
use crate::runner::remote::parent::{self, Parent};

/// How long the worker may take to record the results that it has, after it has lost its parent.
const SETTLE_LIMIT: Duration = Duration::from_secs(1);

/// Runs the worker, and reports an error to the parent instead of printing it.
pub(super) async fn run_in_parent(
    global: &Global,
    args: &StartArgs,
    fd: RawFd,
    signals: Signals,
) -> anyhow::Result<Exit> {
    let mut parent = Parent::open(fd)?;
    match work_for_parent(global, args, &mut parent, signals).await {
        Ok(stopped) => {
            if let Some(stopped) = &stopped {
                parent.finish(Ok(stopped)).await;
            }
            Ok(exit(stopped.as_ref()))
        }
        Err(error) => {
            parent.finish(Err(&report::sentence(global, &error).await)).await;
            Ok(Exit::Failed)
        }
    }
}

async fn work_for_parent(
    global: &Global,
    args: &StartArgs,
    parent: &mut Parent,
    mut signals: Signals,
) -> anyhow::Result<Option<Stopped>> {
    let mut exited = pin!(parent::exited());
    let manifest = tokio::select! {
        manifest = parent.manifest() => manifest?,
        () = &mut exited => return Ok(None),
        _ = signals.next() => return Ok(Some(Stopped::default())),
    };
    let service = Service::new(global, args, Some(&manifest))?;
    let Service { log, shutdown, .. } = &service;
    let remote = parent.attach(&manifest, args.grace, log, shutdown)?;
    // A signal for the process group arrives here, and again as the parent's `stop`. Only the parent counts signals.
    let stop_at_signals = async {
        loop {
            signals.next().await;
            remote.signal_parent();
            shutdown.begin();
        }
    };
    let lost = async {
        tokio::select! {
            received = parent.receive() => received.inspect_err(|_| remote.lose_parent())?,
            () = exited => {}
            () = stop_at_signals => {}
        }
        // Running messages get no outcome. One of them may have crashed the parent, so they must be retried in isolation.
        remote.lose_parent();
        log.emit(Line::new(
            events::PARENT_EXITED,
            "stopping: the parent process has exited or closed the socket",
        ));
        shutdown.begin();
        sleep(SETTLE_LIMIT).await;
        Ok(())
    };
    work(&service, args, &remote, &manifest, lost).await
}

/// Runs the package's worker command, and restarts it when a source file changes.
pub(super) async fn run_with_reload(
    global: &Global,
    args: &StartArgs,
    signals: Signals,
) -> anyhow::Result<Exit> {
    let Service { log, .. } = Service::new(global, args, None)?;
    reload::run(args.spawn.as_deref().unwrap_or_default(), &log, signals, launcher_exited(args)).await
}

/// Completes when the parent has exited, but only with `--exit-with-parent`.
fn launcher_exited(args: &StartArgs) -> impl Future<Output = ()> {
    let exited = parent::exited();
    async { if args.exit_with_parent { exited.await } else { std::future::pending().await } }
}

/// Runs the worker with handler processes that it starts and replaces.
pub(super) async fn run_in_children(
    global: &Global,
    args: &StartArgs,
    command: &[OsString],
    mut signals: Signals,
) -> anyhow::Result<Exit> {
    let mut exited = pin!(launcher_exited(args));
    let catch = |signal: &Signal| Ok((*signal, unix::signal(SignalKind::from_raw(*signal as i32))?));
    let forwarded = args.forward.iter().map(catch).collect::<anyhow::Result<Vec<_>>>()?;
    let (starting, manifest) = tokio::select! {
        starting = Starting::new(command, args) => starting?,
        () = &mut exited => return Ok(Exit::Interrupted),
        _ = signals.next() => return Ok(Exit::Done),
    };
    let service = Service::new(global, args, Some(&manifest))?;
    let mut children = starting.supervise(args.grace, &service.log, &service.shutdown);
    forwarded.into_iter().for_each(|(signal, received)| children.forward(signal, received));
    let mut abort = pin!(async {
        tokio::select! {
            aborted = service.until_second_signal(&mut signals) => aborted,
            () = exited => Ok(()),
        }
    });
    let Some(stopped) = work(&service, args, &children.remote, &manifest, &mut abort).await.transpose()
    else {
        return Ok(Exit::Interrupted);
    };
    tokio::select! {
        () = children.stop() => Ok(exit(Some(&stopped?))),
        _ = abort => Ok(Exit::Interrupted),
    }
}

/// Runs the worker, and lets the application's hooks and logger finish. Returns `None` if `abort` completes first.
async fn work(
    service: &Service<'_>,
    args: &StartArgs,
    remote: &Remote,
    manifest: &Manifest,
    abort: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Option<Stopped>> {
    let Service { vtq, log, shutdown, .. } = service;
    let mut has_aborted = false;
    let mut abort = pin!(abort);
    let handlers = Handlers::remote(args, log, remote, manifest)?;
    let watched = async {
        let aborted = (&mut abort).await;
        has_aborted = true;
        aborted
    };
    let declarer = Declarer::new(manifest, vtq, args.once, log);
    let stopped = tokio::select! {
        stopped = service.run(handlers, Some(remote), declarer.start(), watched) => stopped,
        never = declarer.retry_until(shutdown.begun()) => match never {},
    };
    if has_aborted {
        remote.print_undelivered_log();
        return stopped;
    }
    // A parent logs the `error` frame itself.
    if let (Err(error), Some(_)) = (&stopped, &args.spawn) {
        log.only_forward(&Line::new(
            events::FAILED,
            format!("the worker has stopped: {}", report::chain(error)),
        ));
    }
    tokio::select! {
        () = remote.finish() => stopped,
        aborted = abort => aborted.map(|()| None),
    }
}
