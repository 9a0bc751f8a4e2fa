//! The announcement of a worker that wants to be notified: while it stands, each send notifies.
//!
//! A notification starts a message sooner than any poll would. Where few messages come, it costs the server less as
//! well. Where many do, one poll finds several of them, while each notification brings a read of its own, reaches every
//! worker of the queue, and takes a lock of the whole cluster in the sender's commit. So the announcement stands while
//! messages come slowly, and is taken back while they come fast.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::connect::NamingClient;
use crate::worker::event::WorkerEvent;
use crate::worker::mutex::lock;
use crate::worker::shared::state::Shared;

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

/// What is to be done with the announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// It stays as it is, whether it stands or not.
    Keep,
    Make,
    Withdraw,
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

    /// Decides by the notifications of late whether they are worth having.
    pub(super) fn review(&mut self, has_room: bool) -> Step {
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
                self.since = None;
                return Step::Withdraw;
            }
            if since.elapsed() < RENEW_AFTER && self.made_on.strong_count() > 0 {
                return Step::Keep;
            }
        }
        // With many queues notifications pay even while there is no room: they spare the polls of the empty ones.
        let is_worth_it = has_room || shared.slowdown() > 1.0 && self.refused_ct == 0;
        if is_worth_it && shared.is_hearing() && self.is_allowed() { Step::Make } else { Step::Keep }
    }

    /// Takes note that it stands now.
    pub(super) fn made(&mut self, on: &Arc<NamingClient>) {
        (self.since, self.made_on) = (Some(Instant::now()), Arc::downgrade(on));
        if std::mem::take(&mut self.refused_ct) > 1 {
            self.shared.events.emit(WorkerEvent::ListenerHears);
        }
    }

    /// Takes note that the database refused it, and returns whether that lasts. The first time, most likely one queue is to
    /// blame: the reads that follow find out which, and the next try leaves it out.
    pub(super) fn refused(&mut self, reason: String) -> bool {
        self.refused_ct = self.refused_ct.saturating_add(1);
        if self.refused_ct == 2 {
            self.shared.events.emit(WorkerEvent::ListenerDeaf { reason });
        }
        self.refused_ct > 1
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

    #[tokio::test]
    async fn worker_announces_while_it_hears_and_has_room_and_not_after_too_many_notifications() {
        let (shared, _reports) = Shared::example();
        let mut announcement = Announcement::new(&shared);
        assert_eq!(announcement.review(true), Step::Keep);

        shared.set_hearing(true);
        assert_eq!((announcement.review(false), announcement.review(true)), (Step::Keep, Step::Make));

        announcement.since = Some(Instant::now());
        announcement.count_messages(100_000_000);
        assert_eq!((announcement.review(true), announcement.stands()), (Step::Withdraw, false));
    }

    #[test]
    fn each_reaches_all_workers_so_many_workers_stand_fewer() {
        assert!(is_too_high(200, 8));
        assert!(!is_too_high(100, 8));
        // However many there are, one notification now and then is never too many.
        assert!(!is_too_high(1, 1000));
    }
}
