//! Checks queues for work. Unlike a read, a check covers many queues, and leaves no plans in the server's memory.

use std::time::Instant;

use tokio_postgres::Row;

use crate::error::Result;
use crate::sql::wire::Interval;
use crate::sql::{self, call};
use crate::worker::fetch::fetcher::Fetcher;
use crate::worker::fetch::planner::Finding;
use crate::worker::shared::wake::News;

const WHAT: &str = "check the queues";
/// The most queues that one statement checks. A notified queue may have to wait for that statement.
const BLOCK: usize = 50;

impl Fetcher<'_> {
    /// Runs the due checks. A notification postpones the remaining blocks to the next round.
    pub(super) async fn check(&mut self) {
        for block in self.planner.due_checks(Instant::now()).chunks(BLOCK) {
            if self.check_block(block).await.is_none() || self.shared.has_heard() {
                return;
            }
        }
    }

    /// Returns `None` if the database is unavailable.
    async fn check_block(&mut self, block: &[usize]) -> Option<()> {
        let (shared, client) = (self.shared, self.connect().await?);
        let names = self.names(block.iter());
        let unsettled = self.names(block.iter().filter(|&&queue| self.planner.awaits_writers(queue)));
        let listener = shared.is_listening().then_some(&*shared.worker_id);
        self.note_try();
        let checking = async {
            let rows =
                call::rows(&*client, WHAT, sql::CHECK_QUEUES, &[&names, &listener, &unsettled]).await?;
            let time = rows.first().map(|row| call::column(row, "server_time", WHAT)).transpose()?;
            Ok((rows.iter().map(finding).collect::<Result<Vec<_>>>()?, time))
        };
        let findings = match shared.stop.run_until_cancelled(self.session.bounded(WHAT, checking)).await? {
            Ok((findings, time)) => {
                if let Some(time) = time {
                    self.session.set_server_time(time);
                }
                self.session.worked();
                findings
            }
            Err(error) if self.wait_if_outage(&error).await => return None,
            // The reads report the error, if it affects them too.
            Err(_) => vec![Finding { ready_ct: 1, ..Finding::default() }; block.len()],
        };
        let now = Instant::now();
        for (&queue, finding) in block.iter().zip(findings) {
            self.planner.after_check(queue, finding, now);
            if finding.ready_ct == 0 && finding.due_in.is_none() && !finding.is_blocked {
                self.session.stalls().end_renewal(queue);
            } else if self.readers[queue].expired_since(&self.session).is_some() {
                // The read first renews the leases that an outage has left about to expire.
                self.planner.note(queue, News::Unblocked, now);
            }
        }
        Some(())
    }
}

fn finding(row: &Row) -> Result<Finding> {
    Ok(Finding {
        ready_ct: call::column::<i32>(row, "ready_ct", WHAT)?.unsigned_abs() as usize,
        due_in: call::column::<Option<Interval>>(row, "due_in", WHAT)?.map(|due| due.0),
        is_blocked: call::column(row, "is_blocked", WHAT)?,
        is_announced: call::column(row, "is_announced", WHAT)?,
        is_written: call::column(row, "is_written", WHAT)?,
    })
}
