//! The listener: LISTEN on a connection of its own, and proof that it hears.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_postgres::Notification;

use crate::connect::{NamingClient, Vtq, is_direct};
use crate::error::{Error, Result, chain};
use crate::sql;
use crate::sql::call;
use crate::worker::builder::WakeUp;
use crate::worker::connection::{RetryDelay, wait_to_connect};
use crate::worker::event::WorkerEvent;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// How long the proof may take. A pooler in transaction mode accepts LISTEN, but notifications never arrive.
const PROOF_LIMIT: Duration = Duration::from_secs(5);
/// After how long without a notification a listener proves again that it would hear one.
const PROVE_EVERY: Duration = Duration::from_secs(90);

/// The listener's loop: connect, LISTEN, prove it, and only then wake the fetcher, so that nothing that was sent in
/// between is missed.
pub(super) async fn run(shared: Arc<Shared>) {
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
            ended = listen(&shared, &vtq, &mut retry_delay, &mut status) => ended,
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

/// What the listener has said of itself.
#[derive(Default)]
struct Status {
    state: State,
    /// Whether a connection that heard has ever broken.
    was_cut: bool,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum State {
    /// It connects, and has reported no trouble.
    #[default]
    Connecting,
    Hearing,
    /// It has reported that it is deaf.
    Deaf,
}

impl Status {
    fn hearing(&mut self, shared: &Shared) {
        shared.set_hearing(true);
        if self.state == State::Deaf {
            shared.events.emit(WorkerEvent::ListenerHears);
        }
        self.state = State::Hearing;
    }

    fn broken(&mut self, shared: &Shared, error: &Error) {
        match self.state {
            State::Deaf => {}
            // Some networks cut an idle connection every minute, and it is made anew at once: only the first cut is reported.
            State::Hearing if self.was_cut => self.state = State::Connecting,
            State::Hearing | State::Connecting => {
                self.was_cut |= self.state == State::Hearing;
                self.state = State::Deaf;
                shared.set_hearing(false);
                shared.events.emit(WorkerEvent::ListenerDeaf { reason: chain(error) });
                // A fetcher that sleeps relies on notifications: it is woken, and polls from now on.
                shared.wake.up(WakeReason::Missed);
            }
        }
    }
}

/// Listens until the connection breaks.
async fn listen(shared: &Shared, vtq: &Vtq, retry_delay: &mut RetryDelay, status: &mut Status) -> Result<()> {
    let (client, mut heard) = vtq.dedicated().await?.spawn();
    let own = format!("vtq:{}", shared.worker_id.rsplit(':').next().unwrap_or_default());
    let mut channels: Vec<String> = shared.queues.iter().map(|served| served.channel.clone()).collect();
    channels.extend([own.clone(), sql::SCHEDULES.into()]);
    let statement = sql::listen(&channels);
    // Without a limit, a pooler that has no server for it would leave the worker believing that it hears.
    let listening = tokio::time::timeout(PROOF_LIMIT, client.batch_execute(&statement)).await;
    listening
        .map_err(|_| Error::timeout("listen", PROOF_LIMIT))?
        .map_err(|error| Error::db("listen", &error))?;
    prove(&shared.vtq, &own, &mut heard).await?;
    *retry_delay = RetryDelay::to_connect();
    status.hearing(shared);
    shared.wake.up(WakeReason::Missed);
    shared.schedules_changed.notify_one();
    loop {
        match tokio::time::timeout(PROVE_EVERY, heard.recv()).await {
            Ok(Some(notification)) if notification.channel() == own => {}
            Ok(Some(notification)) if notification.channel() == sql::SCHEDULES => {
                shared.schedules_changed.notify_one()
            }
            Ok(Some(notification)) => shared.notified(notification.channel()),
            Ok(None) => return Err(Error::unavailable("the listener's connection broke")),
            Err(_) => {
                prove(&shared.vtq, &own, &mut heard).await?;
                // While it waited for its own notification, the proof may have passed over one of a queue or of a
                // schedule.
                shared.wake.up(WakeReason::Missed);
                shared.schedules_changed.notify_one();
            }
        }
    }
}

/// Tells whether a session hears its own notifications, which it does not behind a pooler of transactions.
pub(crate) async fn hears(vtq: &Vtq) -> Result<bool> {
    // A pooler may let a statement wait for a server without any limit.
    let limit = PROOF_LIMIT * 2;
    tokio::time::timeout(limit, hears_itself(vtq))
        .await
        .unwrap_or_else(|_| Err(Error::timeout("listen", limit)))
}

async fn hears_itself(vtq: &Vtq) -> Result<bool> {
    let (client, mut heard) = vtq.dedicated().await?.spawn();
    if is_direct(&client).await.map_err(|error| Error::db("ask who answers", &error))? {
        return Ok(true);
    }
    // A pooler is in between. It may still keep one session for this connection, so that notifications arrive.
    let own = format!("vtq:{:08x}", rand::random::<u32>());
    let channels = sql::listen(std::slice::from_ref(&own));
    client.batch_execute(&channels).await.map_err(|error| Error::db("listen", &error))?;
    let notifier = vtq.session().await?;
    // A server that does not answer proves nothing.
    let notified = tokio::time::timeout(PROOF_LIMIT, notify(&notifier, &own)).await;
    notified.map_err(|_| Error::timeout("notify the listener", PROOF_LIMIT))??;
    match tokio::time::timeout(PROOF_LIMIT, hear(&own, &mut heard)).await {
        Ok(proof) => proof.map(|()| true),
        Err(_) => Ok(false),
    }
}

/// Makes sure that the listener hears.
///
/// Another connection sends the notification. A pooler may run a statement of the listener's own connection in the
/// session that listens, and hand the notification over with the answer, although it drops one that comes later. The
/// other connection goes to the worker's address, not to the listener's, which may be that of another database.
async fn prove(vtq: &Vtq, own: &str, heard: &mut mpsc::Receiver<Notification>) -> Result<()> {
    let notifier = vtq.session().await?;
    let proof = async {
        notify(&notifier, own).await?;
        hear(own, heard).await
    };
    tokio::time::timeout(PROOF_LIMIT, proof).await.unwrap_or_else(|_| {
        Err(Error::unavailable(
            "the listener does not hear a notification of its worker within 5 s: is a pooler in between, or its \
             address that of another database? Give it a direct address, or poll only",
        ))
    })
}

async fn notify(notifier: &NamingClient, own: &str) -> Result<()> {
    call::rows(notifier, "notify the listener", sql::NOTIFY, &[&own]).await.map(drop)
}

async fn hear(own: &str, heard: &mut mpsc::Receiver<Notification>) -> Result<()> {
    while let Some(notification) = heard.recv().await {
        if notification.channel() == own {
            return Ok(());
        }
    }
    Err(Error::unavailable("the listener's connection broke"))
}
