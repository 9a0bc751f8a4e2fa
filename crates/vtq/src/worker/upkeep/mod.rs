//! The worker's periodic writes, on the settler's connection: `renew.rs` extends its leases, `heartbeat.rs`
//! reports that it is alive, `progress.rs` stores its handlers' progress, `stuck.rs` reports those that are stuck,
//! `outcome_errors.rs` reports that outcomes cannot be recorded, `stop.rs` records its shutdown, and `stats.rs`
//! sends its statistics. `isolation.rs` shows that it isolates a suspect, and `unavailable.rs` that a handler is unavailable.
//! `declarations.rs` stores what its application declares.

mod declarations;
pub(super) mod heartbeat;
mod isolation;
mod outcome_errors;
mod progress;
pub(super) mod renew;
mod stats;
mod stop;
mod stuck;
mod unavailable;

use tokio::time::{Interval, MissedTickBehavior};

use crate::worker::connection::Session;
use crate::worker::shared::idle::KEEP_CONNECTIONS;
use crate::worker::shared::state::Shared;
use crate::worker::upkeep::declarations::RecordedDeclarations;
use crate::worker::upkeep::heartbeat::Heartbeat;
use crate::worker::upkeep::isolation::RecordedIsolation;
use crate::worker::upkeep::outcome_errors::OutcomeErrors;
use crate::worker::upkeep::renew::Renewal;
use crate::worker::upkeep::stuck::StuckHandlers;
use crate::worker::upkeep::unavailable::UnavailableHandlers;

/// The state of the periodic writes.
#[derive(Debug)]
pub(super) struct Upkeep {
    /// Ticks whenever something may be due.
    pub(super) clock: Interval,
    renewal: Renewal,
    heartbeat: Heartbeat,
    declarations: RecordedDeclarations,
    stuck: StuckHandlers,
    outcome_errors: OutcomeErrors,
    unavailable: UnavailableHandlers,
    pub(super) isolation: RecordedIsolation,
}

impl Upkeep {
    pub(super) fn new(shared: &Shared) -> Self {
        Self {
            clock: clock(shared),
            renewal: Renewal::default(),
            heartbeat: Heartbeat::default(),
            declarations: RecordedDeclarations::default(),
            stuck: StuckHandlers::default(),
            outcome_errors: OutcomeErrors::default(),
            unavailable: UnavailableHandlers::default(),
            isolation: RecordedIsolation::default(),
        }
    }

    /// Runs the writes that are due.
    pub(super) async fn run(&mut self, shared: &Shared, session: &mut Session) {
        self.renewal.tick(shared, session).await;
        stop::record(shared, session).await;
        self.heartbeat.tick(shared, session).await;
        self.declarations.tick(shared, session).await;
        self.stuck.tick(shared, session).await;
        self.outcome_errors.tick(shared, session).await;
        self.unavailable.tick(shared, session).await;
        self.isolation.tick(shared, session).await;
        progress::flush(shared, session).await;
        stats::flush(shared, session).await;
        session.close_if_large();
        if shared.is_dormant() {
            session.disconnect();
            shared.vtq.close_idle_connections(KEEP_CONNECTIONS);
        }
        // A queue that was added may have a shorter visibility timeout.
        if self.clock.period() != Renewal::interval(shared) {
            self.clock = clock(shared);
        }
    }

    /// Sends the remaining statistics and unregisters the worker.
    pub(super) async fn leave(self, shared: &Shared, session: &mut Session) {
        stats::flush_remaining(shared, session).await;
        heartbeat::leave(shared, session).await;
    }
}

fn clock(shared: &Shared) -> Interval {
    let mut clock = tokio::time::interval(Renewal::interval(shared));
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    clock
}
