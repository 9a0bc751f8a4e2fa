//! The settler: records outcomes in batches, and lengthens leases in between, all on one connection, so that two
//! statements over the same rows never wait for each other.
//!
//! An outcome passes four files, in this order:
//!
//! | file | what happens there |
//! |---|---|
//! | `gather.rs` | it waits a moment for others, to share their commit |
//! | `backlog.rs` | it is kept with those of its queue until the database has taken it |
//! | `record.rs` | it is written: acks and releases as a batch, the others one by one in `failures.rs` |
//! | `finish.rs` | its delivery is counted, reported and forgotten |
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
use tokio::time::{Instant, MissedTickBehavior, sleep};

use crate::worker::connection::{SETTLE, Session};
use crate::worker::settle::backlog::Backlog;
use crate::worker::settle::heartbeat::Heartbeat;
use crate::worker::settle::record::BATCH;
use crate::worker::settle::sign_of_life::SignOfLife;
use crate::worker::shared::report::{Report, Starting};
use crate::worker::shared::state::Shared;

/// How soon outcomes are tried again at the worker's end, which does not wait long for a database that is away.
const RETRY_WHEN_CLOSING: Duration = Duration::from_millis(50);

/// The settler's loop. Ends once `shared.close` is given and all outcomes are recorded.
pub(crate) async fn run(shared: Arc<Shared>, mut reports: mpsc::UnboundedReceiver<Report>) {
    let mut settler = Settler::new(&shared);
    let mut ticks = tokio::time::interval(Heartbeat::interval(&shared));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let retry_in = settler.backlogs.iter().filter_map(Backlog::due_in).min();
        let mut received = Vec::new();
        tokio::select! {
            biased;
            _ = ticks.tick() => settler.tick().await,
            _ = reports.recv_many(&mut received, BATCH) => {
                gather::gather(&shared, &mut received, &mut reports, settler.last_batch_at).await;
                settler.accept(received);
            }
            () = sleep(retry_in.unwrap_or_default()), if retry_in.is_some() => {}
            () = shared.close.cancelled() => {
                if settler.backlogs.iter().all(Backlog::is_empty) && reports.is_empty() {
                    return settler.leave().await;
                }
                sleep(RETRY_WHEN_CLOSING).await;
            }
        }
        settler.record().await;
    }
}

struct Settler<'a> {
    shared: &'a Shared,
    session: Session,
    /// One for each queue.
    backlogs: Vec<Backlog>,
    /// Suspects that wait until their start is recorded.
    starting: Vec<Starting>,
    last_batch_at: Option<Instant>,
    heartbeat: Heartbeat,
    sign_of_life: SignOfLife,
}

impl<'a> Settler<'a> {
    fn new(shared: &'a Arc<Shared>) -> Self {
        Self {
            shared,
            session: Session::new(shared.clone(), SETTLE),
            backlogs: (0..shared.queues.len()).map(Backlog::new).collect(),
            starting: Vec::new(),
            last_batch_at: None,
            heartbeat: Heartbeat::default(),
            sign_of_life: SignOfLife::default(),
        }
    }

    async fn tick(&mut self) {
        self.heartbeat.tick(self.shared, &mut self.session).await;
        self.sign_of_life.tick(self.shared, &mut self.session).await;
        figures::hand_in(self.shared, &mut self.session).await;
    }

    fn accept(&mut self, reports: Vec<Report>) {
        self.last_batch_at = Some(Instant::now());
        for report in reports {
            match report {
                Report::Ended(ended) => {
                    breaker::on_end(self.shared, &ended);
                    self.backlogs[ended.queue].push(ended);
                }
                Report::Starting(suspect) => self.starting.push(suspect),
            }
        }
    }

    async fn record(&mut self) {
        for backlog in &mut self.backlogs {
            backlog.settle(self.shared, &mut self.session).await;
        }
        // Suspects come last: the messages that were given back for them must be recorded as such before they start.
        heartbeat::record_starts(self.shared, &mut self.session, &mut self.starting).await;
    }

    async fn leave(mut self) {
        figures::hand_in_last(self.shared, &mut self.session).await;
        sign_of_life::leave(self.shared, &mut self.session).await;
    }
}
