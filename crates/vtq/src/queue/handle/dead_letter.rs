//! The verbs on dead letters.

use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::Queue;
use crate::queue::amend::{self, RedriveOptions, Redriven};
use crate::queue::causes::{self, Cause};
use crate::queue::dead_letter::{self, Purge};
use crate::queue::export::{self, ExportedLetter, ImportedLetters};
use crate::queue::filter::RedriveFilter;
use crate::queue::inspect::{self, DeadLetter, DeadLetterDetail};
use crate::queue::outcomes::{self, Common, Deaths};
use crate::queue::send::Outgoing;
use crate::queue::undo::{MovedReport, Undo};
use crate::shards::merge::first;

impl Queue {
    /// Moves one dead letter back: same id, new budget. False when there is no such dead letter.
    ///
    /// # SQL
    /// `sql/dead_letters/redrive.sql`
    pub async fn redrive(&self, id: MessageId, delay: Option<Duration>) -> Result<bool> {
        run!(self on shard of id, "redrive in", dead_letter::redrive, &self.name, id, delay)
    }

    /// Moves up to `qty` (1 to 10000) dead letters back, the oldest first. Returns how many; call it until that is 0.
    ///
    /// # SQL
    /// `sql/dead_letters/redrive.sql`
    pub async fn redrive_all(&self, qty: u16, filter: &RedriveFilter) -> Result<u64> {
        run!(self in turn for qty, "redrive in", dead_letter::redrive_all, &self.name, qty, filter)
    }

    /// As [`redrive_all`](Self::redrive_all), and returns which went back: [`outcomes`](Self::outcomes) tells what becomes
    /// of them.
    ///
    /// # SQL
    /// `sql/dead_letters/redrive.sql`
    pub async fn redrive_batch(&self, qty: u16, filter: &RedriveFilter) -> Result<Vec<MessageId>> {
        run!(self in turn for qty, "redrive in", dead_letter::redrive_batch, &self.name, qty, filter)
    }

    /// Moves up to `qty` (1 to 10000) dead letters back with a change, the oldest first; call it until it moves none.
    ///
    /// [`undo`](Self::undo) returns those that still wait as they were, for a day, and [`kept`](Self::kept) shows them.
    ///
    /// # SQL
    /// `sql/dead_letters/amend.sql`
    pub async fn redrive_with(
        &self,
        qty: u16,
        filter: &RedriveFilter,
        options: &RedriveOptions,
    ) -> Result<Redriven> {
        run!(self in turn for qty, "redrive in", amend::redrive_with, &self.name, qty, filter, options)
    }

    /// Moves up to `qty` (1 to 10000) dead letters into another queue, as new messages of it, the oldest first; call it until
    /// it moves none.
    ///
    /// The header `vtq_moved_from` says which dead letter a message was.
    ///
    /// # SQL
    /// `sql/dead_letters/elsewhere.sql`
    pub async fn redrive_to(&self, to: &QueueName, qty: u16, filter: &RedriveFilter) -> Result<MovedReport> {
        run!(self in turn for qty, "move dead letters of", dead_letter::redrive_to, &self.name, to, qty, filter)
    }

    /// Counts the dead letters that cannot be sent back, since another message has their unique key.
    ///
    /// # SQL
    /// `sql/dead_letters/redrive.sql`
    pub async fn redrive_taken(&self, filter: &RedriveFilter) -> Result<u64> {
        run!(self on all, "count in", dead_letter::redrive_taken, &self.name, filter)
    }

    /// Removes dead letters for good, up to `qty` (1 to 10000). Returns how many; call it until that is 0.
    ///
    /// # SQL
    /// `sql/dead_letters/purge.sql`
    pub async fn dlq_purge(&self, which: Purge, qty: u16) -> Result<u64> {
        run!(self in turn for qty, "purge dead letters of", dead_letter::dlq_purge, &self.name, which, qty)
    }

    /// Removes dead letters that fit, the oldest first, up to `qty` (1 to 10000). Returns how many; call it until that is 0.
    ///
    /// Give the filter [`dead_before`](RedriveFilter::dead_before) the start of the loop, and it leaves alone what dies
    /// meanwhile.
    ///
    /// # SQL
    /// `sql/dead_letters/purge.sql`
    pub async fn dlq_purge_all(
        &self,
        filter: &RedriveFilter,
        qty: u16,
        undo: impl Into<Undo>,
    ) -> Result<u64> {
        let undo = undo.into();
        run!(self in turn for qty, "purge dead letters of", dead_letter::dlq_purge_all, &self.name, filter, qty, undo)
    }

