//! Lets an idle worker sleep without missing a message.
//!
//! The worker announces the sleep twice, reads once more, and then sleeps. One of these steps finds every message:
//!
//! | the send | how the message is found |
//! |---|---|
//! | begins after the first announcement has committed | the sender sees the announcement, and notifies |
//! | began earlier, and commits before the last read | the last read |
//! | began earlier, and is still open | the second announcement sees its lock, and the worker polls until that is gone |
//! | has a delay | the second announcement returns when the next message is due |
//!
//! Usually an announcement is active already, and serves as the first. For a quiet queue, its check takes the place
//! of both the second announcement and the last read.

use std::time::{Duration, Instant};

use crate::error::{Error, Result, chain};
use crate::sql;
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::wire::Interval;
use crate::worker::event::WorkerEvent;
use crate::worker::fetch::announce::Step;
use crate::worker::fetch::fetcher::Fetcher;
use crate::worker::fetch::pace::{POLL_WHEN_LISTENING, POLL_WITHOUT_NOTIFICATIONS, slowest_poll};
use crate::worker::fetch::plan::Plan;
use crate::worker::fetch::reader::Reader;
use crate::worker::shared::wake::WakeReason::{self, HasNews, Missed, Recorded};

/// The poll interval while an open transaction has written to a queue: its sends before the announcement will not notify.
const OPEN_SEND_POLL: Duration = Duration::from_millis(50);
const SHORTEST_SLEEP: Duration = Duration::from_millis(5);
/// How long an announcement outlives the sleep it was made for.
const ANNOUNCED_FOR: Duration = Duration::from_secs(60);

/// The result of an announcement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outlook {
    /// How long until the next message is due.
    pub(super) due_in: Option<Duration>,
    /// Whether another transaction is writing to a queue. Its messages may be due when it commits.
    is_written: bool,
}

/// Announces a sleep, and makes the next round read every unparked queue from its start. `None` on failure.
pub(super) async fn prepare(fetcher: &mut Fetcher<'_>) -> Option<Outlook> {
    let longest = slowest_poll(fetcher.shared);
    if !is_announced(fetcher) {
        announce(fetcher, longest).await?;
    }
    let outlook = announce(fetcher, longest).await?;
    // Clear this wake-up: the next round finds any messages that the recorded outcomes have made due.
    fetcher.shared.wake.take(&[Recorded]);
    fetcher.has_activated = false;
    fetcher.plans().for_each(Plan::rewind);
    Some(outlook)
}

/// Sleeps, after the round that followed [`prepare`] found nothing. Returns `true` when there may be work, and `false`
/// when it is only time to announce the sleep again.
pub(super) async fn sleep(fetcher: &mut Fetcher<'_>, Outlook { due_in, is_written }: Outlook) -> bool {
    let shared = fetcher.shared;
    if !is_announced(fetcher) || fetcher.has_activated {
        // During the last read a queue has recovered, failed or become active, or the connection was lost.
        return false;
    }
    shared.events.emit(WorkerEvent::Asleep);
    let poll = if is_written { OPEN_SEND_POLL } else { longest_sleep(fetcher) };
    let due_in = due_in.into_iter().chain(fetcher.next_quiet_message_in()).min();
    let due = fetcher.readers.iter().filter_map(Reader::retry_in).chain(due_in).min();
    let duration = due.map_or(poll, |due| due.clamp(SHORTEST_SLEEP, poll));
    let reason = wait_and_disconnect(fetcher, duration).await;
    if reason == Some(Missed) {
        fetcher.unpark();
    }
    fetcher.plans().for_each(Plan::rewind);
    if reason.is_none() && due_in.is_none_or(|due| due > duration) {
        return false;
    }
    fetcher.idle_since = None;
    let polling = fetcher.polling();
    match reason {
        // Postpone the other queues, so that the queue with news is read without delay.
        Some(HasNews) => fetcher.plans().for_each(|plan| plan.poll_slowly(polling)),
        _ => fetcher.plans().for_each(Plan::reset_pace),
    }
    true
}

/// Waits for possible work, and closes the connection meanwhile if the worker becomes dormant.
async fn wait_and_disconnect(fetcher: &mut Fetcher<'_>, duration: Duration) -> Option<WakeReason> {
    let (began, reasons) = (Instant::now(), [Missed, Recorded, HasNews]);
    tokio::select! {
        biased;
        reason = fetcher.wait(duration, &reasons) => return reason,
        () = fetcher.shared.until_dormant() => {}
    }
    fetcher.session.disconnect();
    fetcher.wait(duration.saturating_sub(began.elapsed()), &reasons).await
}

