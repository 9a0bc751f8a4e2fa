//! `vtq demo`: the first look at vtq. Real messages, a handler that has its troubles, a worker that dies.
//!
//! The demo itself sends and watches. The messages are handled in worker processes of their own, started from the
//! same program, so that a crash is a crash.

mod database;
mod facts;
mod handler;
mod progress;
mod report;
mod sample;
mod supervisor;
mod watch;

use std::net::SocketAddr;
use std::time::Duration;

use vtq::{Outgoing, SendOptions};

use self::database::{Place, QUEUE};
use self::facts::Facts;
use self::progress::Progress;
use self::supervisor::Crew;
use crate::args::Global;
use crate::args::demo::DemoArgs;
use crate::args::serve::{PageArgs, Right};
use crate::cmd::serve::Served;
use crate::exit::Exit;
use crate::output::Output;
use vtq::signals::Signals;

/// One statement sends this many.
const BATCH: usize = 500;

/// The handler takes this long for a message on average, or less if there are so many that it would take minutes.
const PACE: Duration = Duration::from_millis(40);
const ALL_HANDLED_IN: Duration = Duration::from_secs(4);

pub(crate) async fn run(global: &Global, args: DemoArgs) -> anyhow::Result<Exit> {
    if let Some(pace) = args.worker_child {
        return handler::work(global, Duration::from_millis(pace)).await;
    }
    // From here on Ctrl-C ends nothing by itself: whatever was begun is cleaned up.
    let mut signals = Signals::catch()?;
    let progress = Progress::new(global);
    let messages = sample::load(args.file.as_deref())?;
    let Some(mut place) = Place::open(global, &progress, &mut signals).await? else {
        progress.clear();
        return Ok(Exit::Interrupted);
    };
    let mut crew = Crew::new(&place, pace(messages.len()));
    let played = tokio::select! {
        played = play(&mut place, &mut crew, &messages, args.yes, &progress) => Some(played),
        _ = signals.next() => None,
    };
    progress.clear();
    crew.stop().await;
    let Some(played) = played else {
        place.abandon().await?;
        progress.say("Interrupted; nothing of the demo is left.");
        return Ok(Exit::Interrupted);
    };
    played?;
    let facts = Facts::gather(&place).await?;
    tell(&facts, messages.len(), Output::of(global))?;
    let is_kept = args.keep && place.is_throwaway();
    if is_kept {
        let page = serve(&place).await?;
        progress.insist(&what_next(&place, &facts, Some(&page.link)));
        let ended = tokio::select! {
            _ = signals.next() => Ok(()),
            ended = page.run() => ended,
            // Whatever is sent back runs.
            error = crew.go_on() => Err(error),
        };
        crew.stop().await;
        drop(place);
        return ended.map(|()| Exit::Done);
    }
    let next = what_next(&place, &facts, None);
    drop(place);
    progress.say(&next);
    Ok(Exit::Done)
}

/// The page, with all rights: the messages are the sample's.
async fn serve(place: &Place) -> anyhow::Result<Served> {
    let page = PageArgs { allow: vec![Right::Read, Right::Act], ..PageArgs::default() };
    let usual = SocketAddr::from(([127, 0, 0, 1], 7979));
    match Served::bind(&place.vtq, usual, &page).await {
        Ok(served) => Ok(served),
        // Somebody else has that port.
        Err(_) => Served::bind(&place.vtq, SocketAddr::from(([127, 0, 0, 1], 0)), &page).await,
    }
}

async fn play(
    place: &mut Place,
    crew: &mut Crew,
    messages: &[Outgoing],
    may_drop: bool,
    progress: &Progress,
) -> anyhow::Result<()> {
    place.prepare(may_drop, progress).await?;
    progress.begin("sending");
    for batch in messages.chunks(BATCH) {
        place.queue.send_batch(batch, &SendOptions::default()).await?;
    }
    progress.done(&format!("{} messages sent", messages.len()));
    watch::until_settled(place, crew, progress).await
}

fn pace(messages: usize) -> Duration {
    let messages = u32::try_from(messages).unwrap_or(u32::MAX).max(1);
    PACE.min(ALL_HANDLED_IN * handler::SLOTS / messages)
}

/// Tells the story, and fails if it does not add up.
fn tell(facts: &Facts, sent: usize, output: Output) -> anyhow::Result<()> {
    if output.is_json() {
        output.json(facts)?;
        return facts.check(sent);
    }
    report::tell(facts, output)?;
    facts.check(sent)?;
    report::conclude(facts, output)
}

fn what_next(place: &Place, facts: &Facts, page: Option<&str>) -> String {
    let dead = facts.dead_letter.as_ref().map_or(1, |letter| letter.msg_id);
    let commands = format!("  vtq dlq list {QUEUE}\n  vtq dlq retry {QUEUE}/{dead}");
    match (place.throwaway_url(), place.psql_line(), page) {
        (Some(url), Some(psql), Some(page)) => format!(
            "\nThe database stays up until Ctrl-C; then it is removed. In a browser:\n  {page}\nIn another \
             terminal:\n  {psql}\n  export DATABASE_URL='{url}'\n{commands}"
        ),
        (Some(_), ..) => format!(
            "\nThe database is gone. `vtq demo --keep` leaves it up, for a browser, psql and:\n{commands}"
        ),
        (None, ..) => format!(
            "\nQueue {QUEUE} stays in {}. To try next:\n{commands}\n  vtq queue drop {QUEUE} --yes",
            place.vtq.redacted()
        ),
    }
}
