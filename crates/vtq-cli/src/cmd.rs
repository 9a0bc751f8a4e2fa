//! The commands, one module each. No command imports another: shared code is in `support/`.

mod archive;
mod attempts;
mod audit;
mod backoff;
mod batch;
mod bench;
mod cancel;
mod completions;
mod demo;
mod dev;
mod dlq;
mod doctor;
mod explain;
mod grant;
mod health;
mod import;
mod keys;
mod lint;
mod maintain;
mod messages;
mod migrate;
mod pause;
mod queue;
mod queues;
mod read;
mod reschedule;
mod resend;
mod result;
mod schedule;
mod search;
mod send;
mod serve;
mod settle;
mod shards;
mod signal;
mod start;
mod status;
mod token;
mod topic;
mod undo;

use opentelemetry_0_33::trace::FutureExt;

use crate::args::archive::ArchiveCommand;
use crate::args::batch::BatchCommand;
use crate::args::dlq::DlqCommand;
use crate::args::import::ImportCommand;
use crate::args::queue::QueueCommand;
use crate::args::schedule::ScheduleCommand;
use crate::args::topic::TopicCommand;
use crate::args::{Command, Global};
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{BrokenPipe, Output, stdout_closed};
use crate::traceparent;

/// Runs a command until it ends or is interrupted. An interrupt also cancels its running statements.
pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<Exit> {
    let interrupt = match command {
        // These commands handle signals themselves.
        Command::Start(_) | Command::Demo(_) | Command::Dev(_) => Interrupt::never(),
        _ => Interrupt::listen(),
    };
    let signals_to_abort = if stops_gracefully(&command) { 2 } else { 1 };
    let is_read_only = is_read_only(&command);
    tokio::select! {
        answer = dispatch(global, command, &interrupt) => answer,
        () = interrupt.requested(signals_to_abort) => Ok(Exit::Interrupted),
        () = stdout_closed(), if is_read_only => Err(BrokenPipe.into()),
    }
}

/// Tells whether a command only prints, and so can stop when standard output is closed.
fn is_read_only(command: &Command) -> bool {
    match command {
        Command::Peek(_)
        | Command::Queues(_)
        | Command::Status(_)
        | Command::Doctor(_)
        | Command::Messages(_)
        | Command::Search(_)
        | Command::Keys(_)
        | Command::Audit(_)
        | Command::Explain(_)
        | Command::Result(_)
        | Command::Lint(_)
        | Command::Backoff(_)
        | Command::Attempts(_)
        | Command::Queue(QueueCommand::List | QueueCommand::Show(_))
        | Command::Schedule(ScheduleCommand::List(_))
        | Command::Batch(BatchCommand::Show(_) | BatchCommand::List(_))
        | Command::Topic(TopicCommand::List(_))
        | Command::Dlq(
            DlqCommand::Causes(_) | DlqCommand::List(_) | DlqCommand::Show(_) | DlqCommand::Status(_),
        ) => true,
        Command::Queue(QueueCommand::Purge(args)) => args.dry_run,
        Command::Cancel(args) => args.many.dry_run,
        Command::Retry(args) => args.many.dry_run,
        Command::Move(args) => args.many.dry_run,
        Command::Dlq(DlqCommand::RetryAll(args)) => args.dry_run,
        Command::Dlq(DlqCommand::Purge(args)) => args.dry_run,
        Command::Archive(ArchiveCommand::Purge(args)) => args.dry_run,
        _ => false,
    }
}

/// Tells whether a command handles the first Ctrl-C itself and reports its progress.
fn stops_gracefully(command: &Command) -> bool {
    match command {
        Command::Send(_) | Command::Bench(_) | Command::Serve(_) => true,
        Command::Batch(BatchCommand::Send(_)) => true,
        Command::Queues(args) => args.watch,
        Command::Undo(args) => args.word.as_ref().is_some_and(|word| word.contains('/')),
        Command::Queue(QueueCommand::Purge(args)) => !args.dry_run,
        Command::Cancel(args) => args.many.is_given() && !args.many.dry_run,
        Command::Retry(args) => args.many.is_given() && !args.many.dry_run,
        Command::Move(args) => args.many.is_given() && !args.many.dry_run,
        Command::Dlq(DlqCommand::RetryAll(args)) => !args.dry_run,
        Command::Dlq(DlqCommand::Purge(args)) => !args.dry_run,
        Command::Archive(ArchiveCommand::Purge(args)) => !args.dry_run,
        Command::Dlq(DlqCommand::Continue(_) | DlqCommand::Export(_) | DlqCommand::Import(_)) => true,
        _ => false,
    }
}

