//! Every worker polls for due schedules and runs them. It covers its own queues, or all queues if its role has that
//! privilege. The database lets only one worker send each scheduled run.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::time::Instant;

use crate::client::CachingClient;
use crate::error::{Error, ErrorKind, chain};
use crate::schedule::{Due, due_for};
use crate::worker::connection::{Part, RetryDelay, Session, wait_to_connect};
use crate::worker::event::WorkerEvent;
use crate::worker::lending::{Lender, Loan};
use crate::worker::shared::idle::SHORTEST_IDLE_TIMER;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// The most schedules that one poll returns, unless some of them do not advance.
const QTY: i32 = 100;
/// The poll intervals when nothing is due, with and without notifications of new schedules. Ten idle workers together
/// poll 10 or 30 times per minute.
const POLL_WHEN_LISTENING: Duration = Duration::from_secs(60);
const POLL_WITHOUT_NOTIFICATIONS: Duration = Duration::from_secs(20);
/// The minimum time between two polls when a notification triggers the second. Otherwise a listener that keeps
/// reconnecting would cause continuous polling.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait before retrying a schedule that did not advance: another worker, or a person, has locked its row.
const RETRY_WHEN_LOCKED: Duration = Duration::from_secs(1);
/// The retry delay after a database error, such as a send to a dropped queue.
const RETRY_IN: Duration = Duration::from_secs(10);
/// The retry delay for an expression or time zone that cannot be parsed. A newer worker may know the time zone.
const REREAD_IN: Duration = Duration::from_secs(300);
/// The longest retry delay after the role was denied permission to fire a schedule.
const REFUSED: Duration = Duration::from_secs(300);
/// The shortest retry delay after the role was denied permission to fire a schedule.
const FIRST_REFUSED: Duration = Duration::from_secs(2);

/// A schedule's name, its revision, and its first scheduled run that was neither sent nor skipped.
type Progress = (String, i64, Option<DateTime<Utc>>);

fn progress(due: &Due) -> Progress {
    (due.name.clone(), due.revision, due.next_at)
}

/// When the role was first denied permission to fire a schedule that is still due.
struct Refusal {
    revision: i64,
    /// By the database's clock.
    at: DateTime<Utc>,
    began: Instant,
}

impl Refusal {
    /// The delay grows, because the cause can be brief, such as the trigger of `pg_repack`, or permanent.
    fn retry_in(&self) -> Duration {
        (self.began.elapsed() / 20).clamp(FIRST_REFUSED, REFUSED)
    }
}

/// The scheduler's state between polls.
#[derive(Default)]
struct State {
    /// The schedules that were due at the last poll, to detect the ones that have not advanced.
    seen: HashSet<Progress>,
    /// The schedules that this worker could not fire, and until when it leaves them to other workers.
    avoided: HashMap<String, Instant>,
    refusals: HashMap<String, Refusal>,
    /// The last error reported for each schedule.
    reported: HashMap<String, String>,
    was_refused: bool,
    /// How many due schedules did not advance in the last poll. They must not hide those behind them.
    stalled_ct: i32,
    /// When the next schedule is due or is retried, as of the last poll.
    next_due_at: Option<Instant>,
}

/// The scheduler's loop.
pub(super) async fn run(shared: Arc<Shared>, lender: Arc<Lender>) {
    let mut session = Session::new(shared.clone(), Part::Schedule);
    let mut state = State::default();
    loop {
        let began = Instant::now();
        let Some(loan) = shared.stop.run_until_cancelled(connect(&shared, &lender, &mut session)).await
        else {
            return;
        };
        let Some(wait) = poll(&shared, &mut session, &mut state).await else { return };
        session.disconnect();
        drop(loan);
        let due_at = Instant::now() + wait;
        tokio::select! {
            () = shared.stop.cancelled() => return,
            () = shared.schedules_changed.notified() => {
                // A grant may have been repaired.
                state.avoided.retain(|name, _| !state.refusals.contains_key(name));
                tokio::time::sleep_until(due_at.min(began + MIN_POLL_INTERVAL)).await;
            }
            () = sleep(&shared, wait, state.next_due_at) => {}
        }
    }
}

/// Gives the session a connection for one poll. The other parts of the engine report an outage.
async fn connect(shared: &Shared, lender: &Lender, session: &mut Session) -> Option<Loan> {
    let mut retry_delay = RetryDelay::to_connect();
    loop {
        let reached = shared.vtq.reached();
        if let Ok((open, loan)) = lender.borrow_or_open(shared).await
            && let Ok(open) = session.confirmed(open).await
        {
            session.adopt(open);
            return loan;
        }
        wait_to_connect(shared, &mut retry_delay, reached).await;
    }
}

/// Sleeps until the next poll. A long poll interval postpones the search for new schedules, but never a known schedule.
async fn sleep(shared: &Shared, wait: Duration, next_due_at: Option<Instant>) {
    if wait < SHORTEST_IDLE_TIMER {
        return tokio::time::sleep(wait).await;
    }
    match next_due_at {
        Some(at) => drop(tokio::time::timeout_at(at, shared.sleep_until_poll(wait)).await),
        None => shared.sleep_until_poll(wait).await,
    }
}

