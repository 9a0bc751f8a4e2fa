//! The announcement of a worker that wants to be notified: while it stands, each send notifies.
//!
//! A notification starts a message sooner than any poll would. Where few messages come, it costs the server less as
//! well. Where many do, one poll finds several of them, while each notification brings a read of its own, reaches every
//! worker of the queue, and takes a lock of the whole cluster in the sender's commit. So the announcement stands while
//! messages come slowly, and is taken back while they come fast.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio_postgres::types::Type;

use crate::connect::NamingClient;
use crate::error::{Error, Result, chain};
use crate::sql;
use crate::sql::call::{self, Param};
use crate::sql::wire::Interval;
use crate::worker::connection::Session;
use crate::worker::event::WorkerEvent;
use crate::worker::fetch::round::Readers;
use crate::worker::mutex::lock;
use crate::worker::shared::state::Shared;

/// The slowest poll while a listener hears, unless another is set. It finds what a missed notification would have told.
pub(super) const HEARING_POLL: Duration = Duration::from_secs(40);
/// The slowest poll without a listener that hears, unless another is set.
pub(super) const DEAF_POLL: Duration = Duration::from_secs(1);
/// How long an announcement outlives the sleep it was made for.
const ANNOUNCED_FOR: Duration = Duration::from_secs(60);
/// The age at which an announcement that still stands is made anew.
const RENEW_AFTER: Duration = Duration::from_secs(30);
/// With more notifications a second than this, it is cheaper for the only worker of a queue to poll: it does so about as often.
const MOST_NOTIFICATIONS: u64 = 300;
/// So many messages count as one more notification: where thousands come each second, few and large reads cost the server least.
const MESSAGES_A_NOTIFICATION: u64 = 20;
/// To hand a notification to so many workers costs the server about as much as a read.
const LISTENERS_A_READ: u64 = 8;
/// Each queue has polls of its own, so with more queues more notifications pay. Past so many times as many, the lock at the
/// senders' commits matters more.
const MOST_QUEUES_COUNTED: usize = 4;
/// How long notifications are counted before they are judged.
pub(super) const COUNTED_FOR: Duration = Duration::from_millis(250);
/// How long a worker polls after there were too many.
const POLLING_FOR: Duration = Duration::from_secs(5);

/// What the database answers to an announcement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Announced {
    /// How long until the next message is due.
    pub(super) due_in: Option<Duration>,
    /// Whether another transaction is writing to a queue: what it sends may be due when it commits.
    pub(super) is_written: bool,
}

/// The worker's row in `vtq._sleeper`.
pub(super) struct Announcement<'a> {
    shared: &'a Shared,
    /// Since when it stands.
    since: Option<Instant>,
    /// The connection that it was made on. Once that is gone, the server may have crashed or been replaced, and forgotten it.
    made_on: Weak<NamingClient>,
    /// Until when there is to be none, after too many notifications.
    not_before: Option<Instant>,
    rate: NotificationRate,
    /// How many messages the fetcher has found in all.
    found_ct: u64,
    /// How often in a row the database refused it.
    refused_ct: u32,
}

