//! The settler: records outcomes in batches. The worker's upkeep runs in between on the same connection, so that an outcome
//! and a renewal never wait for each other's rows.
//!
//! An outcome passes four files, in this order:
//!
//! | file | step |
//! |---|---|
//! | `gather.rs` | waits briefly for other outcomes, so that they share a commit |
//! | `backlog.rs` | buffers it per queue until the database has recorded it |
//! | `record.rs` | writes it, and converts the result to an [`Ending`](crate::worker::Ending) |
//! | `finish.rs` | reports, counts and removes its delivery |
//!
//! `breaker.rs` also reports each outcome to the queue's circuit breaker. `batches.rs` then ends the batches whose last
//! member is done.

mod backlog;
mod batches;
mod breaker;
mod finish;
mod gather;
mod record;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::worker::connection::{Part, Session};
use crate::worker::settle::backlog::Backlog;
use crate::worker::settle::batches::Finisher;
use crate::worker::settle::gather::gather;
use crate::worker::settle::record::BATCH;
use crate::worker::shared::report::Report;
use crate::worker::shared::state::Shared;
use crate::worker::upkeep::{Upkeep, renew};

/// The retry interval at shutdown. It is short, because the worker does not wait long for an unavailable database.
const RETRY_WHEN_CLOSING: Duration = Duration::from_millis(50);

/// The settler's loop. Ends once `shared.close` is cancelled and all outcomes are recorded.
pub(crate) async fn run(shared: Arc<Shared>, mut reports: mpsc::UnboundedReceiver<Report>) {
    let mut session = Session::new(shared.clone(), Part::Settle);
    let mut upkeep = Upkeep::new(&shared);
    let mut finisher = Finisher::new();
    let mut backlogs: Vec<Backlog> = Vec::new();
    let mut suspects = Vec::new();
    let mut last_batch_at = None;
    loop {
        let retry_in = backlogs.iter().filter_map(Backlog::due_in).chain(finisher.due_in()).min();
        let mut received = Vec::new();
        tokio::select! {
            biased;
            _ = upkeep.clock.tick() => upkeep.run(&shared, &mut session).await,
            _ = reports.recv_many(&mut received, BATCH) => {
                gather(&shared, &mut received, &mut reports, last_batch_at).await;
                last_batch_at = Some(Instant::now());
            }
            () = sleep(retry_in.unwrap_or_default()), if retry_in.is_some() => {}
            () = shared.close.cancelled() => {
                if backlogs.iter().all(Backlog::is_empty) && reports.is_empty() {
                    finisher.flush(&shared, &mut session).await;
                    return upkeep.leave(&shared, &mut session).await;
                }
                sleep(RETRY_WHEN_CLOSING).await;
            }
        }

        backlogs.extend(shared.queues.indexes().skip(backlogs.len()).map(Backlog::new));
        for report in received {
            match report {
                Report::Ended(ended) => {
                    breaker::on_end(&shared, &ended);
                    backlogs[ended.queue].push(ended);
                }
                Report::Starting(suspect) => suspects.push(suspect),
                Report::IsolationWanted(answer) => {
                    // This fails if the suspect has given up waiting. It then reports the end.
                    let _ = answer.send(upkeep.isolation.begin(&shared, &mut session).await);
                }
                Report::IsolationEnded => upkeep.isolation.end(&shared, &mut session).await,
            }
        }
        for backlog in &mut backlogs {
            backlog.settle(&shared, &mut session).await;
        }
        // Suspects come last, because the releases of the other messages must be recorded before a suspect starts.
        renew::record_starts(&shared, &mut session, &mut suspects).await;
        finisher.run(&shared, &mut session).await;
    }
}