    /// Sends a notice as if a message had died, to the queue that [`on_dead`](crate::QueueOptions::on_dead) names. Returns that
    /// queue.
    ///
    /// # SQL
    /// `sql/dead_letters/notices.sql`
    pub async fn try_on_dead(&self) -> Result<String> {
        run!(self on any, "try the notices of", dead_letter::try_on_dead, &self.name)
    }

    /// Lists dead letters, the last one to die first; `before` is the last row of the page before.
    ///
    /// # SQL
    /// `sql/dead_letters/list.sql`
    pub async fn dlq_list(
        &self,
        qty: u16,
        before: Option<(DateTime<Utc>, MessageId)>,
    ) -> Result<Vec<DeadLetter>> {
        self.dlq_find(&RedriveFilter::new(), qty, before).await
    }

    /// Lists the dead letters that fit, the last one to die first; `before` is the last row of the page before.
    ///
    /// # SQL
    /// `sql/dead_letters/find.sql`
    pub async fn dlq_find(
        &self,
        filter: &RedriveFilter,
        qty: u16,
        before: Option<(DateTime<Utc>, MessageId)>,
    ) -> Result<Vec<DeadLetter>> {
        run!(self on all, "list dead letters of", causes::dlq_find, &self.name, filter, qty, before)
            .map(first(qty))
    }

    /// Writes up to `qty` (1 to 10000) dead letters that fit as JSON, whole and with their history, the first one to die
    /// first; `after` is the last of the page before.
    ///
    /// # SQL
    /// `sql/dead_letters/export.sql`
    pub async fn dlq_export(
        &self,
        filter: &RedriveFilter,
        qty: u16,
        after: Option<(DateTime<Utc>, MessageId)>,
    ) -> Result<Vec<ExportedLetter>> {
        run!(self on all, "export dead letters of", export::dlq_export, &self.name, filter, qty, after)
            .map(first(qty))
    }

    /// Puts dead letters that [`dlq_export`](Self::dlq_export) wrote among those of this queue, each as it was: all or none.
    /// Those that are there do not come twice.
    ///
    /// # Errors
    /// [`ErrorKind::KeyTaken`](crate::ErrorKind::KeyTaken) where another message has the id of one;
    /// [`Error::index`](crate::Error::index) says which.
    /// # SQL
    /// `sql/dead_letters/export.sql`
    pub async fn dlq_import(&self, letters: &[Outgoing]) -> Result<ImportedLetters> {
        run!(self, "import dead letters into", export::dlq_import, &self.name, letters)
    }

    /// Counts the dead letters that fit.
    ///
    /// # SQL
    /// `sql/dead_letters/find.sql`
    pub async fn dlq_count(&self, filter: &RedriveFilter) -> Result<u64> {
        run!(self on all, "count dead letters of", causes::dlq_count, &self.name, filter)
    }

    /// Tells what the dead letters that fit died of, the cause of most of them first, up to `qty` (1 to 10000) causes.
    ///
    /// # SQL
    /// `sql/dead_letters/find.sql`
    pub async fn dlq_causes(&self, filter: &RedriveFilter, qty: u16) -> Result<Vec<Cause>> {
        run!(self on all, "look for causes in", causes::dlq_causes, &self.name, filter, qty).map(first(qty))
    }

    /// Counts how many of the dead letters that fit died of each cause in each minute.
    ///
    /// # SQL
    /// `sql/dead_letters/compare.sql`
    pub async fn dlq_minutes(&self, filter: &RedriveFilter) -> Result<Vec<Deaths>> {
        run!(self on all, "count deaths in", outcomes::dlq_minutes, &self.name, filter)
    }

    /// Tells what the dead letters that fit have in common, and messages that were done have not.
    ///
    /// # SQL
    /// `sql/dead_letters/compare.sql`
    pub async fn dlq_common(&self, filter: &RedriveFilter) -> Result<Vec<Common>> {
        let all = run!(self on each, "compare dead letters of", outcomes::dlq_common, &self.name, filter)?;
        // Each shard compares its own sample, so use the result of the largest.
        Ok(all.into_iter().max_by_key(|found| found.first().map(|common| common.dead_of)).unwrap_or_default())
    }

    /// Shows one dead letter, whole.
    ///
    /// # SQL
    /// `sql/dead_letters/list.sql`
    pub async fn dlq_show(&self, id: MessageId) -> Result<Option<DeadLetterDetail>> {
        run!(self on shard of id, "show a dead letter of", inspect::dlq_show, &self.name, id)
    }
}
