//! Builds and runs the worker of `vtq start`, whatever its handler is.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use vtq::signals::Signals;
use vtq::worker::{Stopped, WorkerBuilder, WorkerEvent};
use vtq::{Vtq, Worker};

use super::http::Http;
use super::otlp::Traces;
use super::{events, login};
use crate::args::Global;
use crate::args::start::StartArgs;
use crate::exit::Exit;
use crate::manifest::Manifest;
use crate::runner::child::Groups;
use crate::runner::handlers::Handlers;
use crate::runner::log::{Level, Line, Log};
use crate::runner::remote::Remote;
use crate::runner::shutdown::Shutdown;

/// How long deregistering may take after a second signal.
const DEREGISTER_TIMEOUT: Duration = Duration::from_millis(500);

/// The engine's grace period is this much longer than the command's, which leaves time to reap it.
const REAP_MARGIN: Duration = Duration::from_secs(1);

/// The parts of a worker that do not depend on its handler.
pub(super) struct Service<'a> {
    global: &'a Global,
    args: &'a StartArgs,
    pub(super) log: Log,
    pub(super) vtq: Vtq,
    pub(super) groups: Groups,
    pub(super) shutdown: Shutdown,
    renews_credentials: bool,
}

impl<'a> Service<'a> {
    pub(super) fn new(
        global: &'a Global,
        args: &'a StartArgs,
        manifest: Option<&Manifest>,
    ) -> anyhow::Result<Self> {
        let mut log = start_log(global, args)?;
        if manifest.is_some_and(|manifest| manifest.worker.has_logger) && args.log.is_none() && !global.json {
            log = log.print_as_last_resort();
        }
        // Do not connect yet: the worker must start while the database is down, and then waits for it.
        let vtq = global.lazy_for_service()?;
        let renews_credentials = manifest.is_some_and(|manifest| manifest.worker.renews_credentials);
        let (groups, shutdown) = (Groups::default(), Shutdown::default());
        Ok(Self { global, args, log, vtq, groups, shutdown, renews_credentials })
    }

    /// Begins the shutdown at the first signal, and returns at the second.
    pub(super) async fn until_second_signal(&self, signals: &mut Signals) -> anyhow::Result<()> {
        let name = signals.next().await;
        let text = format!("{name}: stopping; signal again to exit immediately");
        self.log.emit(Line::new(vtq::events::SIGNAL, text).with("signal", name));
        self.shutdown.begin();
        signals.next().await;
        Ok(())
    }

