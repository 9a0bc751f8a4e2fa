//! The demo's handler, and the process that it runs in.
//!
//! A message's role depends only on its id. A crash also interrupts the worker's other messages. The first crash comes
//! before any last attempt, and the others come after the rest of the work, so each run of the sample has every outcome.

use std::io::Read;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::sync::oneshot;
use vtq::admin::Exact;
use vtq::worker::{Capsule, Outcome, handler_fn};
use vtq::{Failure, Message, MessageId, Queue, Worker};

use super::database::QUEUE;
use super::watch::POLL_INTERVAL;
use crate::args::Global;
use crate::exit::Exit;
use crate::support::metrics::live_count;

/// The worker's concurrency.
pub(super) const SLOTS: u32 = 5;

/// The message that kills its worker on its first delivery.
const KILLS_ONCE: MessageId = 7;

/// The message that always kills its worker is this far from the last id, so that the first crash does not interrupt it.
const KILLER_FROM_END: MessageId = 3;

/// A crash counts as an attempt only after a heartbeat has reported the run as started. So heartbeats are frequent, and
/// the handler waits for a few before it kills its process.
const HEARTBEAT: Duration = Duration::from_millis(100);
const BEFORE_THE_KILL: Duration = Duration::from_millis(250);

/// The longest wait for the other messages. One that must run in isolation cannot start until the wait has ended.
const MAX_WAIT_FOR_OTHERS: Duration = Duration::from_secs(20);

/// The handler's behaviour for a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Succeeds,
    /// Fails this many times, and then succeeds.
    Fails(i32),
    FailsAlways,
    FailsForGood,
    DefersOnce,
    KillsOnce,
    KillsAlways,
}

impl Role {
    /// The role of a message, in a queue whose last message has the id `last`.
    fn of(id: MessageId, last: MessageId) -> Self {
        // Fibonacci hashing (Knuth, The Art of Computer Programming, volume 3, section 6.4): ids in a row spread
        // evenly, so that a short file sees each kind too.
        match (id, (id.unsigned_abs().wrapping_mul(0x9E37_79B9_7F4A_7C15)) >> 58) {
            (KILLS_ONCE, _) => Self::KillsOnce,
            (id, _) if id > KILLS_ONCE && id == last - KILLER_FROM_END => Self::KillsAlways,
            (_, 1..=3) => Self::FailsAlways,
            (_, 15..=16) => Self::FailsForGood,
            (_, 21..=23) => Self::DefersOnce,
            (_, 30..=35) => Self::Fails(1),
            (_, 52..=54) => Self::Fails(2),
            _ => Self::Succeeds,
        }
    }
}

/// Runs a worker until standard input is closed, which happens when the demo finishes or is killed.
pub(super) async fn work(global: &Global, pace: Duration) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let queue = vtq.queue(QUEUE)?;
    // All messages are sent before the first worker starts, so every worker sees the same last message.
    let sent = queue.metrics(Exact::No).await?.sent_total.unwrap_or_default();
    let handler = handler_fn(move |message, _| handle(queue.clone(), message, sent.cast_signed(), pace));
    let capsule = Capsule::new([QUEUE], handler).concurrency(SLOTS as usize);
    let worker = Worker::builder(&vtq).capsule(capsule).heartbeat(HEARTBEAT).build()?;
    worker.run(end_of_input()).await?;
    Ok(Exit::Done)
}

async fn end_of_input() {
    let (sender, receiver) = oneshot::channel::<()>();
    // Use a dedicated thread, because the runtime's shutdown would wait for a pending read that may never
    // return.
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        drop(sender);
    });
    let _ = receiver.await;
}

async fn handle(queue: Queue, message: Message, last: MessageId, pace: Duration) -> Result<Outcome, Failure> {
    let id = message.id();
    let body: Value = message.decode()?;
    let event = body.get("event").and_then(Value::as_str).unwrap_or("message").to_owned();
    // Sleep for 0.5 to 1.5 times the pace.
    tokio::time::sleep(pace.mul_f64(0.5 + f64::from(id.rem_euclid(8) as u8) / 7.0)).await;
    // A redriven message succeeds, as if the outage were over.
    let is_redriven = message.header::<u32>("vtq_redrives").is_ok_and(|redrives| redrives.is_some());
    match Role::of(id, last) {
        Role::FailsAlways if is_redriven => Ok(Outcome::Done),
        Role::Fails(times) if message.attempt <= times => Err(unavailable()),
        Role::FailsAlways => Err(unavailable()),
        Role::FailsForGood => Err(Failure::permanent(format!("HTTP 422: unknown event `{event}`"))
            .class("TrackerRejected")
            .code("422")),
        Role::DefersOnce if message.lease.read_ct == 1 => Ok(Outcome::Deferred {
            delay: Duration::from_millis(500),
            reason: Some("tracker is busy".into()),
        }),
        Role::KillsOnce if message.lease.read_ct == 1 => die().await,
        Role::KillsAlways if message.lease.read_ct == 1 => {
            let _ = tokio::time::timeout(MAX_WAIT_FOR_OTHERS, wait_for_others(&queue)).await;
            die().await
        }
        Role::KillsAlways => die().await,
        _ => Ok(Outcome::Done),
    }
}

/// Waits until the caller's message is the only one in the queue.
async fn wait_for_others(queue: &Queue) {
    while !queue.metrics(Exact::Yes).await.is_ok_and(|metrics| live_count(&metrics) <= 1) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn unavailable() -> Failure {
    Failure::new("tracker returned 503")
        .class("TrackerUnavailable")
        .code("503")
        .detail("caused by: the tracker is down for maintenance")
}

/// Kills this process like the OOM killer: no destructor runs, and nothing is reported.
async fn die() -> ! {
    tokio::time::sleep(BEFORE_THE_KILL).await;
    let _ = kill(Pid::this(), Signal::SIGKILL);
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_covers_every_role() {
        let count = |role| (1..=77).filter(|&id| Role::of(id, 77) == role).count();

        assert_eq!(count(Role::KillsOnce), 1);
        assert_eq!(count(Role::KillsAlways), 1);
        for role in [Role::FailsAlways, Role::FailsForGood, Role::DefersOnce, Role::Fails(1), Role::Fails(2)]
        {
            assert!((2..=9).contains(&count(role)), "{role:?}: {}", count(role));
        }
    }
}
