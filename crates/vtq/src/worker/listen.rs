//! The listener: runs LISTEN on a dedicated connection, and verifies that notifications really arrive.

mod stream;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};
use tokio_postgres::{Client, Notification};

use self::stream::Stream;
use crate::client::{CachingClient, Vtq};
use crate::error::{Error, Result, chain};
use crate::sql;
use crate::sql::call;
use crate::worker::builder::WakeUp;
use crate::worker::connection::{RetryDelay, wait_to_connect};
use crate::worker::event::WorkerEvent;
use crate::worker::lending::Lender;
use crate::worker::shared::hint::{self, Envelope, Heard};
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// How long the test notification may take.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The listener is tested again after this long without a notification.
const TEST_INTERVAL: Duration = Duration::from_secs(90);
/// How often the fetcher checks its queues while it relies on a listener that has yet to pass its test.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The channel of `vtq._notify_queue_change`. No queue's channel has this name.
const QUEUE_CHANGES: &str = "vtq__queue";
/// The minimum time between two searches for queues, so that a script that creates many queues causes few searches.
const MIN_SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The listener's loop: connect, LISTEN, test with a notification, and only then wake the fetcher, so that no message
/// sent in between is missed.
pub(super) async fn run(shared: Arc<Shared>, lender: Arc<Lender>) {
    let vtq = match &shared.settings.wake_up {
        WakeUp::Listen => shared.vtq.clone(),
        WakeUp::ListenAt(other) => other.clone(),
        WakeUp::Poll => return,
    };
    let mut retry_delay = RetryDelay::to_connect();
    let mut status = Status::default();
    loop {
        let reached = vtq.reached();
        let ended = tokio::select! {
            () = shared.close.cancelled() => return,
            ended = listen(&shared, &vtq, &lender, &mut retry_delay, &mut status) => ended,
        };
        if let Err(error) = ended {
            status.broken(&shared, &error);
        }
        tokio::select! {
            () = shared.close.cancelled() => return,
            () = wait_to_connect(&shared, &mut retry_delay, reached) => {}
        }
    }
}

/// The listener's state, as far as it has been reported in events.
#[derive(Default)]
struct Status {
    state: State,
    /// Whether a working connection has ever broken.
    was_cut: bool,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The listener is connecting, and has reported no error.
    #[default]
    Connecting,
    Hearing,
    /// The listener has reported that it is not receiving notifications.
    Deaf,
}

impl Status {
    fn listening(&mut self, shared: &Shared) {
        shared.set_listening(true);
        if self.state == State::Deaf {
            shared.events.emit(WorkerEvent::ListenerHears);
        }
        self.state = State::Hearing;
    }

    fn broken(&mut self, shared: &Shared, error: &Error) {
        match self.state {
            State::Deaf => {}
            // Some networks drop idle connections every minute. Reconnecting is immediate, so report only the first.
            State::Hearing if self.was_cut => self.state = State::Connecting,
            State::Hearing | State::Connecting => {
                self.was_cut |= self.state == State::Hearing;
                self.state = State::Deaf;
                shared.set_listening(false);
                shared.events.emit(WorkerEvent::ListenerDeaf { reason: chain(error) });
                // A sleeping fetcher relies on notifications. Wake it, so that it starts polling.
                shared.wake.up(WakeReason::Missed);
            }
        }
    }
}

/// Listens until the connection breaks. Behind a transaction pooler, it only waits until the next try is due.
async fn listen(
    shared: &Shared,
    vtq: &Vtq,
    lender: &Lender,
    retry_delay: &mut RetryDelay,
    status: &mut Status,
) -> Result<()> {
    let Some(listener) = with_checks(shared, vtq.listener()).await? else {
        let reason = "the listener is connected to a transaction pooler. Use a direct connection for LISTEN, or poll only";
        status.broken(shared, &Error::unavailable(reason));
        shared.sleep_until_poll(TEST_INTERVAL).await;
        return Ok(());
    };
    // No notification may be dropped. This task never waits for long, so the buffer stays small.
    let (client, mut notifications) = listener.spawn_with_buffer(Semaphore::MAX_PERMITS);
    let own = format!("vtq:{}", shared.worker_id.rsplit(':').next().unwrap_or_default());
    let mut subscribed = shared.queues.indexes();
    let mut channels: Vec<String> =
        subscribed.clone().map(|queue| shared.queues[queue].channel.clone()).collect();
    channels.extend([own.clone(), sql::SCHEDULES.into(), hint::CHANNEL.into()]);
    channels.extend(shared.has_patterns().then(|| QUEUE_CHANGES.into()));
    with_checks(shared, subscribe(&client, &channels)).await?;
    with_checks(shared, test_listener(shared, lender, &own, &mut notifications)).await?;
    *retry_delay = RetryDelay::to_connect();
    status.listening(shared);
    catch_up(shared);
    let (mut search_at, mut last_search) = (None, Instant::now());
    let mut stream = Stream::default();
    loop {
        let test_at = stream.test_at();
        let next = tokio::select! {
            biased;
            () = shared.queues.changed.notified() => {
                subscribed = subscribed.end..shared.queues.indexes().end;
                let channels: Vec<String> = subscribed.clone().map(|queue| shared.queues[queue].channel.clone()).collect();
                if !channels.is_empty() {
                    subscribe(&client, &channels).await?;
                    // The fetcher may already rely on notifications from these queues.
                    shared.wake.up(WakeReason::Missed);
                }
                continue;
            }
            () = sleep_until(search_at.unwrap_or(last_search)), if search_at.is_some() => {
                (search_at, last_search) = (None, Instant::now());
                shared.request_search();
                continue;
            }
            notification = notifications.recv() => Ok(notification),
            () = sleep_until(test_at.unwrap_or_else(Instant::now)), if test_at.is_some() => Err(()),
            () = shared.sleep_until_poll(TEST_INTERVAL) => Err(()),
        };
        match next {
            Ok(Some(notification)) if notification.channel() == own => {}
            Ok(Some(notification)) if notification.channel() == sql::SCHEDULES => {
                shared.schedules_changed.notify_one()
            }
            Ok(Some(notification)) if notification.channel() == QUEUE_CHANGES => {
                search_at = Some(last_search + MIN_SEARCH_INTERVAL);
            }
            Ok(Some(notification)) if notification.channel() == hint::CHANNEL => {
                hear_hint(shared, notification.payload())
            }
            Ok(Some(notification)) => {
                let mut queues = shared.queues.current();
                if let Some(queue) =
                    queues.find(|&queue| shared.queues[queue].channel == notification.channel())
                {
                    shared.hear(queue, Heard::Notification);
                    stream.count(Instant::now());
                }
            }
            Ok(None) => return Err(Error::unavailable("the listener's connection was lost")),
            Err(()) => {
                stream = Stream::default();
                // While it waited for its own notification, the test may have discarded others.
                if with_checks(shared, test_listener(shared, lender, &own, &mut notifications)).await? > 0 {
                    catch_up(shared);
                }
            }
        }
    }
}