/// Fires the schedules that are due, and returns how long to wait; `None` when the worker stops.
async fn poll(shared: &Shared, session: &mut Session, state: &mut State) -> Option<Duration> {
    state.next_due_at = None;
    let client = session.client().await?;
    let longest = if shared.is_listening() { POLL_WHEN_LISTENING } else { POLL_WITHOUT_NOTIFICATIONS };
    let queues = shared.queue_names();
    let qty = QTY + 2 * state.stalled_ct;
    let found = match session.bounded("find due schedules", due_for(&*client, &queues, qty)).await {
        Ok(found) => found,
        Err(error) => {
            let wait = session.failed(&error).or(error.is_retryable().then_some(RETRY_WHEN_LOCKED));
            return Some(wait.unwrap_or_else(|| refused(shared, state, &error)));
        }
    };
    session.worked();
    state.was_refused = false;
    state.avoided.retain(|_, until| *until > Instant::now());
    let (now, later): (Vec<Due>, Vec<Due>) = found.into_iter().partition(|due| due.due_in.is_zero());
    let mut wait = later.first().map_or(longest, |next| next.due_in.min(longest));
    state.next_due_at = later.first().and_then(|next| Instant::now().checked_add(next.due_in));
    let mut seen = HashSet::new();
    let revisions: HashMap<_, _> = now.iter().map(|due| (&due.name, due.revision)).collect();
    state.refusals.retain(|name, refusal| revisions.get(name) == Some(&refusal.revision));
    let is_stalled = |due: &&Due| {
        state.refusals.contains_key(&due.name)
            || state.avoided.contains_key(&due.name)
            || state.seen.contains(&progress(due))
    };
    state.stalled_ct = now.iter().filter(is_stalled).count() as i32;
    if state.stalled_ct == qty {
        wait = Duration::ZERO;
    }
    for mut due in now {
        if let Some(&until) = state.avoided.get(&due.name) {
            wait = wait.min(until.saturating_duration_since(Instant::now()));
            state.next_due_at = Some(state.next_due_at.map_or(until, |at| at.min(until)));
            continue;
        }
        due.refused_at = state.refusals.get(&due.name).map(|refusal| refusal.at);
        if shared.stop.is_cancelled() {
            return None;
        }
        let progress = progress(&due);
        // A schedule that advances may already be due again, so poll again immediately. If it has not advanced, wait
        // before retrying.
        wait = wait.min(if state.seen.contains(&progress) { RETRY_WHEN_LOCKED } else { Duration::ZERO });
        seen.insert(progress);
        if let Err(error) = fire(shared, session, state, &client, &due).await {
            // The next poll shows whether the message was sent. A scheduled run is never sent twice. If only this
            // schedule is blocked, for example by a lock on its queue, skip it for a while so that the others can run.
            if error.kind() != ErrorKind::Unavailable {
                state.avoided.insert(due.name.clone(), Instant::now() + RETRY_IN);
            }
            return Some(session.failed(&error).unwrap_or(RETRY_WHEN_LOCKED));
        }
    }
    state.seen = seen;
    Some(wait)
}

/// Fires one schedule. Returns only transient errors, such as an outage, and reports the others as events.
async fn fire(
    shared: &Shared,
    session: &Session,
    state: &mut State,
    client: &CachingClient,
    due: &Due,
) -> Result<(), Error> {
    let error = match session.bounded("run a schedule", due.fire(client)).await {
        Ok(fired) => {
            if state.reported.remove(&due.name).is_some() {
                shared.events.emit(WorkerEvent::ScheduleBack { name: due.name.clone() });
            }
            if !fired.is_empty() && !shared.is_listening() {
                // No notification announces these messages, and the next poll may be far away.
                shared.wake.up(WakeReason::Missed);
            }
            for tick in fired {
                let name = due.name.clone();
                shared.events.emit(WorkerEvent::ScheduleFired { name, tick_at: tick.tick_at, id: tick.id });
            }
            return Ok(());
        }
        Err(error) if error.is_retryable() => return Err(error),
        Err(error) => error,
    };
    let text = chain(&error);
    if state.reported.get(&due.name) != Some(&text) {
        state.reported.insert(due.name.clone(), text.clone());
        shared.events.emit(WorkerEvent::ScheduleTrouble { name: due.name.clone(), error: text.clone() });
    }
    let retry_in = match error.kind() {
        // Another worker's role may have the privilege, so leave the schedule due and skip it in this worker.
        ErrorKind::PermissionDenied => {
            let first = Refusal { revision: due.revision, at: due.at, began: Instant::now() };
            let refusal = state.refusals.entry(due.name.clone()).or_insert(first);
            state.avoided.insert(due.name.clone(), Instant::now() + refusal.retry_in());
            return Ok(());
        }
        ErrorKind::InvalidArgument if error.code().is_none() => REREAD_IN,
        _ => RETRY_IN,
    };
    let note = session.bounded("record a schedule's error", due.failed(client, &text, retry_in)).await;
    match note {
        Err(error) if error.is_retryable() => Err(error),
        _ => Ok(()),
    }
}

/// Reports that the schedules cannot be read, usually for lack of permission, and returns the retry delay.
fn refused(shared: &Shared, state: &mut State, error: &Error) -> Duration {
    if !std::mem::replace(&mut state.was_refused, true) {
        shared.events.emit_with_cause(WorkerEvent::SchedulesRefused { error: chain(error) }, Some(error));
    }
    if error.kind() == ErrorKind::PermissionDenied { POLL_WITHOUT_NOTIFICATIONS } else { RETRY_IN }
}
