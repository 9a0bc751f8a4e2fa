//! The settler: records outcomes in batches, and lengthens leases in between, all on one connection, so that two
//! statements over the same rows never wait for each other.
//!
//! An outcome passes four files, in this order:
//!
//! | file | what happens there |
//! |---|---|
//! | `gather.rs` | it waits a moment for others, to share their commit |
//! | `backlog.rs` | it is kept with those of its queue until the database has taken it |
//! | `record.rs` | it is written: acks and releases as a batch, failures `failures.rs` |
//! | `finish.rs` | its delivery is counted, told of and forgotten |
//!
//! `elsewhere.rs` deals with messages that another session has locked or settled, and `breaker.rs` tells the circuit breaker.
//! By the clock, `heartbeat.rs` lengthens leases, `sign_of_life.rs` says that the worker lives, and `figures.rs` writes the
//! figures.

mod backlog;
mod breaker;
mod elsewhere;
mod failures;
mod figures;
mod finish;
mod gather;
mod heartbeat;
mod record;
pub(crate) mod sign_of_life;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use crate::worker::connection::{SETTLE, Session};
use crate::worker::settle::backlog::Backlog;
use crate::worker::settle::heartbeat::Heartbeat;
use crate::worker::settle::record::BATCH;
use crate::worker::settle::sign_of_life::SignOfLife;
use crate::worker::shared::ended::{Report, Starting};
use crate::worker::shared::state::Shared;

/// The settler's loop. Ends once `shared.close` is given and nothing is left, or when the database stays away after it.
pub(crate) async fn run(shared: Arc<Shared>, mut reports: mpsc::UnboundedReceiver<Report>) {
    let mut session = Session::new(shared.clone(), SETTLE);
    let mut backlogs: Vec<Backlog> = (0..shared.queues.len()).map(Backlog::new).collect();
    let mut ticks = tokio::time::interval(Heartbeat::interval(&shared));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut heartbeat = Heartbeat::default();
    let mut sign_of_life = SignOfLife::default();
    let mut starting: Vec<Starting> = Vec::new();
    let mut recorded_at = None;
    loop {
        let due_in = backlogs.iter().filter_map(Backlog::due_in).min();
        let mut received = Vec::new();
        let is_closing = tokio::select! {
                    biased;
                    _ = ticks.tick() => {
                        heartbeat.tick(&shared, &mut session).await;
        sign_of_life.tick(&shared, &mut session).await;
        figures::hand_in(&shared, &mut session).await;
                        false
                    }
                    _ = reports.recv_many(&mut received, BATCH) => false,
                    () = tokio::time::sleep(due_in.unwrap_or_default()), if due_in.is_some() => false,
                    () = shared.close.cancelled() => true,
                };
        gather::gather(&shared, &mut received, &mut reports, recorded_at).await;
        if !received.is_empty() {
            recorded_at = Some(tokio::time::Instant::now());
        }
        for report in received {
            match report {
                Report::Ended(ended) => {
                    breaker::on_end(&shared, &ended);
                    backlogs[ended.queue].push(ended);
                }
                Report::Starting(suspect) => starting.push(suspect),
            }
        }
        for backlog in &mut backlogs {
            backlog.settle(&shared, &mut session).await;
        }
        // Suspects come last: the messages that were given back for them must be recorded as such before they start.
        heartbeat::record_starts(&shared, &mut session, &mut starting).await;
        if is_closing && backlogs.iter().all(Backlog::is_empty) && reports.is_empty() {
            figures::hand_in_last(&shared, &mut session).await;
            sign_of_life::leave(&shared, &mut session).await;
            return;
        }
        if is_closing {
            // The next try comes soon, for the worker's end does not wait long for a database that is away. Messages
            // whose outcomes are not recorded by then come back by their visibility timeout.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
