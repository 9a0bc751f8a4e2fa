//! The fetcher works in rounds, and waits between them. `planner.rs` decides what is due, and the other files do the I/O.
//!
//! | file | question |
//! |---|---|
//! | `planner.rs` | Which queues are read or checked, and when? |
//! | `fetcher.rs` | What does a round do, and how many messages does it take? |
//! | `flight.rs` | Which reads share a round trip? |
//! | `signals.rs` | How does the worker ask for notifications, and send hints to other workers? |
//! | `check.rs` | Which queues have work? |
//! | `lookahead.rs` | When does a read need no check? |
//! | `discover.rs` | Which queues match the patterns? |
//! | `order.rs` | In which order does a worker pool read its queues? |
//! | `reader.rs` | Which statements does a read of one queue run? |
//! | `position.rs` | Where in the queue does it begin? |
//! | `accept.rs` | How do the messages reach the slots? |
//! | `probe.rs` | What is read while its circuit breaker is open? |
//! | `sweep.rs` | When is it swept? |
//! | `once.rs` | When does a worker that runs once stop? |

mod accept;
mod check;
mod discover;
mod fetcher;
mod flight;
mod lookahead;
mod once;
mod order;
mod planner;
mod position;
mod probe;
mod reader;
mod signals;
mod sweep;

use std::sync::Arc;

use crate::error::Result;
use crate::worker::fetch::fetcher::Fetcher;
use crate::worker::lending::Lender;
use crate::worker::shared::state::Shared;

/// The fetcher's loop. A shutdown interrupts any wait, but never a read, whose leased messages must be registered.
pub(super) async fn run(shared: Arc<Shared>, lender: Arc<Lender>) -> Result<()> {
    let mut fetcher = Fetcher::new(&shared, &lender);
    // Other tasks wait to borrow this connection.
    fetcher.connect().await;
    if shared.settings.is_once {
        return once::run(fetcher).await;
    }
    while !shared.stop.is_cancelled() {
        fetcher.round().await;
        fetcher.wait_for_round().await;
    }
    fetcher.leave().await;
    Ok(())
}
