//! The engine. It has a dedicated thread and runtime, so that a blocking handler cannot stop lease renewal.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::dispatcher::{Dispatch, set_default};
use tracing::subscriber::NoSubscriber;

use crate::admin::queues;
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::migrate::SchemaState;
use crate::shards::reach::identity;
use crate::worker::attempt::{Attempt, CancelCause, Event, Location};
use crate::worker::builder::check_renew_interval;
use crate::worker::connection::{RetryDelay, wait_to_connect};
use crate::worker::event::WorkerEvent;
use crate::worker::lending::Lender;
use crate::worker::mutex::lock;
use crate::worker::shared::report::Report;
use crate::worker::shared::served::QueueSetting;
use crate::worker::shared::state::{Shard, Shared};
use crate::worker::shared::stopped::Stopped;
use crate::worker::shared::wake::WakeReason;
use crate::worker::upkeep::heartbeat;
use crate::worker::{fetch, listen, maintain, schedule, settle, watch};

/// The minimum time allowed for recording the last outcomes, even if the drain timeout has expired.
const FINAL_SETTLE_LIMIT: Duration = Duration::from_secs(10);
/// How long a process may take to end after the grace period. It first gets a second to exit by itself.
const KILL_LIMIT: Duration = Duration::from_secs(2);
/// How often to check a database that has not joined the shards yet. That state may last for an entire rollout.
const JOIN_POLL: Duration = Duration::from_secs(2);

/// Runs the engine until the worker stops and all outcomes are recorded. Dropping the future aborts it.
pub(super) async fn run(shared: Arc<Shared>, reports: mpsc::UnboundedReceiver<Report>) -> Result<Stopped> {
    let abandon = CancellationToken::new();
    let (done, ended) = oneshot::channel();
    let _abandon_when_dropped = abandon.clone().drop_guard();
    let _owner = Owner(shared.clone());
    let subscriber = tracing::dispatcher::get_default(Dispatch::clone);
    thread::Builder::new()
        .name("vtq-engine".into())
        .spawn(move || {
            // Inherit the caller's log subscriber, which may be thread-local, as in tests. If there is none yet, set
            // none, so that a global subscriber installed later still works.
            let _logging = (!subscriber.is::<NoSubscriber>()).then(|| set_default(&subscriber));
            let runtime = Builder::new_current_thread().enable_all().build();
            let result = match runtime {
                Ok(runtime) => runtime.block_on(async {
                    tokio::select! {
                        result = serve(shared, reports) => result,
                        () = abandon.cancelled() => Err(Error::unavailable("the worker was dropped")),
                    }
                }),
                Err(error) => Err(Error::config("the engine's runtime cannot be built").with_source(error)),
            };
            // Fails when the worker was dropped: the receiver is gone then.
            let _ = done.send(result);
        })
        .map_err(|error| Error::config("the engine's thread cannot be started").with_source(error))?;
    ended.await.unwrap_or_else(|_| Err(Error::unavailable("the engine's thread panicked")))
}

/// Ends the handlers when the engine has ended or is dropped.
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.orphan_all();
    }
}

async fn serve(shared: Arc<Shared>, reports: mpsc::UnboundedReceiver<Report>) -> Result<Stopped> {
    if !prepare(&shared).await? {
        return Ok(*shared.tally());
    }
    shared.events.emit(WorkerEvent::Started { worker_id: shared.worker_id.clone() });
    for served in shared.queues.iter() {
        served.emit_pause(None, &shared.events);
    }
    let settler = tokio::spawn(settle::run(shared.clone(), reports));
    let lender = Arc::<Lender>::default();
    let listener = tokio::spawn(listen::run(shared.clone(), lender.clone()));
    let maintainer = tokio::spawn(maintain::run(shared.clone(), lender.clone()));
    let scheduler = tokio::spawn(schedule::run(shared.clone(), lender.clone()));
    let suspensions = tokio::spawn(watch_for_suspensions(shared.clone()));
    let attempts = tokio::spawn(watch::run(shared.clone()));
    let fetched = fetch::run(shared.clone(), lender).await;

    let drained_by = Instant::from_std(shared.step_requests.stopped_at()) + shared.settings.drain_timeout;
    drain(&shared).await;
    // Their leases are left to expire, which gives the process time to exit before their keys are free.
    let stuck_ct = shared.deliveries().attempts(|state| state.has_handler() && state.needs_outcome()).len();
    shared.tally().interrupted += stuck_ct as u64;
    shared.close.cancel();
    let left = drained_by.saturating_duration_since(Instant::now()).max(FINAL_SETTLE_LIMIT);
    if timeout(left, settler).await.is_err() {
        let unrecorded = shared.deliveries().len();
        shared.tally().unrecorded = unrecorded as u64;
    }
    for task in [&listener, &maintainer, &scheduler, &suspensions, &attempts] {
        task.abort();
    }
    let _ = tokio::join!(listener, maintainer, scheduler, suspensions, attempts);
    if shared.settings.is_once && fetched.is_ok() && shared.tally().unrecorded == 0 {
        maintain::catch_up(&shared).await;
    }
    // The statements that the aborted tasks left running still have to be cancelled on the server, which needs this
    // runtime.
    Vtq::all_cancelled().await;
    fetched.map(|()| *shared.tally())
}

