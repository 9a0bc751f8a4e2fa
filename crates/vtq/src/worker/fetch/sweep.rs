//! Decides when to sweep a queue. A sweep dead-letters the messages that can no longer run.

use std::time::{Duration, Instant};

use crate::admin::maintain;
use crate::client::CachingClient;
use crate::error::Result;
use crate::worker::connection::Session;
use crate::worker::event::WorkerEvent;
use crate::worker::fetch::planner::{Read, ReadReport};
use crate::worker::shared::state::Shared;

/// The most messages that one sweep moves.
const MAX_SWEPT: u16 = 1000;
/// All workers together may spend a hundredth of the time on the sweeps of all queues.
const SHARE: u32 = 100;
/// Sweeps that find nothing get a smaller share, because a message that is sent during a sweep has to wait for it.
const SHARE_WHEN_EMPTY: u32 = 400;
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// The extra delay while reads drain the queue. Such a read already sweeps, in SQL.
const LONGER_IF_DRAINED: Duration = Duration::from_secs(120);

/// The sweep schedule of one queue.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
    due: Option<Instant>,
}

impl Sweeper {
    /// Whether to sweep after a read.
    pub(super) fn is_due(&mut self, read: Read, report: ReadReport) -> bool {
        let now = Instant::now();
        let has_backlog = report.is_full && read.is_in_series;
        // A pause or a limit ends a read before its own sweep.
        let may_have_expired = read.follows_check && (report.found == 0 || self.due.is_none());
        let longer = if has_backlog || may_have_expired { Duration::ZERO } else { LONGER_IF_DRAINED };
        *self.due.get_or_insert(now) + longer <= now
    }

    pub(super) async fn run(
        &mut self,
        shared: &Shared,
        queue: usize,
        session: &Session,
        client: &CachingClient,
    ) -> Result<()> {
        let (name, began) = (&shared.queues[queue].name, Instant::now());
        let dead =
            session.bounded("sweep", maintain::sweep(client, name, MAX_SWEPT)).await.map(|swept| swept.dead);
        let share = if matches!(dead, Ok(0)) { SHARE_WHEN_EMPTY } else { SHARE };
        let pollers = shared.pollers_of(queue);
        let wait = began.elapsed() * share * pollers * shared.queues.current_ct() as u32;
        self.due = Some(Instant::now() + wait.clamp(MIN_INTERVAL * pollers, MAX_INTERVAL));
        if let dead @ 1.. = dead? {
            shared.events.emit(WorkerEvent::Swept { queue: name.clone(), dead });
        }
        Ok(())
    }
}
