//! The announcement of a worker that wants to be notified: while it stands, each send notifies.
//!
//! A notification starts a message sooner than any look for it would. Where few messages come, it costs the server less as
//! well. Where many do, one look finds several of them, while each notification brings a read of its own, reaches every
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
use crate::worker::event::WorkerEvent;
use crate::worker::fetch::Fetcher;
use crate::worker::fetch::pace::Pace;
use crate::worker::shared::state::Shared;

/// The slowest poll while a listener hears, unless another is set. It finds what a missed notification would have told.
pub(crate) const HEARING_POLL: Duration = Duration::from_secs(40);
/// The slowest poll without a listener that hears, unless another is set.
pub(crate) const DEAF_POLL: Duration = Duration::from_secs(1);
/// How long an announcement outlives the sleep it was made for.
const ANNOUNCED_FOR: Duration = Duration::from_secs(60);
/// The age at which an announcement that still stands is made anew.
const RENEW_AFTER: Duration = Duration::from_secs(30);
/// With more notifications a second than this, it is cheaper for the only worker of a queue to poll: it does so every 4 ms.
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
/// How long a worker looks by itself after there were too many.
const POLLING_FOR: Duration = Duration::from_secs(5);

/// What the database answers to an announcement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Announced {
    /// How long until the next message is due.
    pub(crate) due_in: Option<Duration>,
    /// Whether another transaction is writing to a queue: what it sends may be due when it commits.
    pub(crate) is_written: bool,
}

/// What the fetcher remembers of its announcement.
#[derive(Debug, Default)]
pub(crate) struct Announcement {
    /// Since when it stands.
    since: Option<Instant>,
    /// The connection that it was made on. Once that is gone, the server may have crashed or been replaced, and forgotten it.
    made_on: Weak<NamingClient>,
    /// There were too many notifications: until then there is to be none.
    not_before: Option<Instant>,
    /// Since when notifications are counted, and how many had come by then.
    counted_from: Option<(Instant, u64)>,
    /// How many messages the fetcher has found in all.
    pub(super) found_ct: u64,
    /// How often in a row the database refused it.
    refused_ct: u32,
}

impl Announcement {
    pub(crate) fn stands(&self) -> bool {
        self.since.is_some()
    }

    /// Whether messages come too fast for notifications.
    fn is_rush(&self) -> bool {
        self.not_before.is_some_and(|until| until > Instant::now())
    }

    /// Whether there were too many notifications by now, of which `heard` came in all.
    fn is_too_loud(&mut self, heard: u64, workers: u32, queues: usize, now: Instant) -> bool {
        let (from, before) = *self.counted_from.get_or_insert((now, heard));
        let a_second = MOST_NOTIFICATIONS * queues.min(MOST_QUEUES_COUNTED) as u64 * LISTENERS_A_READ
            / (LISTENERS_A_READ + u64::from(workers) - 1);
        let allowed = (a_second * (now - from).max(COUNTED_FOR).as_millis() as u64 / 1000).max(1);
        let is_too_loud = heard - before > allowed;
        if is_too_loud || now - from >= COUNTED_FOR {
            self.counted_from = Some((now, heard));
        }
        is_too_loud
    }
}

impl Fetcher {
    /// Announces a sleep of this length at the most. Answers nothing when that failed.
    pub(crate) async fn announce(&mut self, slowest: Duration) -> Option<Announced> {
        let shared = self.shared.clone();
        let client = self.session.client(&shared.stop).await?;
        // A queue that cannot be served would make the announcement fail for all of them.
        let queues = self.servable();
        let sleep = announce(&shared, &client, &queues, slowest + ANNOUNCED_FOR);
        match self.session.bounded("announce the sleep", sleep).await {
            Ok(answer) => {
                self.announcement.since = Some(Instant::now());
                self.announcement.made_on = Arc::downgrade(&client);
                if std::mem::take(&mut self.announcement.refused_ct) > 1 {
                    self.shared.events.emit(WorkerEvent::ListenerHears);
                }
                Some(answer)
            }
            Err(error) => {
                if !self.waits_out(&error).await {
                    self.stay_awake(error).await;
                }
                None
            }
        }
    }

