//! Tells the worker how many jobs its processes could start, so that it reads no job that would have to wait for one.

use std::time::{Duration, Instant};

use vtq::events;
use vtq::worker::{Availability, Readiness};

use super::sharing::Sharing;
use super::{Remote, State};
use crate::runner::log::Line;

/// How long the log waits for a process before it is printed too.
const PRINT_AFTER: Duration = Duration::from_secs(3);

impl State {
    fn readiness(&self, sharing: Sharing, now: Instant) -> Readiness {
        let accepting = || self.processes.iter().filter(|process| process.accepts_calls());
        match sharing {
            _ if accepting().count() == 0 && self.is_recycling => Readiness::Limited(0),
            _ if accepting().count() == 0 => Readiness::Missing,
            _ if accepting().all(|process| process.pulse.is_silent(now)) => Readiness::Blocked,
            Sharing::Many => Readiness::Ready,
            // A free slot then has a free process, so the worker can prefetch.
            Sharing::OneAtATime { slots }
                if accepting().filter(|process| !process.has_stuck_job()).count() >= slots =>
            {
                Readiness::Ready
            }
            _ => Readiness::Limited(accepting().filter(|process| !process.has_job()).count()),
        }
    }
}

impl Remote {
    pub(crate) fn availability(&self) -> &Availability {
        &self.0.availability
    }

    /// Reports the handler as unavailable, unless another process accepts jobs.
    pub(super) fn note_failed_start(&self, why: &str) {
        let state = self.state();
        if !state.processes.iter().any(|process| process.accepts_calls()) {
            self.0.availability.set_error(why, Instant::now());
        }
    }

    /// Call this when a process has got or finished a job.
    pub(super) fn publish_free_processes(&self, state: &mut State) {
        if self.0.sharing != Sharing::Many {
            self.publish_readiness(state);
        }
    }

    /// Tells the worker whether it may read, and logs why it has stopped.
    pub(super) fn publish_readiness(&self, state: &mut State) {
        let now = Instant::now();
        let readiness = state.readiness(self.0.sharing, now);
        self.0.readiness.send_if_modified(|last| std::mem::replace(last, readiness) != readiness);
        if readiness != Readiness::Missing {
            self.0.availability.set_available();
        }
        let is_missing = readiness == Readiness::Missing && !state.is_closed && !self.0.shutdown.has_begun();
        match (is_missing, state.missing_since) {
            (true, None) => {
                self.0.log.emit(Line::of(events::PROCESS_MISSING));
                state.missing_since = Some(now);
            }
            (true, Some(since)) if now >= since + PRINT_AFTER => {
                self.0.log.print_undelivered(self.0.outbox.unprinted())
            }
            (false, Some(_)) if readiness != Readiness::Missing => {
                self.0.log.emit(Line::of(events::PROCESS_READY));
                state.missing_since = None;
            }
            _ => {}
        }
    }
}
