//! The data of the dead-letter page: the causes, the expanded cause and the current redrive.

use vtq::admin::{Cause, RedrivePhase};

use crate::redrive::{Redrive, awaits_continuation};
use crate::watch::{DlqSummary, Example, QueueSnapshot};

/// The data of the dead-letter page.
#[derive(Debug)]
pub(crate) struct PageData<'a> {
    pub(crate) queue: &'a QueueSnapshot,
    pub(crate) dlq_summary: &'a DlqSummary,
    /// The ID of the requested cause.
    pub(crate) asked: Option<&'a str>,
    pub(crate) example: Option<&'a Example>,
    /// Whether attempts still fail with the error of the expanded cause. `None` if that is unknown.
    pub(crate) is_still_failing: Option<bool>,
    pub(super) redrive: Option<&'a Redrive>,
}

impl<'a> PageData<'a> {
    pub(crate) fn new(
        queue: &'a QueueSnapshot,
        dlq_summary: &'a DlqSummary,
        asked: Option<&'a str>,
        redrive: Option<&'a Redrive>,
    ) -> Self {
        let data = Self { queue, dlq_summary, asked, example: None, is_still_failing: None, redrive: None };
        // The dead letters that it would continue with may have been purged.
        let is_shown =
            |redrive: &&Redrive| !awaits_continuation(redrive.phase) || data.has_dead_letters(redrive);
        Self { redrive: redrive.filter(is_shown), ..data }
    }

    /// Whether the queue has dead letters with the cause of a redrive, or any if it has no cause.
    pub(super) fn has_dead_letters(&self, redrive: &Redrive) -> bool {
        let is_retried = |cause: &Cause| redrive.cause().is_none_or(|own| own.cause == cause.cause);
        self.dlq_summary.causes.iter().any(is_retried)
    }

    /// Returns the causes, largest first. While a redrive empties a cause, that keeps its counts from the start.
    pub(super) fn causes(&self) -> Vec<&'a Cause> {
        let is_emptying = |redrive: &&Redrive| {
            redrive.phase == RedrivePhase::Running || (redrive.is_active() && !self.has_dead_letters(redrive))
        };
        let emptied = self.redrive.filter(is_emptying).and_then(Redrive::cause);
        let is_other = |cause: &&Cause| emptied.is_none_or(|emptied| emptied.cause != cause.cause);
        let mut causes: Vec<&Cause> =
            emptied.into_iter().chain(self.dlq_summary.causes.iter().filter(is_other)).collect();
        causes.sort_by_key(|cause| std::cmp::Reverse(cause.letters));
        causes
    }

    /// Returns the cause to expand. The requested one is preferred, then the redrive's, the last outage's and the
    /// largest.
    pub(crate) fn opened(&self) -> Option<&'a Cause> {
        let of_outage = || self.queue.outage.as_ref().and_then(|outage| self.dlq_summary.cause_of(outage));
        (self.asked.and_then(|id| self.listed(id)))
            .or_else(|| self.listed(self.redrive?.cause_id()))
            .or_else(of_outage)
            .or_else(|| self.causes().first().copied())
    }

    fn listed(&self, id: &str) -> Option<&'a Cause> {
        self.causes().into_iter().find(|cause| cause.cause == id)
    }

    /// Returns the redrive of this cause, if any.
    pub(super) fn redrive_of(&self, cause: &Cause) -> Option<&'a Redrive> {
        self.redrive.filter(|redrive| redrive.cause_id() == cause.cause)
    }

    /// Returns the redrive if it belongs to no cause of the list. Its cause is gone, or it has none.
    pub(super) fn unlisted_redrive(&self) -> Option<&'a Redrive> {
        self.redrive.filter(|redrive| self.listed(redrive.cause_id()).is_none())
    }
}
