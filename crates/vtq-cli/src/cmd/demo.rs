//! `vtq demo`: processes sample messages with a handler that sometimes fails and a worker that sometimes crashes.
//!
//! This process sends the messages and monitors the queue. The workers are child processes of the same executable, so
//! that their crashes are real.

mod database;
mod facts;
mod handler;
mod progress;
mod report;
mod sample;
mod supervisor;
mod watch;

use std::time::Duration;

use vtq::{Outgoing, SendOptions};

use self::database::{Database, QUEUE, Server};
use self::facts::Facts;
use self::progress::Progress;
use self::supervisor::Supervisor;
use crate::args::Global;
use crate::args::demo::DemoArgs;
use crate::args::serve::{PageArgs, Right};
use crate::exit::Exit;
use crate::output::Output;
use crate::support::web_server::WebServer;
use vtq::signals::Signals;

/// Messages per statement.
const BATCH: usize = 500;

/// The handler takes this long for a message on average, or less if there are so many that it would take minutes.
const PACE: Duration = Duration::from_millis(40);
const ALL_HANDLED_IN: Duration = Duration::from_secs(4);

pub(crate) async fn run(global: &Global, args: DemoArgs) -> anyhow::Result<Exit> {
    if let Some(pace) = args.worker_child {
        return handler::work(global, Duration::from_millis(pace)).await;
    }
    // A caught signal would not end the question, so this comes first.
    let server = Server::choose(global, &args)?;
    // Catch signals before anything is created, so that Ctrl-C cleans up.
    let mut signals = Signals::catch()?;
    let progress = Progress::new(global);
    let messages = sample::load(args.file.as_deref())?;
    let Some(mut database) = Database::open(global, server, &progress, &mut signals).await? else {
        progress.clear();
        return Ok(Exit::Interrupted);
    };
    let mut supervisor = Supervisor::new(&database, pace(messages.len()));
    let result = tokio::select! {
        result = run_scenario(&mut database, &mut supervisor, &messages, args.yes, &progress) => Some(result),
        _ = signals.next() => None,
    };
    progress.clear();
    supervisor.stop().await;
    let Some(result) = result else {
        database.abandon().await?;
        progress.info("Interrupted. The demo's data was removed.");
        return Ok(Exit::Interrupted);
    };
    result?;
    let facts = Facts::gather(&database).await?;
    print(&facts, messages.len(), Output::of(global))?;
    let is_kept = args.keep && database.is_throwaway();
    if is_kept {
        let page = serve(&database).await?;
        progress.print_always(&what_next(&database, &facts, Some(&page.link)));
        let ended = tokio::select! {
            _ = signals.next() => Ok(()),
            ended = page.run(std::future::pending()) => ended,
            // Keep a worker running for messages that the user redrives.
            error = supervisor.keep_running() => Err(error),
        };
        supervisor.stop().await;
        drop(database);
        return ended.map(|()| Exit::Done);
    }
    let next = what_next(&database, &facts, None);
    drop(database);
    progress.info(&next);
    Ok(Exit::Done)
}

/// Binds the web UI with all permissions, which is safe because the database contains only the demo's messages.
async fn serve(database: &Database) -> anyhow::Result<WebServer> {
    let page = PageArgs { allow: vec![Right::Read, Right::Act], ..PageArgs::default() };
    WebServer::bind_loopback(&database.vtq, 7979, &page).await
}

async fn run_scenario(
    database: &mut Database,
    supervisor: &mut Supervisor,
    messages: &[Outgoing],
    may_drop: bool,
    progress: &Progress,
) -> anyhow::Result<()> {
    database.prepare(may_drop, progress).await?;
    progress.begin("sending");
    for batch in messages.chunks(BATCH) {
        database.queue.send_batch(batch, &SendOptions::default()).await?;
    }
    progress.done(&format!("{} messages sent", messages.len()));
    watch::until_settled(database, supervisor, progress).await
}

fn pace(messages: usize) -> Duration {
    let messages = u32::try_from(messages).unwrap_or(u32::MAX).max(1);
    PACE.min(ALL_HANDLED_IN * handler::SLOTS / messages)
}

/// Prints the report, and fails if the counts do not add up.
fn print(facts: &Facts, sent: usize, output: Output) -> anyhow::Result<()> {
    if output.is_json() {
        output.json(facts)?;
        return facts.check(sent);
    }
    report::print(facts, output)?;
    facts.check(sent)?;
    report::print_summary(facts, output)
}

fn what_next(database: &Database, facts: &Facts, page: Option<&str>) -> String {
    let dead = facts.dead_letter.as_ref().map_or(1, |letter| letter.msg_id);
    let commands = format!("  vtq dlq list {QUEUE}\n  vtq dlq retry {QUEUE}/{dead}");
    match (database.throwaway_url(), database.psql_line(), page) {
        (Some(url), Some(psql), Some(page)) => format!(
            "\nThe database stays up until Ctrl-C, and is then removed. Open the web UI:\n  {page}\nIn another \
             terminal:\n  {psql}\n  export DATABASE_URL='{url}'\n{commands}"
        ),
        (Some(_), ..) => format!(
            "\nThe database was removed. Run `vtq demo --keep` to try the web UI, psql and:\n{commands}\n\
             For your own project, `vtq dev` starts a database that keeps its data."
        ),
        (None, ..) => format!(
            "\nQueue {QUEUE} was kept in {}. Try next:\n{commands}\n  vtq queue drop {QUEUE} --yes",
            database.vtq.redacted()
        ),
    }
}
