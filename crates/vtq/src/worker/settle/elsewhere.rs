//! Messages whose rows another session works on: their own handlers may settle them in transactions of their own, and
//! other transactions may have locked them. The outcome of such a message must not hold up any other.

use std::time::{Duration, Instant};

use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::settle;
use crate::sql::call::Caller;
use crate::worker::event::Ending;
use crate::worker::shared::report::Ended;

/// How long until the settler looks again whether a message is still locked.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// Corrects the endings of deliveries whose leases are gone: a handler that has settled its message itself has lost
/// nothing.
pub(crate) async fn correct(
    client: &impl Caller,
    queue: &QueueName,
    batch: &[&Ended],
    endings: &mut [Ending],
) -> Result<()> {
    let is_gone = |ending: &Ending| matches!(ending, Ending::LeaseLost | Ending::Unknown);
    let gone: Vec<_> = batch
        .iter()
        .zip(&*endings)
        .filter(|(_, ending)| is_gone(ending))
        .map(|(ended, _)| ended.lease)
        .collect();
    if gone.is_empty() {
        return Ok(());
    }
    let settled = settle::endings(client, queue, &gone).await?;
    for (ended, ending) in batch.iter().zip(endings) {
        if is_gone(ending)
            && let Some((_, how)) = settled.iter().find(|(id, _)| *id == ended.lease.id)
        {
            *ending = match how.as_str() {
                "done" => Ending::Done,
                "retry" => Ending::Retried,
                "dead" => Ending::Dead,
                "superseded" => Ending::Superseded,
                _ => Ending::GivenBack,
            };
        }
    }
    Ok(())
}

/// Outcomes of messages that another transaction has locked.
#[derive(Debug, Default)]
pub(crate) struct Locked {
    ended: Vec<Ended>,
    look_at: Option<Instant>,
}

impl Locked {
    pub(crate) fn is_empty(&self) -> bool {
        self.ended.is_empty()
    }

    /// When to look again; nothing when there is nothing to look for.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.look_at.filter(|_| !self.ended.is_empty())
    }

    /// Returns all of them, and keeps none.
    pub(crate) fn take(&mut self) -> Vec<Ended> {
        std::mem::take(&mut self.ended)
    }

    /// Takes in those of `waiting` whose messages are locked, and gives back what can be recorded now. Answers whether
    /// any of `waiting` is locked.
    pub(crate) async fn sort(
        &mut self,
        client: &impl Caller,
        queue: &QueueName,
        waiting: &mut Vec<Ended>,
    ) -> Result<bool> {
        let ids: Vec<MessageId> = self.ended.iter().chain(&*waiting).map(|ended| ended.lease.id).collect();
        let locked = settle::locked(client, queue, &ids).await?;
        let is_any = waiting.iter().any(|ended| locked.contains(&ended.lease.id));
        let all = self.ended.drain(..).chain(waiting.drain(..));
        let (aside, free) = all.partition(|ended| locked.contains(&ended.lease.id));
        (self.ended, *waiting) = (aside, free);
        self.look_at = Some(Instant::now() + LOOK_AGAIN);
        Ok(is_any)
    }
}
