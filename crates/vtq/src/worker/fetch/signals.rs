//! The fetcher's statements for others: announcements for senders, and hints for workers.

use std::time::{Duration, Instant};

use crate::error::{Result, chain};
use crate::sql::param::Params;
use crate::sql::wire::Interval;
use crate::sql::{self, call};
use crate::worker::event::WorkerEvent;
use crate::worker::fetch::fetcher::Fetcher;
use crate::worker::shared::hint::{self, Envelope, Hint};

const SEND_HINTS: &str = "notify other workers";
/// The longest delay of a shutdown for the last hints. Without them, the other workers take over a little later.
const LEAVE_LIMIT: Duration = Duration::from_millis(200);

impl Fetcher<'_> {
    /// Makes, renews and withdraws the announcements that are due.
    pub(super) async fn announce(&mut self) {
        let worker_id = &*self.shared.worker_id;
        let withdrawn = self.planner.take_withdrawals(Instant::now());
        if !withdrawn.is_empty() {
            let params: Params<'_> = &[&self.names(withdrawn.iter()), &worker_id];
            // If this fails, the announcement expires.
            self.signal("withdraw the request for notifications", sql::WITHDRAW_ANNOUNCEMENTS, params).await;
        }
        let due = self.planner.due_announcements(Instant::now());
        if due.is_empty() {
            return;
        }
        let duration = Interval(self.planner.announcement_duration());
        let params: Params<'_> = &[&self.names(due.iter()), &worker_id, &duration];
        let Some(result) = self.signal("request notifications", sql::ANNOUNCE_SLEEP, params).await else {
            return;
        };
        for queue in due {
            self.planner.after_announcement(queue, result.is_ok(), Instant::now());
        }
        let refused_ct = if result.is_ok() { 0 } else { self.refused_ct.saturating_add(1) };
        // One refusal may be a lock timeout.
        match (std::mem::replace(&mut self.refused_ct, refused_ct), result) {
            (1, Err(error)) => self.shared.events.emit(WorkerEvent::ListenerDeaf { reason: chain(&error) }),
            (2.., Ok(())) => self.shared.events.emit(WorkerEvent::ListenerHears),
            _ => {}
        }
    }

    pub(super) async fn send_hints(&mut self) {
        let hints = self.planner.take_hints(Instant::now());
        let mut payloads = self.payloads(&hints);
        if self.listens() && !std::mem::replace(&mut self.has_greeted, true) {
            payloads.push(String::new());
        }
        if !payloads.is_empty() {
            self.signal(SEND_HINTS, sql::NOTIFY_EACH, &[&hint::CHANNEL, &payloads]).await;
        }
    }

    /// Offers this worker's turns to the others.
    pub(super) async fn leave(mut self) {
        let hints = self.planner.leave(Instant::now());
        let payloads = self.payloads(&hints);
        let sending = async {
            let client = self.connect().await?;
            call::rows(&*client, SEND_HINTS, sql::NOTIFY_EACH, &[&hint::CHANNEL, &payloads]).await.ok()
        };
        if !payloads.is_empty() {
            let _ = tokio::time::timeout(LEAVE_LIMIT, sending).await;
        }
    }

    fn payloads(&self, hints: &[(usize, Hint)]) -> Vec<String> {
        let worker_no = self.shared.holder();
        let payload = |&(queue, hint): &(usize, Hint)| {
            let envelope = Envelope { queue: self.shared.queues[queue].name.as_str(), worker_no, hint };
            serde_json::to_string(&envelope).expect("a hint is always serializable")
        };
        hints.iter().map(payload).collect()
    }

    /// Runs a statement. Returns `None` if the database is unavailable, or the worker stops.
    async fn signal(&mut self, what: &str, statement: &str, params: Params<'_>) -> Option<Result<()>> {
        let client = self.connect().await?;
        let running = self.session.bounded(what, call::rows(&*client, what, statement, params));
        match self.shared.stop.run_until_cancelled(running).await? {
            Err(error) if self.wait_if_outage(&error).await => None,
            result => Some(result.map(drop)),
        }
    }
}
