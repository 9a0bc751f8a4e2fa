//! The worker's row in `vtq._worker`, which shows `vtq status` that it is alive. Each update returns the queues' settings.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::sql;
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::wire::Interval;
use crate::worker::connection::Session;
use crate::worker::mutex::lock;
use crate::worker::shared::served::{Pause, QueueSetting};
use crate::worker::shared::state::Shared;

/// How often a worker updates its row in `vtq._worker`.
const INTERVAL: Duration = Duration::from_secs(15);
/// The interval for an idle worker. Ten idle workers together run less than one statement per second.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval after the first heartbeat and while other workers join. Workers often start together, and should count
/// each other soon.
const STARTUP_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the worker's heartbeat.
#[derive(Debug, Default)]
pub(super) struct Heartbeat {
    last_sent: Option<Instant>,
    /// Whether the worker has sent more than one heartbeat, and the last one found no new workers.
    is_known: bool,
    /// The listener's state in the last heartbeat.
    last_listener: Option<&'static str>,
    /// Whether the last heartbeat reported no messages. Only then does monitoring allow for a long poll interval.
    was_idle: bool,
    /// The version of the list of queues in the last heartbeat.
    last_queues: u64,
}

impl Heartbeat {
    /// Sends a heartbeat if one is due, and stores the queue settings that it returns.
    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        let is_idle = shared.deliveries().len() == 0;
        self.is_known &= !shared.has_new_peer.swap(false, Ordering::Relaxed);
        let every = match self.last_sent {
            Some(_) if !self.is_known => STARTUP_INTERVAL,
            _ if is_idle => IDLE_INTERVAL,
            _ => INTERVAL,
        };
        let (listener, queues) = (shared.listener_state(), shared.queues.version());
        let can_wait =
            |last: Instant| last.elapsed() < every || self.was_idle && shared.awaits_poll(last + every);
        if (self.last_listener, self.last_queues) == (listener, queues)
            && self.last_sent.is_some_and(can_wait)
        {
            return;
        }
        let sent = session.run("send a heartbeat", |client| async move {
            // `send` counts the messages before its first await, and only this thread adds or removes any.
            let was_idle = shared.deliveries().len() == 0;
            Ok((was_idle, send(shared, &*client, &shared.queue_names()).await?))
        });
        let Ok((was_idle, settings)) = sent.await else { return };
        self.was_idle = was_idle;
        self.is_known = self.last_sent.replace(Instant::now()).is_some();
        (self.last_listener, self.last_queues) = (listener, queues);
        for served in shared.queues.iter() {
            if let Some(setting) = settings.get(served.name.as_str()) {
                let before = std::mem::replace(&mut *lock(&served.setting), setting.clone());
                self.is_known &= setting.workers <= before.workers;
                served.emit_pause(before.pause, &shared.events);
            }
        }
    }
}

/// Sends a heartbeat. Returns the settings of the worker's queues, omitting queues that do not exist.
pub(crate) async fn send<C: Caller>(
    shared: &Shared,
    client: &C,
    queues: &[&str],
) -> Result<HashMap<String, QueueSetting>> {
    let what = "send a heartbeat";
    let host = host(&shared.worker_id);
    let pid = std::process::id() as i32;
    let last_claim = lock(&shared.last_claim).map(|at| Interval(at.elapsed()));
    let in_flight = shared.deliveries().len() as i32;
    let listener = shared.listener_state();
    let params: Params<'_> = &[
        &&*shared.worker_id,
        &host,
        &pid,
        &env!("CARGO_PKG_VERSION"),
        &queues,
        &last_claim,
        &in_flight,
        &listener,
    ];
    let rows = call::rows(client, what, sql::HEARTBEAT, params).await?;
    if let Some(interval) = shared.long_poll() {
        call::rows(client, what, sql::SET_POLL_INTERVAL, &[&&*shared.worker_id, &Interval(interval)]).await?;
    }
    if let Some(row) = rows.first() {
        shared.set_holder(call::column(row, 3, what)?);
        shared.other_kinds.record(client, &shared.worker_id, shared.holder()).await?;
    }
    let setting = |row: &tokio_postgres::Row| {
        let visibility_timeout = call::column::<Interval>(row, 1, what)?.0;
        let priorities = call::column(row, 2, what)?;
        let workers = u32::try_from(call::column::<i64>(row, 4, what)?).unwrap_or(u32::MAX);
        let max_in_flight =
            call::column::<Option<i32>>(row, 5, what)?.and_then(|limit| limit.try_into().ok());
        let is_paused: bool = call::column(row, 6, what)?;
        let pause = Pause { until: call::column(row, 7, what)?, reason: call::column(row, 8, what)? };
        let pause = is_paused.then_some(pause);
        let has_breaker = call::column(row, "has_breaker", what)?;
        let is_breaker_open = call::column(row, "is_breaker_open", what)?;
        let setting = QueueSetting {
            visibility_timeout,
            priorities,
            workers,
            older_workers: call::column::<i32>(row, "older_ct", what)?.unsigned_abs(),
            max_in_flight,
            has_rate_limit: call::column(row, "has_rate_limit", what)?,
            max_unstarted: call::column(row, "max_unstarted", what)?,
            pause,
            has_breaker,
            is_breaker_open,
        };
        Ok((call::column(row, 0, what)?, setting))
    };
    rows.iter().map(setting).collect()
}

fn host(worker_id: &str) -> &str {
    worker_id.rsplitn(3, ':').last().unwrap_or(worker_id)
}

/// Deletes this worker's rows from the database. If that fails, they expire by themselves.
pub(crate) async fn leave(shared: &Shared, session: &mut Session) {
    let Some(client) = session.client().await else { return };
    if let Err(error) =
        session.bounded("unregister the worker", unregister(&*client, &shared.worker_id)).await
    {
        tracing::debug!(%error, "could not unregister the worker");
    }
}

/// Deletes the rows that [`send`] has written.
pub(crate) async fn unregister(client: &impl Caller, worker_id: &str) -> Result<()> {
    call::rows(client, "unregister the worker", sql::WORKER_STOPS, &[&worker_id]).await.map(drop)
}

impl crate::client::Vtq {
    /// Unregisters a worker that was dropped, and so could not unregister itself. For `vtq start`.
    #[doc(hidden)]
    pub async fn worker_left(&self, worker_id: &str) -> Result<()> {
        let ask = |shard: Self| async move {
            let client = shard.client().await?;
            client.bounded("unregister the worker", unregister(&*client, worker_id)).await
        };
        self.on_present(ask).await.map(drop)
    }
}
