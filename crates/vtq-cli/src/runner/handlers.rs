//! Builds a handler for each worker pool from `--exec`, `--pipe`, `--url`, `--socket-fd` or `--spawn`.

use vtq::worker::{Availability, Capsule, Handler, Location, Outcome};
use vtq::{Context, Message, events};

use super::child::{Groups, Program};
use super::exec::Exec;
use super::log::{Line, Log};
use super::pipe::{self, Pipe, WorkerControl};
use super::remote::{Pool, Remote};
use super::run_result::RunResult;
use super::shutdown::Shutdown;
use super::url::{self, Post};
use crate::args::start::{CapsuleArg, StartArgs};
use crate::manifest::Manifest;
use crate::traceparent;

/// The worker pools with their handlers, and the `--pipe` children that must be closed at shutdown.
#[derive(Debug)]
pub(crate) struct Handlers {
    /// The kind of handler as the log names it, such as `--exec`.
    pub(crate) name: String,
    /// The queues and their concurrency, in the syntax of `--queues`.
    pub(crate) served: String,
    pub(crate) capsules: Vec<Capsule>,
    pipes: Vec<Pipe>,
}

impl Handlers {
    pub(crate) fn new(
        args: &StartArgs,
        log: &Log,
        groups: &Groups,
        shutdown: &Shutdown,
    ) -> anyhow::Result<Self> {
        let (name, runner) = runner(args, log, groups, shutdown)?;
        Self::with(name, args, log, |_| {
            Ok(match &runner {
                // Each worker pool has separate child processes.
                Runner::Pipe(pipe) => Runner::Pipe(pipe.sibling()),
                // The command may run another program for each queue.
                Runner::Exec(exec) => {
                    Runner::Exec(Exec { availability: Availability::default(), ..exec.clone() })
                }
                other => other.clone(),
            })
        })
    }

    /// Creates the handlers of `--socket-fd` and `--spawn`.
    pub(crate) fn remote(
        args: &StartArgs,
        log: &Log,
        remote: &Remote,
        manifest: &Manifest,
    ) -> anyhow::Result<Self> {
        let name = match args.processes {
            _ if args.spawn.is_none() => "--socket-fd".to_owned(),
            None | Some(1) => "1 handler process".to_owned(),
            Some(count) => format!("{count} handler processes"),
        };
        let mut handlers =
            Self::with(name, args, log, |spec| Pool::new(remote, manifest, spec, args).map(Runner::Remote))?;
        let with_availability = |capsule: Capsule| capsule.availability(remote.availability().clone());
        handlers.capsules = handlers.capsules.into_iter().map(with_availability).collect();
        Ok(handlers)
    }

    fn with(
        name: String,
        args: &StartArgs,
        log: &Log,
        runner_for: impl Fn(&CapsuleArg) -> anyhow::Result<Runner>,
    ) -> anyhow::Result<Self> {
        let specs: Vec<_> = args.queues.iter().flat_map(|queues| &queues.0).collect();
        let served: Vec<String> = specs.iter().map(ToString::to_string).collect();
        let mut handlers = Self { name, served: served.join("; "), capsules: vec![], pipes: vec![] };
        for spec in specs {
            let runner = runner_for(spec)?;
            if let Runner::Pipe(pipe) = &runner {
                handlers.pipes.push(pipe.clone());
            }
            let capsule = Capsule::new(&spec.queues, Logged { runner: runner.clone(), log: log.clone() });
            let capsule = match runner {
                // A pattern must not take the queues of another application.
                Runner::Remote(pool) => capsule
                    .allow_only(pool.queues())
                    .kinds(pool.own_kinds())
                    .location(pool.location())
                    .holds_spares(pool.holds_spares())
                    .can_revoke(pool.can_revoke()),
                // The attempt starts when a process reads the message. Suspects get no extra process.
                Runner::Pipe(pipe) => {
                    capsule.location(Location::Parent).availability(pipe.availability().clone())
                }
                Runner::Exec(exec) => capsule.availability(exec.availability),
                Runner::Post(post) => capsule.availability(post.availability),
            };
            handlers.capsules.push(capsule.concurrency(spec.slots));
        }
        Ok(handlers)
    }