impl<'a> Announcement<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        let rate = NotificationRate::default();
        Self { shared, since: None, made_on: Weak::new(), not_before: None, rate, found_ct: 0, refused_ct: 0 }
    }

    pub(super) fn stands(&self) -> bool {
        self.since.is_some()
    }

    pub(super) fn count_messages(&mut self, found: usize) {
        self.found_ct += found as u64;
    }

    /// Whether this worker may rely on notifications now. It may not while a queue rests, which it has to probe each second.
    pub(super) fn is_allowed(&self) -> bool {
        !self.shared.settings.is_once
            && self.not_before.is_none_or(|until| until <= Instant::now())
            && !self.shared.queues.iter().any(|served| lock(&served.breaker).is_resting())
    }

    /// Makes the announcement where notifications are worth having, and withdraws it where they are too many. Returns
    /// whether it did either: then there may be messages for which no notification comes.
    pub(super) async fn review(&mut self, readers: &mut Readers<'_>, has_room: bool) -> bool {
        let (shared, now) = (self.shared, Instant::now());
        let workers = (0..shared.queues.len()).map(|queue| shared.workers_of(queue)).fold(1, u32::max);
        // Notifications that other workers have asked for count too. Else each would try for itself whether they are still too
        // many, and among fifty workers one always would.
        let heard = shared.notified_ct() + self.found_ct / MESSAGES_A_NOTIFICATION;
        let are_too_many = self.rate.is_too_high(heard, workers, shared.queues.len(), now);
        if are_too_many {
            self.not_before = Some(now + POLLING_FOR);
        }
        if let Some(since) = self.since {
            if are_too_many || !shared.is_hearing() {
                self.withdraw(&mut readers.session).await;
                readers.reset_pace();
                return true;
            }
            if since.elapsed() < RENEW_AFTER && self.made_on.strong_count() > 0 {
                return false;
            }
        }
        // With many queues notifications pay even while there is no room: they spare the polls of the empty ones.
        let is_worth_it = has_room || shared.slowdown() > 1.0 && self.refused_ct == 0;
        let is_wanted = is_worth_it && shared.is_hearing() && self.is_allowed();
        is_wanted && self.make(readers, HEARING_POLL).await.is_some()
    }

    /// Announces a sleep of this length at the most. `None` when that failed.
    pub(super) async fn make(&mut self, readers: &mut Readers<'_>, slowest: Duration) -> Option<Announced> {
        let client = readers.session.client(&self.shared.stop).await?;
        // A queue that cannot be served would make the announcement fail for all of them.
        let queues = readers.servable();
        let sleep = announce(self.shared, &client, &queues, slowest + ANNOUNCED_FOR);
        match readers.session.bounded("announce the sleep", sleep).await {
            Ok(answer) => {
                (self.since, self.made_on) = (Some(Instant::now()), Arc::downgrade(&client));
                if std::mem::take(&mut self.refused_ct) > 1 {
                    self.shared.events.emit(WorkerEvent::ListenerHears);
                }
                Some(answer)
            }
            Err(error) => {
                if !readers.wait_if_outage(&error).await {
                    self.poll_instead(readers, error).await;
                }
                None
            }
        }
    }

    /// Falls back on polls after an announcement that was refused: without one, senders do not notify.
    async fn poll_instead(&mut self, readers: &mut Readers<'_>, error: Error) {
        readers.rewind();
        self.refused_ct = self.refused_ct.saturating_add(1);
        match self.refused_ct {
            // Most likely one queue is to blame: the reads that follow find out which, and the next try leaves it out.
            1 => return,
            2 => self.shared.events.emit(WorkerEvent::ListenerDeaf { reason: chain(&error) }),
            _ => {}
        }
        readers.keep_if_permanent(error);
        tokio::time::sleep(DEAF_POLL).await;
    }

    async fn withdraw(&mut self, session: &mut Session) {
        let what = "take back the announcement";
        self.since = None;
        let Some(client) = session.client(&self.shared.stop).await else { return };
        let params: [Param<'_>; 1] = [(&&*self.shared.worker_id, Type::TEXT)];
        if let Err(error) =
            session.bounded(what, call::rows(&*client, what, sql::WORKER_WAKES, &params)).await
        {
            session.failed(&error);
        }
    }
}

/// Counts notifications, in windows of [`COUNTED_FOR`].
#[derive(Debug, Default)]
struct NotificationRate {
    /// When the window began, and how many had come by then.
    window: Option<(Instant, u64)>,
}

impl NotificationRate {
    /// Whether polling would be cheaper, now that `heard` notifications have come in all.
    fn is_too_high(&mut self, heard: u64, workers: u32, queues: usize, now: Instant) -> bool {
        let (from, before) = *self.window.get_or_insert((now, heard));
        let a_second = MOST_NOTIFICATIONS * queues.min(MOST_QUEUES_COUNTED) as u64 * LISTENERS_A_READ
            / (LISTENERS_A_READ + u64::from(workers) - 1);
        let allowed = (a_second * (now - from).max(COUNTED_FOR).as_millis() as u64 / 1000).max(1);
        let is_too_high = heard - before > allowed;
        if is_too_high || now - from >= COUNTED_FOR {
            self.window = Some((now, heard));
        }
        is_too_high
    }
}

async fn announce(
    shared: &Shared,
    client: &NamingClient,
    queues: &[&str],
    at_most: Duration,
) -> Result<Announced> {
    let what = "announce the sleep";
    let params: [Param<'_>; 3] = [
        (&queues, Type::TEXT_ARRAY),
        (&&*shared.worker_id, Type::TEXT),
        (&Interval(at_most), Type::INTERVAL),
    ];
    let row = call::row(client, what, sql::WORKER_SLEEPS, &params).await?;
    let due_in = call::column::<Option<Interval>>(&row, 0, what)?.map(|due| due.0);
    Ok(Announced { due_in, is_written: call::column(&row, 1, what)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Whether so many notifications a second, evenly spread, are too many.
    fn is_too_high(per_second: u64, workers: u32) -> bool {
        let mut rate = NotificationRate::default();
        let start = Instant::now();
        let mut heard = (0..=per_second).map(|n| (n, start + SECOND * n as u32 / per_second as u32));
        heard.any(|(n, at)| rate.is_too_high(n, workers, 1, at))
    }

    #[test]
    fn notifications_stay_until_they_are_many() {
        assert!(!is_too_high(MOST_NOTIFICATIONS * 9 / 10, 1));
        assert!(is_too_high(MOST_NOTIFICATIONS * 12 / 10, 1));
    }

    #[test]
    fn each_reaches_all_workers_so_many_workers_stand_fewer() {
        assert!(is_too_high(200, 8));
        assert!(!is_too_high(100, 8));
        // However many there are, one notification now and then is never too many.
        assert!(!is_too_high(1, 1000));
    }
}