/// The time until the next poll, or until the next check of the quiet queues.
fn longest_sleep(fetcher: &Fetcher<'_>) -> Duration {
    let poll = slowest_poll(fetcher.shared);
    if !fetcher.shared.is_listening() {
        return poll;
    }
    let now = Instant::now();
    let checks = fetcher.readers.iter().filter(|reader| reader.activity.is_quiet()).map(|reader| {
        // A quiet queue that is not parked may have an open send.
        if reader.activity.is_parked() { reader.due().saturating_duration_since(now) } else { OPEN_SEND_POLL }
    });
    checks.min().map_or(poll, |check| check.max(SHORTEST_SLEEP).min(poll))
}

/// Makes or withdraws the announcement of a worker that is awake. Returns whether it did either.
pub(super) async fn update_announcement(fetcher: &mut Fetcher<'_>, has_room: bool) -> bool {
    match fetcher.announcement.review(has_room) {
        Step::Keep => return false,
        Step::Make if announce(fetcher, POLL_WHEN_LISTENING).await.is_none() => return false,
        Step::Make => {}
        Step::Withdraw => withdraw(fetcher).await,
    }
    // Messages may have been sent meanwhile for which no notification comes.
    fetcher.plans().for_each(Plan::make_due);
    true
}

/// Announces a sleep of at most `longest`. Returns `None` on failure.
pub(super) async fn announce(fetcher: &mut Fetcher<'_>, longest: Duration) -> Option<Outlook> {
    let (client, queues) = (fetcher.session.client().await?, servable(fetcher));
    let shared = fetcher.shared;
    let active = fetcher.readers.iter().filter(|reader| !reader.activity.is_quiet());
    let active: Vec<&str> = active.filter_map(Reader::name_if_readable).collect();
    // With many queues, renewing the announcement for all of them at each sleep would cost more than the sleep saves.
    let is_renewal = !(shared.has_many_queues() && fetcher.announcement.is_fresh() && is_announced(fetcher));
    let sleeps = async {
        let mut lasts = longest + ANNOUNCED_FOR;
        if shared.has_many_queues() {
            // Any of these queues may be parked before the next renewal.
            lasts = slowest_poll(shared).max(POLL_WHEN_LISTENING) + ANNOUNCED_FOR;
            if is_renewal {
                let params: Params<'_> = &[&queues, &&*shared.worker_id, &Interval(lasts)];
                call::rows(&*client, "request notifications", sql::ANNOUNCE_SLEEP, params).await?;
            }
        }
        worker_sleeps(&*client, &shared.worker_id, &active, lasts).await
    };
    let answer =
        shared.stop.run_until_cancelled(fetcher.session.bounded("request notifications", sleeps)).await?;
    match answer {
        Ok(outlook) => {
            if is_renewal {
                fetcher.announcement.made(&client, queues);
            }
            Some(outlook)
        }
        Err(error) => {
            if !fetcher.wait_if_outage(&error).await {
                poll_instead(fetcher, error).await;
            }
            None
        }
    }
}

fn is_announced(fetcher: &Fetcher<'_>) -> bool {
    fetcher.announcement.names(&servable(fetcher))
}

/// The queues to name in an announcement. Failing queues are omitted, because one would fail the entire statement.
fn servable<'a>(fetcher: &Fetcher<'a>) -> Vec<&'a str> {
    fetcher.readers.iter().filter_map(Reader::name_if_readable).collect()
}

/// Falls back to polling after a rejected announcement, because senders do not notify without one.
async fn poll_instead(fetcher: &mut Fetcher<'_>, error: Error) {
    fetcher.rewind();
    if fetcher.announcement.refused(chain(&error)) {
        if !error.is_retryable() {
            fetcher.permanent_error = Some(error);
        }
        fetcher.wait(POLL_WITHOUT_NOTIFICATIONS, &[]).await;
    }
}

async fn withdraw(fetcher: &mut Fetcher<'_>) {
    let what = "withdraw the request for notifications";
    fetcher.unpark();
    fetcher.plans().for_each(Plan::reset_pace);
    let Some(client) = fetcher.session.client().await else { return };
    let params: Params<'_> = &[&&*fetcher.shared.worker_id];
    let wakes = fetcher.session.bounded(what, call::rows(&*client, what, sql::WORKER_WAKES, params));
    if let Some(Err(error)) = fetcher.shared.stop.run_until_cancelled(wakes).await {
        fetcher.session.failed(&error);
    }
}

async fn worker_sleeps(
    client: &impl Caller,
    worker_id: &str,
    queues: &[&str],
    longest: Duration,
) -> Result<Outlook> {
    let what = "request notifications";
    let row = call::row(client, what, sql::WORKER_SLEEPS, &[&queues, &worker_id, &Interval(longest)]).await?;
    let due_in = call::column::<Option<Interval>>(&row, 0, what)?.map(|due| due.0);
    Ok(Outlook { due_in, is_written: call::column(&row, 1, what)? })
}