    /// Returns the handle with which `--pipe` pauses or stops the worker. All worker pools share it.
    pub(crate) fn pipe_control(&self) -> Option<&WorkerControl> {
        self.pipes.first().map(Pipe::worker_control)
    }

    /// Closes the idle `--pipe` children.
    pub(crate) async fn close(&self) {
        pipe::close(&self.pipes).await;
    }
}

fn runner(
    args: &StartArgs,
    log: &Log,
    groups: &Groups,
    shutdown: &Shutdown,
) -> anyhow::Result<(String, Runner)> {
    let program = |line: &String| Program::new(line.clone(), groups.clone(), args.grace);
    Ok(match (&args.exec, &args.pipe, &args.url) {
        (Some(line), ..) => {
            let exec = Exec {
                program: program(line),
                defer: args.defer,
                output: args.output,
                availability: Availability::default(),
                shutdown: shutdown.clone(),
            };
            ("--exec".to_owned(), Runner::Exec(exec))
        }
        (_, Some(line), _) => {
            ("--pipe".to_owned(), Runner::Pipe(Pipe::new(program(line), args, log, shutdown)))
        }
        (_, _, Some(address)) => {
            let finals = args.finals.clone().unwrap_or_default();
            let post = Post::new(address, &url::Credentials::from_environment(), finals, shutdown.clone())?;
            let post = if args.once { post } else { post.wait_for_receiver() };
            (format!("--url {}", post.origin()), Runner::Post(post))
        }
        (None, None, None) => anyhow::bail!("one of --exec, --pipe or --url is required"),
    })
}

/// One of the handlers.
#[derive(Debug, Clone)]
enum Runner {
    Exec(Exec),
    Pipe(Pipe),
    Post(Post),
    Remote(Pool),
}

impl Runner {
    /// Returns whether the handler is certain to receive headers of this size.
    fn accepts(&self, headers: &str) -> bool {
        match self {
            Self::Exec(_) => headers.len() <= Exec::MAX_HEADERS_BYTES,
            Self::Pipe(_) | Self::Remote(_) => true,
            Self::Post(_) => url::fits_in_header(headers),
        }
    }
}

/// The handler of a worker pool. It processes a message, and stores the label of a failure for the log.
#[derive(Debug)]
struct Logged {
    runner: Runner,
    log: Log,
}

impl Handler for Logged {
    async fn handle(&self, mut message: Message, context: Context) -> Outcome {
        traceparent::inject_active(&mut message.headers);
        let (queue, lease) = (context.queue().clone(), message.lease);
        let is_too_large =
            message.headers.as_ref().is_some_and(|headers| !self.runner.accepts(headers.get()));
        if is_too_large && traceparent::remove_telemetry(&mut message.headers) {
            let text =
                format!("{queue}/{}: telemetry headers are omitted: the headers are too large", lease.id);
            self.log.emit(Line::new(events::TELEMETRY_OMITTED, text).queue(&queue).with("msg_id", lease.id));
        }
        // The large futures are boxed, because every attempt would otherwise copy the largest one.
        let ended = match &self.runner {
            Runner::Exec(exec) => Box::pin(exec.run(message, &context)).await,
            Runner::Pipe(pipe) => Box::pin(pipe.run(message, &context)).await,
            Runner::Post(post) => Box::pin(post.run(message, &context)).await,
            Runner::Remote(pool) => pool.run(message, &context).await,
        };
        let RunResult { outcome, why, warning } = ended;
        if let Some((event, text)) = warning {
            self.log.emit(Line::new(event, format!("{queue}/{}: {text}", lease.id)));
        }
        if let Some(why) = why {
            self.log.note(queue, lease, why);
        }
        outcome
    }
}
