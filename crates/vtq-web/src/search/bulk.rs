//! Retries, cancels, moves or purges many messages, as one operation per queue that can be undone.

use chrono::{DateTime, Utc};
use vtq::admin::{MessageFilter, RedriveFilter, RedriveOptions, Undo};
use vtq::{Queue, QueueName};

use super::criteria::{Filter, Params, Search};
use crate::privileges::Action;

/// The number of messages per transaction.
const BATCH_SIZE: u16 = 1_000;

/// What to do with messages or dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Makes delayed and retrying messages due now, or returns dead letters to their queue.
    Retry,
    /// Cancels messages, or purges dead letters.
    Remove,
    Move(QueueName),
}

/// What an operation has changed so far.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) changed: u64,
    /// Matches that are in flight or locked, or whose unique key is in use.
    pub(crate) skipped: u64,
}

impl Tally {
    /// Returns the parameters from which a page reports an operation.
    pub(crate) fn report(&self, operation: &str) -> Params {
        Params::default().with("done", operation).with("changed", self.changed).with("skipped", self.skipped)
    }
}

impl Operation {
    /// The value of the form field `do`.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::Remove => "remove",
            Self::Move(_) => "move",
        }
    }

    /// The name of the action in the audit log.
    pub(crate) fn audit_name(&self, search: &Search) -> &'static str {
        match (self, search.is_dead()) {
            (Self::Retry, false) => "retry",
            (Self::Remove, false) => "cancel",
            (Self::Move(_), false) => "move",
            (Self::Retry | Self::Move(_), true) => "dlq_retry",
            (Self::Remove, true) => "dlq_purge",
        }
    }

    /// The queue to which messages are moved.
    pub(crate) fn target(&self) -> Option<&str> {
        match self {
            Self::Move(to) => Some(to.as_str()),
            Self::Retry | Self::Remove => None,
        }
    }

    /// Whether `vtq undo` reverses it. The earlier due time of a message is not kept.
    pub(crate) fn can_be_undone(&self, search: &Search) -> bool {
        search.is_dead() || *self != Self::Retry
    }

    /// What the database role must be permitted to do in the queue of the matches.
    pub(crate) fn action(&self, search: &Search) -> Action {
        match self {
            Self::Retry if search.is_dead() => Action::Retry,
            Self::Retry => Action::RunNow,
            Self::Remove | Self::Move(_) => Action::Undoable,
        }
    }

    /// Returns the command that applies the operation to all matches in a queue.
    pub(crate) fn command(&self, search: &Search, queue: &str) -> String {
        let (command, without_filter) = match (self, search.is_dead()) {
            (Self::Retry, false) => (format!("retry {queue}"), " --all"),
            (Self::Remove, false) => (format!("cancel {queue}"), " --all --yes"),
            (Self::Move(to), false) => (format!("move {queue} --to {to}"), " --all"),
            (Self::Retry, true) => (format!("dlq retry-all {queue}"), ""),
            (Self::Remove, true) => (format!("dlq purge {queue}"), " --all --yes"),
            (Self::Move(to), true) => (format!("dlq retry-all {queue} --to {to}"), ""),
        };
        let flags = search.flags();
        format!("vtq {command}{}", if flags.is_empty() { without_filter } else { &flags })
    }

    /// Counts the matches of each queue that the operation applies to.
    pub(crate) async fn count(&self, queues: &[Queue], filter: &Filter) -> vtq::Result<Vec<u64>> {
        super::for_each(queues, |queue| self.count_in(queue, filter)).await.into_iter().collect()
    }

    async fn count_in(&self, queue: Queue, filter: &Filter) -> vtq::Result<u64> {
        match filter {
            Filter::Messages(filter) if *self == Self::Retry => queue.count(&filter.clone().not_due()).await,
            Filter::Messages(filter) => queue.count(filter).await,
            Filter::DeadLetters(filter) => queue.dlq_count(filter).await,
        }
    }

    /// Applies the operation to all matches in a queue. `began_at` identifies it for an undo. After an error, `tally`
    /// includes the batches that were committed.
    pub(crate) async fn apply(
        &self,
        queue: &Queue,
        filter: &Filter,
        began_at: DateTime<Utc>,
        tally: &mut Tally,
    ) -> vtq::Result<()> {
        match filter {
            Filter::Messages(filter) => self.apply_to_messages(queue, filter, began_at, tally).await,
            Filter::DeadLetters(filter) => self.apply_to_dead_letters(queue, filter, began_at, tally).await,
        }
    }

    async fn apply_to_messages(
        &self,
        queue: &Queue,
        filter: &MessageFilter,
        began_at: DateTime<Utc>,
        tally: &mut Tally,
    ) -> vtq::Result<()> {
        let (mut after, undo) = (None, Undo::Together(began_at));
        loop {
            let batch = match self {
                Self::Retry => queue.run_now_all(filter, BATCH_SIZE, after).await?,
                Self::Remove => queue.cancel_all(filter, BATCH_SIZE, after, undo).await?,
                Self::Move(to) => queue.move_all(to, filter, BATCH_SIZE, after, undo).await?,
            };
            tally.changed += batch.done;
            tally.skipped += batch.locked + batch.in_flight + batch.taken;
            after = batch.last;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn apply_to_dead_letters(
        &self,
        queue: &Queue,
        filter: &RedriveFilter,
        began_at: DateTime<Utc>,
        tally: &mut Tally,
    ) -> vtq::Result<()> {
        let mut options = RedriveOptions::new().together(began_at);
        if let Self::Move(to) = self {
            options = options.to(to.clone());
        }
        loop {
            let (changed, skipped) = match self {
                Self::Remove => (queue.dlq_purge_all(filter, BATCH_SIZE, Undo::Together(began_at)).await?, 0),
                Self::Retry | Self::Move(_) => {
                    let batch = queue.redrive_with(BATCH_SIZE, filter, &options).await?;
                    (batch.ids.len() as u64, batch.taken)
                }
            };
            tally.changed += changed;
            if changed == 0 {
                tally.skipped += skipped;
                return Ok(());
            }
        }
    }
}

/// Undoes an operation in one queue.
pub(crate) async fn undo(queue: &Queue, act: i64, tally: &mut Tally) -> vtq::Result<()> {
    loop {
        let batch = queue.undo(act, BATCH_SIZE).await?;
        tally.changed += batch.moved;
        if batch.moved == 0 {
            tally.skipped += batch.taken;
            return Ok(());
        }
    }
}