    /// Runs `prepare`, which returns what the application declares, and then the worker.
    /// If `abort` completes, it returns `None` without waiting for the handlers.
    pub(super) async fn run(
        &self,
        handlers: Handlers,
        remote: Option<&Remote>,
        prepare: impl Future<Output = anyhow::Result<Option<Value>>>,
        abort: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Option<Stopped>> {
        let Self { global, args, log, vtq, groups, shutdown, renews_credentials } = self;
        let traces = Traces::start(log);
        let name = Arc::new(OnceLock::new());
        let declared = Arc::new(OnceLock::new());
        let worker = builder(vtq, args, log, &handlers, &name, remote.cloned())?
            .spans(traces.is_on())
            .declared(declared.clone())
            .build()?;
        remote.iter().for_each(|remote| remote.set_health(worker.health()));
        if let Some(control) = handlers.pipe_control() {
            control.set_health(worker.health());
        }
        if *renews_credentials {
            tokio::spawn(login::give_up_when_rejected(vtq.clone(), worker.health()));
        }
        let page = match args.http {
            Some(address) => Some(Http::open(global, address, worker.health(), log).await?),
            None => None,
        };
        log.emit(events::starting(vtq));
        let life = async {
            tokio::select! {
                biased;
                prepared = prepare => if let Some(values) = prepared? {
                    let _ = declared.set(values);
                },
                () = shutdown.begun() => return Ok(Stopped::default()),
            }
            // The worker has its own connections.
            vtq.close_idle_connections(Duration::ZERO);
            let ended = worker.run(shutdown.begun()).await;
            handlers.close().await;
            traces.end().await;
            anyhow::Ok(ended?)
        };
        // HTTP is served until the worker has drained.
        let drained = CancellationToken::new();
        let life = async {
            let ended = life.await;
            drained.cancel();
            anyhow::Ok(ended)
        };
        let ended = tokio::select! {
            ended = async { tokio::try_join!(life, answer(page, drained.cancelled())) } => Ok(ended?.0),
            aborted = abort => {
                groups.kill_all();
                log.emit(Line::new(vtq::events::LEFT, "exiting immediately; unfinished messages are redelivered when their leases expire"));
                Err(aborted)
            }
        };
        let ended = match ended {
            Ok(ended) => ended,
            // The engine has stopped, so it cannot register the worker again.
            Err(aborted) => {
                if let Some(name) = name.get() {
                    let _ = timeout(DEREGISTER_TIMEOUT, vtq.worker_left(name)).await;
                }
                log.flush();
                return aborted.map(|()| None);
            }
        };
        // No command should be running by now, but none may outlive the worker.
        groups.kill_all();
        let mut stopped = ended.inspect_err(|_| log.flush())?;
        stopped.interrupted += shutdown.interrupted();
        log.emit(events::summary(&stopped));
        log.flush();
        Ok(Some(stopped))
    }
}

/// Returns the exit code for the result of [`Service::run`].
pub(super) fn exit(stopped: Option<&Stopped>) -> Exit {
    match stopped {
        None => Exit::Interrupted,
        Some(stopped) if stopped.interrupted + stopped.unrecorded > 0 => Exit::HandlersInterrupted,
        Some(_) => Exit::Done,
    }
}

fn start_log(global: &Global, args: &StartArgs) -> anyhow::Result<Log> {
    let min_level = match (global.quiet, global.verbose) {
        (true, _) => Level::Warn,
        (false, 0) => Level::Info,
        (false, _) => Level::Debug,
    };
    Log::start(args.log_format(global), min_level).context("cannot start the logging thread")
}

async fn answer(page: Option<Http<'_>>, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
    match page {
        Some(page) => page.run(stop).await,
        None => Ok(()),
    }
}

/// `name` is filled with the worker's name once it has started.
fn builder(
    vtq: &Vtq,
    args: &StartArgs,
    log: &Log,
    handlers: &Handlers,
    name: &Arc<OnceLock<Arc<str>>>,
    remote: Option<Remote>,
) -> anyhow::Result<WorkerBuilder> {
    let (queues, handler) = (handlers.served.clone(), handlers.name.clone());
    let (log, name) = (log.clone(), name.clone());
    let margin = if remote.is_some() { Duration::ZERO } else { REAP_MARGIN };
    let mut builder = Worker::builder(vtq);
    if let Some(remote) = remote.clone() {
        builder = builder.readiness(remote.readiness()).on_swept(move |queue, letter| {
            let remote = remote.clone();
            async move { remote.report_swept(queue, letter).await }
        });
    }
    builder = builder
        .drain_timeout(args.drain_timeout)
        .grace(args.grace.saturating_add(margin))
        .wake_up(args.wake_up(vtq.shards().len())?)
        .circuit_breaker(!args.no_circuit_breaker)
        .on_event_with_cause(move |event, cause| {
            if let WorkerEvent::Started { worker_id } = event {
                let _ = name.set(worker_id.clone());
                if let Some(remote) = &remote {
                    remote.send_ready(worker_id);
                }
            }
            if let Some(line) = events::line(&log, event, cause, &queues, &handler) {
                log.emit(line);
            }
        });
    if let Some(control) = handlers.pipe_control() {
        builder = builder.readiness(control.readiness());
    }
    if let Some(duration) = args.vt {
        builder = builder.visibility_timeout(duration);
    }
    if let Some(interval) = args.poll {
        builder = builder.slowest_poll(interval);
    }
    if let Some(interval) = args.heartbeat {
        builder = builder.heartbeat(interval);
    }
    if args.once {
        builder = builder.once();
    }
    Ok(handlers.capsules.iter().cloned().fold(builder, WorkerBuilder::capsule))
}
