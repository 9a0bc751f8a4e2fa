//! Waits for results. Each database has one task that listens, and that looks up the results of all its waiters together.
//!
//! Notifications only shorten the wait. Every waiter is also polled, so it returns even if none arrives.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_postgres::AsyncMessage;

use super::job_result::{JobResult, ResultState};
use super::last_error;
use crate::client::{Dedicated, Vtq};
use crate::error::{Error, Result};
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::Queue;
use crate::sql::call::column;
use crate::sql::wire::Interval;

/// A waiter that cannot rely on a notification is polled at intervals that double from the first to the second duration.
const MIN_POLL: Duration = Duration::from_millis(10);
const MAX_POLL: Duration = Duration::from_secs(1);
/// For how long each lookup asks for notifications.
const WATCH_FOR: Duration = Duration::from_secs(5);
/// The task and its listener outlive the last waiter by this long, so that consecutive waits share them.
const LINGER: Duration = Duration::from_secs(5);
/// How long a waiter whose timeout has expired still waits for its first lookup.
const GRACE: Duration = Duration::from_secs(5);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// The limit of a timeout, which keeps the deadline from overflowing.
const MAX_TIMEOUT: Duration = Duration::from_secs(3650 * 86_400);

/// The latest lookup for a waiter, or `None` before the first.
type Latest = Option<Result<JobResult>>;

/// The way to a database's task. The channel is closed once that task has exited.
#[derive(Default)]
struct Inbox(Mutex<Option<mpsc::UnboundedSender<Event>>>);

enum Event {
    Joined(Waiter),
    Ended(MessageId),
    /// The listener has connected. Earlier notifications may have been missed.
    Listening,
}

struct Waiter {
    queue: QueueName,
    id: MessageId,
    latest: watch::Sender<Latest>,
    due_at: Instant,
    interval: Duration,
}

pub(super) async fn wait(queue: &Queue, id: MessageId, limit: Duration) -> Result<JobResult> {
    let deadline = Instant::now() + limit.min(MAX_TIMEOUT);
    let shard = loop {
        match queue.vtq.of_id(id).await {
            Err(error) if error.is_retryable() && Instant::now() + RECONNECT_DELAY < deadline => {
                sleep(RECONNECT_DELAY).await;
            }
            shard => break shard?,
        }
    };
    loop {
        let (sender, mut latest) = watch::channel(None);
        let (queue, due_at) = (queue.name.clone(), Instant::now());
        join(&shard, Waiter { queue, id, latest: sender, due_at, interval: Duration::ZERO });
        let is_late = timeout_at(deadline, latest.wait_for(is_final)).await.is_err();
        // The task may exit without an answer, for example with its runtime. The next iteration starts another.
        let answer = latest.wait_for(|found| is_final(found) || is_late && found.is_some());
        let no_answer = |_| Error::timeout("look up a result", limit.min(MAX_TIMEOUT) + GRACE);
        if let Ok(found) = timeout(GRACE, answer).await.map_err(no_answer)?
            && let Some(found) = &*found
        {
            return found.as_ref().cloned().map_err(Error::copy);
        }
    }
}

fn is_final(latest: &Latest) -> bool {
    match latest {
        None => false,
        Some(Ok(found)) => found.state != ResultState::Pending,
        Some(Err(error)) => !error.is_retryable(),
    }
}

/// Hands a waiter to the database's task, and starts that task if it is not running.
fn join(shard: &Vtq, waiter: Waiter) {
    let mut inbox = shard.waiters::<Inbox>().0.lock().unwrap_or_else(PoisonError::into_inner);
    inbox.take_if(|sender| sender.is_closed());
    let sender = inbox.get_or_insert_with(|| {
        let (sender, events) = mpsc::unbounded_channel();
        let (shard, notifications) = (shard.clone(), sender.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = serve(&shard, events) => {}
                () = listen(&shard, &notifications) => {}
            }
        });
        sender
    });
    // If the task has just exited, the waiter is dropped and joins again.
    let _ = sender.send(Event::Joined(waiter));
}

