//! Reads while a queue's circuit breaker is open: probes and overdue messages. It also publishes the breaker's state.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::client::CachingClient;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::read::Positions;
use crate::queue::suspects::SuspectTerms;
use crate::sql::call;
use crate::sql::param::Params;
use crate::sql::wire::Interval;
use crate::sql::{ADMIT_ARRIVALS, BREAKER_CLOSED, BREAKER_PROBE, OVERDUE};
use crate::worker::event::WorkerEvent;
use crate::worker::mutex::lock;
use crate::worker::shared::breaker::{MAX_DELAY, OVERDUE_AFTER, Permit};
use crate::worker::shared::served::ServedQueue;
use crate::worker::shared::state::Shared;

/// The limit that the circuit breaker puts on the next read.
pub(super) enum Allowance {
    /// The breaker is closed.
    Unlimited,
    /// Up to `qty` messages after these positions.
    Limited { permit: Permit, positions: Option<Positions>, qty: usize },
    /// Nothing for now.
    Nothing,
}

/// Applies the circuit breaker to the reads of one queue.
pub(super) struct Prober<'a> {
    shared: &'a Shared,
    queue: usize,
    served: &'a ServedQueue,
    /// Whether the database may show this worker's breaker as open.
    is_published: bool,
}

impl<'a> Prober<'a> {
    pub(super) fn new(shared: &'a Shared, queue: usize) -> Self {
        Self { shared, queue, served: &shared.queues[queue], is_published: false }
    }

    /// Returns the limit for a read with free capacity for `room` messages.
    pub(super) async fn allowance(
        &mut self,
        client: &CachingClient,
        room: usize,
        suspects: SuspectTerms,
    ) -> Result<Allowance> {
        let permit = lock(&self.served.breaker).permit(Instant::now());
        let allowance = match permit {
            None => Allowance::Unlimited,
            Some(Permit::Overdue) => self.overdue(client, room, suspects).await?,
            Some(Permit::Probe { is_newest, open_for }) => self.probe(client, is_newest, open_for).await?,
        };
        if self.is_published && matches!(allowance, Allowance::Unlimited) {
            let params: Params<'_> = &[&self.served.name.as_str(), &&*self.shared.worker_id];
            call::rows(client, "publish a closed circuit breaker", BREAKER_CLOSED, params).await?;
            self.is_published = false;
        }
        Ok(allowance)
    }

    /// Schedules the next read after one that returned `found` messages.
    pub(super) fn after_read(&self, permit: Permit, found: usize) {
        let pollers = self.shared.pollers_of(self.queue);
        lock(&self.served.breaker).after_read(permit, found, pollers, Instant::now());
    }

    /// Opens the breaker if it is open in another worker. Otherwise each worker that an autoscaler or a deployment
    /// starts during an outage would use one attempt of every waiting message.
    pub(super) fn join_other_workers(&self) {
        let is_open_elsewhere = lock(&self.served.setting).is_breaker_open;
        if is_open_elsewhere && self.served.has_breaker(&self.shared.settings) {
            let now = Instant::now();
            lock(&self.served.breaker).open(now, now);
            let error = "the circuit breaker is open in another worker".to_owned();
            self.shared.events.emit(WorkerEvent::QueueRests {
                queue: self.served.name.clone(),
                error,
                class: None,
            });
        }
    }

    /// Chooses a probe. Closes the breaker if the queue option has turned it off, or if no message is left to protect.
    async fn probe(
        &mut self,
        client: &CachingClient,
        is_newest: bool,
        open_for: Duration,
    ) -> Result<Allowance> {
        let what = format!("choose a circuit breaker probe in queue `{}`", self.served.name);
        let params: Params<'_> = &[
            &self.served.name.as_str(),
            &&*self.shared.worker_id,
            &Interval(open_for),
            &is_newest,
            &Interval(MAX_DELAY),
        ];
        self.is_published = true;
        let row = call::row(client, &what, BREAKER_PROBE, params).await?;
        let is_enabled: bool = call::column(&row, "is_enabled", &what)?;
        let has_messages: bool = call::column(&row, "has_messages", &what)?;
        lock(&self.served.setting).has_breaker = is_enabled;
        if !(is_enabled && has_messages) {
            self.served.close_breaker(&self.shared.events);
            return Ok(Allowance::Unlimited);
        }
        let ready_at: Option<Vec<Option<DateTime<Utc>>>> = call::column(&row, "after_ready_at", &what)?;
        let msg_id: Option<Vec<Option<MessageId>>> = call::column(&row, "after_msg_id", &what)?;
        let positions = ready_at.zip(msg_id).map(|(ready_at, msg_id)| Positions { ready_at, msg_id });
        Ok(Allowance::Limited { permit: Permit::Probe { is_newest, open_for }, positions, qty: 1 })
    }

    async fn overdue(
        &self,
        client: &CachingClient,
        room: usize,
        suspects: SuspectTerms,
    ) -> Result<Allowance> {
        let what = format!("find overdue messages in queue `{}`", self.served.name);
        let qty = i32::try_from(room).unwrap_or(i32::MAX);
        let params: Params<'_> = &[
            &self.served.name.as_str(),
            &Interval(OVERDUE_AFTER),
            &qty,
            &suspects.skipped(),
            &suspects.has_extra_processes,
        ];
        let Some(row) = call::rows(client, &what, OVERDUE, params).await?.pop() else {
            // A keyed message can become overdue only after its admission, so the check repeats while any are left.
            let has_admitted: bool =
                call::value(client, &what, ADMIT_ARRIVALS, &[&self.served.name.as_str()]).await?;
            self.after_read(Permit::Overdue, usize::from(has_admitted));
            return Ok(Allowance::Nothing);
        };
        let count: i32 = call::column(&row, "overdue_ct", &what)?;
        let ready_at: Vec<Option<DateTime<Utc>>> = call::column(&row, "after_ready_at", &what)?;
        let positions = Some(ready_at.into_iter().map(|ready_at| (ready_at, None)).collect());
        Ok(Allowance::Limited { permit: Permit::Overdue, positions, qty: count.unsigned_abs() as usize })
    }
}