/// Checks periodically whether this process or its machine was suspended. It runs no SQL, so that a slow database is
/// not mistaken for a suspension.
async fn watch_for_suspensions(shared: Arc<Shared>) {
    const MIN_INTERVAL: Duration = Duration::from_millis(10);
    const MAX_INTERVAL: Duration = Duration::from_secs(1);
    loop {
        tokio::time::sleep((shared.renew_interval() / 4).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
        shared.suspensions.check(shared.half_lease());
    }
}

/// Waits for the database, and checks the schema and the queues, whose errors are permanent. Returns `false` if the
/// worker stops first.
async fn prepare(shared: &Arc<Shared>) -> Result<bool> {
    let mut retry_delay = RetryDelay::to_connect();
    loop {
        let reached = shared.vtq.reached();
        match check(shared).await {
            Ok(false) if shared.settings.is_once => return Ok(false),
            Ok(false) => {
                shared.connectivity.down(
                    "start",
                    &Error::unavailable("the database has not joined the shards yet: run `vtq shards join`"),
                );
                shared.stop.run_until_cancelled(tokio::time::sleep(JOIN_POLL)).await;
            }
            Ok(true) => {
                shared.connectivity.up("start");
                return Ok(true);
            }
            Err(error) if error.is_retryable() => shared.connectivity.down("start", &error),
            Err(error) => return Err(error),
        }
        tokio::select! {
            () = shared.stop.cancelled() => return Ok(false),
            () = wait_to_connect(shared, &mut retry_delay, reached) => {}
        }
    }
}

/// Runs the startup checks once. Returns `false` if the database has not joined the other shards yet.
async fn check(shared: &Arc<Shared>) -> Result<bool> {
    // Open a connection on this runtime: the pool's connections belong to the caller's runtime.
    let client = shared.vtq.session().await?;
    let limit = shared.vtq.statement_limit();
    if let Some(Shard { position, all, .. }) = &shared.shard
        && let Some(list) = all.list()
    {
        let joined = list.joined();
        let found = client.bounded(limit, "look up the shard", identity(&client)).await?;
        list.learn(*position, found.as_ref(), joined)?;
        if found.is_none() && *position > 0 {
            return Ok(false);
        }
    }
    let answer = client.bounded(limit, "look up the queues", async {
        if crate::migrate::schema_state(&client).await? == SchemaState::Behind {
            return Err(Error::new(
                ErrorKind::NotMigrated,
                "the database has no vtq schema, or an older one: run `vtq migrate`",
            ));
        }
        heartbeat::send(shared, &client, &shared.queue_names()).await
    });
    let settings = answer.await?;
    let mut checked = check_queues(shared, &settings);
    if checked.is_err() {
        let is_missing = |name: &str| !settings.contains_key(name);
        let missing: Vec<_> =
            shared.queues.iter().filter(|served| is_missing(served.name.as_str())).collect();
        // If the queue was renamed, the database's own error gives the new name.
        if let [one] = *missing
            && let Ok(Err(error)) = timeout(limit, queues::options(&client, &one.name)).await
            && error.kind() == ErrorKind::QueueNotFound
        {
            checked = Err(error);
        }
        // The worker has registered but will not run, so `vtq status` must not list it. If unregistering fails, still
        // report the original error, because the worker's row expires automatically.
        let _ = timeout(limit, heartbeat::unregister(&client, &shared.worker_id)).await;
    }
    checked.map(|()| true)
}

fn check_queues(shared: &Shared, settings: &HashMap<String, QueueSetting>) -> Result<()> {
    let mut missing = Vec::new();
    for served in shared.queues.iter() {
        match settings.get(served.name.as_str()) {
            Some(setting) => *lock(&served.setting) = setting.clone(),
            None => missing.push(served.name.to_string()),
        }
    }
    if !missing.is_empty() {
        let sentence = match missing.as_slice() {
            [one] => format!("queue \"{one}\" does not exist"),
            many => format!("queues \"{}\" do not exist", many.join("\", \"")),
        };
        return Err(Error::new(ErrorKind::QueueNotFound, sentence).with_queues(missing));
    }
    if let Some(renew_interval) = shared.settings.renew_interval {
        for (position, served) in shared.queues.iter().enumerate() {
            check_renew_interval(&served.name, renew_interval, shared.visibility_timeout(position))?;
        }
    }
    Ok(())
}

/// Releases unstarted messages, waits for running handlers, and cancels them after the drain timeout. Renewals continue.
async fn drain(shared: &Arc<Shared>) {
    shared.release_waiting(None, "not started before shutdown");
    let running = shared.deliveries().attempts(Attempt::is_awaited).len();
    shared.events.emit(WorkerEvent::Stopping { running });
    wait_for_runs(shared, shared.settings.drain_timeout).await;

    shared.apply_to_all(Attempt::is_awaited, Event::Cancel(CancelCause::Shutdown));
    let can_kill = shared.capsules.iter().any(|pool| pool.location == Location::Supervised);
    let margin = Duration::from_millis(500) + KILL_LIMIT * u32::from(can_kill);
    wait_for_runs(shared, shared.settings.grace + margin).await;
    // A handler that blocks its thread cannot be dropped, but its message is still released.
    shared.apply_to_all(Attempt::is_awaited, Event::Abandon);
}

async fn wait_for_runs(shared: &Shared, limit: Duration) {
    let until = Instant::now() + limit;
    while !shared.deliveries().attempts(Attempt::is_awaited).is_empty() {
        let Some(left) = until.checked_duration_since(Instant::now()) else { return };
        let _ =
            timeout(left.min(Duration::from_millis(100)), shared.wake.wait(&[WakeReason::SlotFree])).await;
    }
}
