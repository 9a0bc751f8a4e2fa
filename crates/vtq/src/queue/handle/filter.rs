//! The verbs on all messages that fit a filter.

use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::Queue;
use crate::queue::amend::{self, KeptMessage};
use crate::queue::filter::MessageFilter;
use crate::queue::find::{self, FoundMessage, Payload};
use crate::queue::steer::{self, BatchReport};
use crate::queue::undo::{self, Act, MovedReport, Undo};
use crate::shards::merge::first;

impl Queue {
    /// Lists up to `qty` (1 to 10000) messages that fit, the last one sent first; `before` is the last of the page before.
    ///
    /// # SQL
    /// `sql/find.sql`
    pub async fn find(
        &self,
        filter: &MessageFilter,
        qty: u16,
        before: Option<MessageId>,
        payload: Payload,
    ) -> Result<Vec<FoundMessage>> {
        run!(self on all, "list messages of", find::find, &self.name, filter, qty, before, payload)
            .map(first(qty))
    }

    /// Counts the messages that fit, one by one.
    ///
    /// # SQL
    /// `sql/find.sql`
    pub async fn count(&self, filter: &MessageFilter) -> Result<u64> {
        run!(self on all, "count messages of", find::count, &self.name, filter)
    }

    /// Removes up to `qty` (1 to 10000) live messages that fit, even those in flight, the first one sent first.
    ///
    /// `after` is [`BatchReport::last`] of the batch before; go on until that is `None`. Give the filter
    /// [`sent_before`](MessageFilter::sent_before) the start of the loop, and it ends while others go on sending.
    ///
    /// # SQL
    /// `sql/steer.sql`
    pub async fn cancel_all(
        &self,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
        undo: impl Into<Undo>,
    ) -> Result<BatchReport> {
        let undo = undo.into();
        run!(self in turn for qty, "cancel in", steer::cancel_all, &self.name, filter, qty, after, undo)
    }

    /// Moves up to `qty` (1 to 10000) live messages that fit into another queue, in a loop like that of
    /// [`cancel_all`](Self::cancel_all). Those in flight stay.
    ///
    /// Each has a new id there, a whole budget of attempts, and the header `vtq_moved_from`, which says which one it was.
    ///
    /// # SQL
    /// `sql/steer.sql`
    pub async fn move_all(
        &self,
        to: &QueueName,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
        undo: impl Into<Undo>,
    ) -> Result<BatchReport> {
        let undo = undo.into();
        run!(self in turn for qty, "move messages of", steer::move_all, &self.name, to, filter, qty, after, undo)
    }

    /// Lists what was removed, moved or sent back by a filter in the last day and can be taken back, the last act first.
    ///
    /// # SQL
    /// `sql/undo.sql`
    pub async fn acts(&self) -> Result<Vec<Act>> {
        run!(self on all, "list what was removed from", undo::acts, &self.name)
    }

    /// Shows up to `qty` (1 to 10000) messages of an act as they were; `after` is the last of the page before.
    ///
    /// # SQL
    /// `sql/undo.sql`
    pub async fn kept(&self, act: i64, qty: u16, after: Option<MessageId>) -> Result<Vec<KeptMessage>> {
        run!(self on all, "show what was removed from", amend::kept, &self.name, act, qty, after)
            .map(first(qty))
    }

    /// Returns up to `qty` (1 to 10000) messages that an act has removed; call it until it returns none.
    ///
    /// # SQL
    /// `sql/undo.sql`
    pub async fn undo(&self, act: i64, qty: u16) -> Result<MovedReport> {
        run!(self in turn for qty, "return messages to", undo::undo, &self.name, act, qty)
    }

    /// Makes up to `qty` (1 to 10000) delayed or retrying messages that fit due now, in a loop like that of
    /// [`cancel_all`](Self::cancel_all).
    ///
    /// # SQL
    /// `sql/steer.sql`
    pub async fn run_now_all(
        &self,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
    ) -> Result<BatchReport> {
        run!(self in turn for qty, "hurry messages of", steer::run_now_all, &self.name, filter, qty, after)
    }
}
