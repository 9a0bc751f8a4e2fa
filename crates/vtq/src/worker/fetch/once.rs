//! The loop of a worker that runs once: it ends when it has done all there was.

use std::time::{Duration, Instant};

use crate::error::{Error, Result};
use crate::worker::fetch::Fetcher;

/// A worker that runs once waits for a message that is due within this time.
const A_MOMENT: Duration = Duration::from_millis(100);
/// How long it waits for such messages at the most. One that is due and yet not handed out is in the hands of another
/// session.
const LONGEST_END: Duration = Duration::from_secs(5);

impl Fetcher {
    /// Goes in rounds until nothing is left, a queue cannot be read, or the worker stops.
    pub(super) async fn run_once(&mut self) -> Result<()> {
        let shared = self.shared.clone();
        let mut empty_since = None;
        while !shared.stop.is_cancelled() {
            // A run that ends may make another message due. So the last round is one that began when nothing was running.
            let may_be_last = shared.flights().len() == 0;
            if may_be_last {
                // Otherwise each queue waits for its own time, and they are seldom due together.
                self.read_all_from_start();
            }
            let round = self.round().await;
            if let Some(error) = self.refusal.take() {
                return Err(error);
            }
            match empty_since {
                _ if !may_be_last || round.found > 0 || !round.is_drained => empty_since = None,
                None => empty_since = Some(Instant::now()),
                Some(since) if self.is_through(since).await => break,
                Some(_) => {}
            }
            shared.stop.run_until_cancelled(self.wait(round)).await;
        }
        Ok(())
    }

    /// An error that waiting cannot mend ends a worker that runs once.
    pub(crate) fn refuse(&mut self, error: Error) {
        if self.shared.settings.is_once && !error.is_retryable() {
            self.refusal = Some(error);
        }
    }

    /// Whether this is the end, when rounds have found nothing since then and nothing runs.
    ///
    /// One such round is not enough. It may have swept away what other messages waited for, or have found no room under
    /// a limit since another session was reading; and one admission does not reach every lane. So there is a second
    /// round, and then more for as long as the database knows of something that is due.
    async fn is_through(&mut self, since: Instant) -> bool {
        if since.elapsed() >= LONGEST_END {
            return true;
        }
        let answer = self.announce(Duration::ZERO).await;
        answer.is_some_and(|answer| answer.due_in.is_none_or(|due| due > A_MOMENT))
    }
}