/// Looks up the results of the waiters that are due. Returns when there has been no waiter for a while.
async fn serve(shard: &Vtq, mut inbox: mpsc::UnboundedReceiver<Event>) {
    let mut waiters: Vec<Waiter> = Vec::new();
    // Behind a transaction pooler, no notification arrives.
    let mut has_been_notified = false;
    let mut idle_until = Instant::now() + LINGER;
    loop {
        let wake_at = waiters.iter().map(|waiter| waiter.due_at).min().unwrap_or(idle_until);
        let mut events = Vec::new();
        let _ = timeout_at(wake_at, inbox.recv_many(&mut events, usize::MAX)).await;
        let (mut ended, mut is_all_due) = (HashSet::new(), false);
        for event in events {
            match event {
                Event::Joined(waiter) => waiters.push(waiter),
                Event::Ended(id) => has_been_notified |= ended.insert(id),
                Event::Listening => is_all_due = true,
            }
        }
        let now = Instant::now();
        if waiters.is_empty() && now >= idle_until {
            return;
        } else if !waiters.is_empty() {
            idle_until = now + LINGER;
        }
        waiters.retain(|waiter| !waiter.latest.is_closed());
        let is_poll = waiters.iter().any(|waiter| waiter.due_at <= now);
        let mut due = HashMap::<QueueName, Vec<&mut Waiter>>::new();
        for waiter in &mut waiters {
            // A poll includes the waiters that are nearly due, so that they come to share their polls.
            if is_all_due
                || ended.contains(&waiter.id)
                || is_poll && waiter.due_at <= now + waiter.interval / 2
            {
                due.entry(waiter.queue.clone()).or_default().push(waiter);
            }
        }
        for (queue, waiters) in due {
            check(shard, &queue, waiters, has_been_notified).await;
        }
        waiters.retain(|waiter| !is_final(&waiter.latest.borrow()));
    }
}

/// Looks up the results of one queue's waiters, and schedules their next poll.
async fn check(shard: &Vtq, queue: &QueueName, waiters: Vec<&mut Waiter>, has_been_notified: bool) {
    let ids: Vec<MessageId> = waiters.iter().map(|waiter| waiter.id).collect();
    let found = look_up(shard, queue, &ids).await;
    for waiter in waiters {
        let one = found.as_ref().map(|found| found.get(&waiter.id));
        waiter.interval = match one {
            Ok(Some((_, true))) if has_been_notified => MAX_POLL,
            _ => (waiter.interval * 2).clamp(MIN_POLL, MAX_POLL),
        };
        waiter.due_at = Instant::now() + waiter.interval;
        waiter.latest.send_replace(
            one.map(|one| one.map(|(result, _)| result.clone())).map_err(Error::copy).transpose(),
        );
    }
}

/// Returns each message's result, and whether its end causes a notification.
async fn look_up(
    shard: &Vtq,
    queue: &QueueName,
    ids: &[MessageId],
) -> Result<HashMap<MessageId, (JobResult, bool)>> {
    let what = format!("wait for results in queue `{queue}`");
    let statement = "SELECT * FROM vtq.watch_results($1, $2, $3)";
    let rows = shard.rows(&what, statement, &[&queue.as_str(), &ids, &Interval(WATCH_FOR)]).await?;
    let mut results = JobResult::from_rows(&rows, &what)?;
    last_error::add(shard, queue, &mut results, &what).await?;
    let decode =
        |(row, result): (_, JobResult)| Ok((result.msg_id, (result, column(row, "will_notify", &what)?)));
    rows.iter().zip(results).map(decode).collect()
}

/// Forwards notifications, and reconnects after any error. It never returns, and does nothing behind a transaction pooler.
async fn listen(shard: &Vtq, events: &mpsc::UnboundedSender<Event>) {
    loop {
        let listener = shard.listener().await;
        if let Ok(None) = listener {
            return std::future::pending().await;
        } else if let Ok(Some(Dedicated { client, mut connection })) = listener {
            let subscribe = async {
                if matches!(timeout(WATCH_FOR, client.batch_execute("LISTEN vtq_result")).await, Ok(Ok(()))) {
                    let _ = events.send(Event::Listening);
                    std::future::pending::<()>().await;
                }
            };
            let forward = async {
                while let Some(Ok(message)) = connection.next().await {
                    // The queue's name is ignored, because the waiter may know the queue by a former name.
                    if let AsyncMessage::Notification(notification) = message
                        && let Some(Ok(id)) = notification.payload().rsplit('/').next().map(str::parse)
                    {
                        let _ = events.send(Event::Ended(id));
                    }
                }
            };
            tokio::select! {
                () = subscribe => {}
                () = forward => {}
            }
        }
        sleep(RECONNECT_DELAY).await;
    }
}