/// Keeps the queues moving while a step of the listener is overdue.
async fn with_checks<T>(shared: &Shared, step: impl Future<Output = T>) -> T {
    let mut step = std::pin::pin!(step);
    loop {
        match tokio::time::timeout(CHECK_INTERVAL, &mut step).await {
            Ok(output) => return output,
            Err(_) if shared.is_listening() => shared.wake.up(WakeReason::Missed),
            Err(_) => {}
        }
    }
}

/// Ignores hints for other queues, and those that only a later release understands.
fn hear_hint(shared: &Shared, payload: &str) {
    if payload.is_empty() {
        shared.has_new_peer.store(true, Ordering::Relaxed);
    } else if let Ok(Envelope { queue: name, worker_no, hint }) = serde_json::from_str(payload)
        && let Some(queue) = shared.queues.current().find(|&queue| shared.queues[queue].name.as_str() == name)
    {
        shared.hear(queue, if worker_no == shared.holder() { Heard::OwnHint } else { Heard::Hint(hint) });
    }
}

async fn subscribe(client: &Client, channels: &[String]) -> Result<()> {
    // Without a timeout, a pooler with no free server connection would leave the worker relying on notifications.
    let listening = tokio::time::timeout(TEST_TIMEOUT, client.batch_execute(&sql::listen(channels))).await;
    listening
        .map_err(|_| Error::timeout("listen", TEST_TIMEOUT))?
        .map_err(|error| Error::db("listen", &error))
}

/// Makes the engine check for everything that a missed notification could have reported.
fn catch_up(shared: &Shared) {
    shared.wake.up(WakeReason::Missed);
    shared.schedules_changed.notify_one();
    shared.request_search();
}

/// Sends a test notification, and waits until the listener receives it. Returns how many others were discarded.
///
/// Another connection sends it. If the listener sent it itself, a pooler might run that statement in the listening
/// session and deliver the notification with the result, although it drops later ones. The sending connection uses the
/// worker's address, because the listener's address may wrongly point to another database.
async fn test_listener(
    shared: &Shared,
    lender: &Lender,
    own: &str,
    notifications: &mut mpsc::Receiver<Notification>,
) -> Result<usize> {
    let (notifier, loan) = lender.borrow_or_open(shared).await?;
    let proof = async {
        let work = notifier.client.begin();
        let notified = notify(&notifier.client, own).await;
        work.end();
        drop((notifier, loan));
        notified?;
        wait_for_notification(own, notifications).await
    };
    tokio::time::timeout(TEST_TIMEOUT, proof).await.unwrap_or_else(|_| {
        Err(Error::unavailable(
            "a test notification did not arrive within 5 s. The listener may be connected to a transaction pooler or \
             to another database. Use a direct connection for LISTEN, or poll only",
        ))
    })
}

async fn notify(notifier: &CachingClient, own: &str) -> Result<()> {
    call::rows(notifier, "notify the listener", sql::NOTIFY, &[&own]).await.map(drop)
}

async fn wait_for_notification(own: &str, notifications: &mut mpsc::Receiver<Notification>) -> Result<usize> {
    let mut discarded_ct = 0;
    while let Some(notification) = notifications.recv().await {
        if notification.channel() == own {
            return Ok(discarded_ct);
        }
        discarded_ct += 1;
    }
    Err(Error::unavailable("the listener's connection was lost"))
}
