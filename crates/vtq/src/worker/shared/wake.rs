//! The signals that wake the fetcher.

use std::sync::atomic::{AtomicU8, Ordering};

use tokio::sync::Notify;

/// Why the fetcher may have something to do, the most urgent reason first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WakeReason {
    /// Notifications may have been missed: every queue is to be checked.
    Missed = 1,
    /// An attempt has finished, and its slot is free.
    SlotFree = 2,
    /// Outcomes were recorded, which frees capacity in this process and under the queue's `max_in_flight`.
    Recorded = 4,
    /// Some queues have [`News`], or the listener has heard something.
    HasNews = 8,
}

/// What this worker has done in one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum News {
    /// An outcome may have made a message due. It has notified the workers that have asked for that.
    Notifying = 1,
    /// The queue must be read immediately, for example because a finished message has unblocked its lane.
    Unblocked = 2,
    /// Messages are available before the read position.
    BeforePosition = 4,
    /// An outcome was recorded.
    Recorded = 8,
    /// An attempt has failed, or a read may have passed over suspects. Another worker may do better.
    Failed = 16,
    /// A message has returned to its queue, because its handler is unknown or unavailable in this worker.
    Unhandled = 32,
}

impl News {
    pub(super) const ALL: [Self; 6] = [
        Self::Notifying,
        Self::Unblocked,
        Self::BeforePosition,
        Self::Recorded,
        Self::Failed,
        Self::Unhandled,
    ];
}

use WakeReason::{HasNews, Missed, Recorded, SlotFree};

impl WakeReason {
    const ALL: [Self; 4] = [Missed, SlotFree, Recorded, HasNews];
}

/// The pending wake-up reasons. Only one task at a time may wait for them.
#[derive(Debug, Default)]
pub(crate) struct Wake {
    given: AtomicU8,
    /// The reasons that the current wait is for. Others do not wake it, so a freed slot costs an idle fetcher nothing.
    awaited: AtomicU8,
    notify: Notify,
}

impl Wake {
    pub(crate) fn up(&self, reason: WakeReason) {
        self.given.fetch_or(reason as u8, Ordering::SeqCst);
        if self.awaited.load(Ordering::SeqCst) & reason as u8 != 0 {
            self.notify.notify_one();
        }
    }

    /// Clears these reasons, and returns the most urgent one that was pending.
    pub(crate) fn take(&self, reasons: &[WakeReason]) -> Option<WakeReason> {
        let given = self.given.fetch_and(!mask(reasons), Ordering::SeqCst);
        WakeReason::ALL.into_iter().find(|&reason| given & mask(reasons) & reason as u8 != 0)
    }

    /// Waits for one of these reasons. Returns immediately if one is already pending.
    pub(crate) async fn wait(&self, reasons: &[WakeReason]) -> WakeReason {
        self.awaited.store(mask(reasons), Ordering::SeqCst);
        loop {
            match self.take(reasons) {
                Some(reason) => return reason,
                None => self.notify.notified().await,
            }
        }
    }
}

fn mask(reasons: &[WakeReason]) -> u8 {
    reasons.iter().fold(0, |mask, &reason| mask | reason as u8)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn reason_given_before_the_wait_ends_it_once() {
        let wake = Wake::default();
        wake.up(Recorded);
        wake.up(Missed);

        assert_eq!(wake.wait(&[Missed, Recorded]).await, Missed);
        assert_eq!(wake.wait(&[Missed, Recorded]).now_or_never(), None);
    }

    #[tokio::test]
    async fn unawaited_wake_reason_is_kept_for_a_later_wait() {
        let wake = Wake::default();
        let waiting = wake.wait(&[Missed]);
        tokio::pin!(waiting);
        assert_eq!(waiting.as_mut().now_or_never(), None);

        wake.up(SlotFree);
        assert_eq!(waiting.as_mut().now_or_never(), None);
        wake.up(Missed);
        assert_eq!(waiting.await, Missed);

        assert_eq!(wake.wait(&[SlotFree]).await, SlotFree);
    }
}