    /// Makes the announcement where notifications are worth having, and takes it back where they are too many. Tells
    /// whether it did either: then there may be messages of which no notification tells.
    pub(crate) async fn keep_announcement(&mut self, has_room: bool) -> bool {
        let shared = self.shared.clone();
        let workers =
            (0..shared.queues.len()).map(|queue| shared.workers_of(queue)).max().unwrap_or(1).max(1);
        let now = Instant::now();
        // Notifications that other workers have asked for count too. Else each would try for itself whether they are still too
        // many, and among fifty workers one always would.
        let heard = shared.notified_ct() + self.announcement.found_ct / MESSAGES_A_NOTIFICATION;
        let is_too_loud = self.announcement.is_too_loud(heard, workers, shared.queues.len(), now);
        if is_too_loud {
            self.announcement.not_before = Some(now + POLLING_FOR);
        }
        if let Some(since) = self.announcement.since {
            if is_too_loud || !shared.is_hearing() {
                self.take_announcement_back().await;
                for reads in &mut self.queues {
                    reads.pace = Pace::new(shared.slowdown());
                }
                return true;
            }
            if since.elapsed() < RENEW_AFTER && self.announcement.made_on.strong_count() > 0 {
                return false;
            }
        }
        // With many queues notifications pay even while there is no room: they spare the polls of the empty ones.
        let is_worth_it = has_room || shared.slowdown() > 1.0 && self.announcement.refused_ct == 0;
        let is_wanted = is_worth_it && shared.is_hearing() && self.may_announce();
        is_wanted && self.announce(HEARING_POLL).await.is_some()
    }

    /// Whether this worker may rely on notifications now, awake or asleep.
    pub(super) fn may_announce(&self) -> bool {
        !self.shared.settings.is_once && !self.announcement.is_rush() && !self.is_any_resting()
    }

    /// Polls after an announcement that failed: without one, senders do not notify.
    async fn stay_awake(&mut self, error: Error) {
        self.read_all_from_start();
        self.announcement.refused_ct = self.announcement.refused_ct.saturating_add(1);
        if self.announcement.refused_ct == 1 {
            // Most likely one queue is to blame: the reads that follow find out which, and the next try leaves it out.
            return;
        }
        if self.announcement.refused_ct == 2 {
            self.shared.events.emit(WorkerEvent::ListenerDeaf { reason: chain(&error) });
        }
        self.refuse(error);
        tokio::time::sleep(DEAF_POLL).await;
    }

    /// Takes the announcement back, so that senders do not notify.
    pub(crate) async fn take_announcement_back(&mut self) {
        if self.announcement.since.take().is_none() {
            return;
        }
        let shared = self.shared.clone();
        let Some(client) = self.session.client(&shared.stop).await else { return };
        let params: [Param<'_>; 1] = [(&&*shared.worker_id, Type::TEXT)];
        let taken_back = call::rows(&*client, "take back the announcement", sql::WORKER_WAKES, &params);
        if let Err(error) = self.session.bounded("take back the announcement", taken_back).await {
            self.session.failed(&error);
        }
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
    fn is_too_loud(per_second: u64, workers: u32) -> bool {
        let mut announcement = Announcement::default();
        let start = Instant::now();
        let mut heard = (0..=per_second).map(|n| (n, start + SECOND * n as u32 / per_second as u32));
        heard.any(|(n, at)| announcement.is_too_loud(n, workers, 1, at))
    }

    #[test]
    fn notifications_stay_until_they_are_many() {
        assert!(!is_too_loud(MOST_NOTIFICATIONS * 9 / 10, 1));
        assert!(is_too_loud(MOST_NOTIFICATIONS * 12 / 10, 1));
    }

    #[test]
    fn each_reaches_all_workers_so_many_workers_stand_fewer() {
        assert!(is_too_loud(200, 8));
        assert!(!is_too_loud(100, 8));
        // However many there are, one notification now and then is never too many.
        assert!(!is_too_loud(1, 1000));
    }
}