async fn dispatch(global: &Global, command: Command, interrupt: &Interrupt) -> anyhow::Result<Exit> {
    let output = Output::of(global);
    match command {
        Command::Migrate(args) => migrate::run(global, output, &args).await,
        Command::Queue(command) => queue::run(global, output, command, interrupt).await,
        Command::Import(ImportCommand::Pgmq(args)) => import::pgmq(global, output, &args).await,
        Command::Pause(args) => pause::pause(global, output, args).await,
        Command::Resume(args) => pause::resume(global, output, args).await,
        Command::Grant(args) => grant::run(global, output, &args).await,
        Command::Revoke(args) => grant::revoke(global, output, &args).await,
        Command::Schedule(command) => schedule::run(global, output, command).await,
        Command::Topic(command) => {
            topic::run(global, output, command).with_context(traceparent::of_environment()).await
        }
        Command::Shards(command) => shards::run(global, output, command).await,
        Command::Send(args) => {
            let sent = send::run(global, output, args, interrupt);
            sent.with_context(traceparent::of_environment()).await
        }
        Command::Batch(command) => {
            batch::run(global, output, command, interrupt).with_context(traceparent::of_environment()).await
        }
        Command::Read(args) => read::read(global, output, args).await,
        Command::Peek(args) => read::peek(global, output, args).await,
        Command::Ack(args) => settle::ack(global, output, args).await,
        Command::Fail(args) => settle::fail(global, output, args).await,
        Command::Extend(args) => settle::extend(global, output, args).await,
        Command::Defer(args) => settle::defer(global, output, args).await,
        Command::Release(args) => settle::release(global, output, args).await,
        Command::Queues(args) => queues::run(global, output, &args, interrupt).await,
        Command::Status(args) => status::run(global, output, &args).await,
        Command::Doctor(args) => doctor::run(global, output, &args).await,
        Command::Messages(args) => messages::run(global, output, args).await,
        Command::Search(args) => search::run(global, output, &args).await,
        Command::Keys(args) => keys::run(global, output, &args).await,
        Command::Explain(args) => explain::run(global, output, &args).await,
        Command::Result(args) => result::run(global, output, &args).await,
        Command::Lint(args) => lint::run(global, output, &args).await,
        Command::Backoff(args) => backoff::run(global, output, &args).await,
        Command::Attempts(args) => attempts::run(global, output, &args).await,
        Command::Cancel(args) => cancel::cancel(global, output, &args, interrupt).await,
        Command::Retry(args) => cancel::retry(global, output, &args, interrupt).await,
        Command::Move(args) => cancel::move_to(global, output, &args, interrupt).await,
        Command::Reschedule(args) => reschedule::run(global, output, &args).await,
        Command::Resend(args) => resend::run(global, output, &args).await,
        Command::Signal(args) => signal::run(global, output, &args).await,
        Command::Dlq(command) => dlq::run(global, output, command, interrupt).await,
        Command::Archive(ArchiveCommand::Purge(args)) => {
            archive::purge(global, output, &args, interrupt).await
        }
        Command::Undo(args) => undo::run(global, output, &args, interrupt).await,
        Command::Maintain(args) => maintain::run(global, output, &args).await,
        Command::Bench(args) => bench::run(global, output, args, interrupt).await,
        Command::Completions(args) => completions::run(&args),
        Command::Start(args) => start::run(global, args).await,
        Command::Serve(args) => serve::run(global, output, args, interrupt).await,
        Command::Token(command) => token::run(global, output, command).await,
        Command::Audit(args) => audit::run(global, output, args).await,
        Command::Mcp(args) => serve::mcp(global, &args).await,
        Command::Health(args) => health::run(output, &args).await,
        Command::Demo(args) => demo::run(global, args).await,
        Command::Dev(args) => dev::run(output, args).await,
    }
}
