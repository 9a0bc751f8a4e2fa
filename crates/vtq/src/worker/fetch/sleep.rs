//! The fetcher's sleep, when nothing has come for a while.

use std::time::{Duration, Instant};

use crate::worker::event::WorkerEvent;
use crate::worker::fetch::Fetcher;
use crate::worker::fetch::announce::{Announced, DEAF_POLL, HEARING_POLL};
use crate::worker::fetch::pace::Pace;
use crate::worker::shared::wake::WakeReason;

impl Fetcher {
    /// Sleeps until there may be something to do.
    pub(crate) async fn sleep(&mut self) {
        // A sleep that ends by itself is followed by the next one at once, so that an idle worker runs few statements:
        // each of them costs a server that could be idle as well.
        while self.sleep_once().await {}
    }

    /// Announces the sleep, reads once more, and sleeps until a notification, the next due time, or the slowest poll.
    /// Tells whether to sleep on: nothing has come, or a queue is to be announced that could not be served before.
    async fn sleep_once(&mut self) -> bool {
        let shared = self.shared.clone();
        let unset = if shared.is_hearing() { HEARING_POLL } else { DEAF_POLL };
        let slowest = shared.settings.slowest_poll.unwrap_or(unset);
        let announced_ct = self.servable().len();
        let Some(Announced { due_in, is_written }) = self.announce(slowest).await else { return false };
        // What the settler has recorded up to now may have made messages due. The reads that follow see them, so it need
        // not wake this worker again.
        let _ = shared.wake.take(&[WakeReason::Recorded]);
        // This round finds the messages that were sent before the announcement. A transaction that had not committed
        // by then held a lock on the table, which the answer to the announcement tells.
        self.read_all_from_start();
        if self.round().await.found > 0 {
            return false;
        }
        if self.servable().len() > announced_ct {
            // The queue that was in trouble until now is not announced yet, so senders do not notify for it.
            return true;
        }
        shared.events.emit(WorkerEvent::Asleep);
        let poll = if is_written { Duration::from_millis(50) } else { slowest };
        let due = [due_in, self.retry_in()].into_iter().flatten().min();
        let length = due.map_or(poll, |due| due.clamp(Duration::from_millis(5), poll));
        let reason = tokio::time::timeout(length, shared.wake.wait(WakeReason::TO_WAKE_UP)).await.ok();
        self.read_all_from_start();
        if reason.is_none() && due_in.is_none_or(|due| due > length) {
            return true;
        }
        // Stays awake for a while: one message is seldom alone.
        self.idle_since = None;
        let slowest = self.slowest_poll();
        for reads in &mut self.queues {
            (reads.pace, reads.read_due) = match reason {
                // The queue that has news is not to wait for reads of all the others.
                Some(WakeReason::HasNews) => (
                    Pace::idle(shared.slowdown(), slowest),
                    Some(Instant::now() + slowest.mul_f64(rand::random())),
                ),
                _ => (Pace::new(shared.slowdown()), None),
            };
        }
        false
    }
}
