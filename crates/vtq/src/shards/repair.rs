//! Creates a queue on the shards that do not have it, as a copy of its configuration on the others.

use serde_json::Value;

use super::catalog::Catalog;
use super::compare::renames;
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::name::QueueName;
use crate::queue::options::QueueOptions;
use crate::sql::shards::{COPY_QUEUE, COPY_SUBSCRIPTIONS, SUBSCRIPTIONS};

impl Vtq {
    /// Returns whether the queue exists on some shards but not on all.
    pub(crate) async fn is_partially_created(&self, queue: &QueueName) -> Result<bool> {
        if self.list().is_none() {
            return Ok(false);
        }
        let found = self.on_all(|shard| async move { shard.has_queue(queue).await }).await?;
        Ok(found.contains(&true) && found.contains(&false))
    }

    /// Copies a queue's options, pause and subscriptions from the lowest-numbered shard that has it to the shards that do not.
    pub(crate) async fn copy_to_other_shards(&self, queue: &QueueName) -> Result<()> {
        let (name, catalogs) = (queue.as_str(), self.on_all(Catalog::read).await?);
        let Some(options) = catalogs.iter().find_map(|catalog| catalog.queues.get(name)) else {
            return Err(Error::new(ErrorKind::Refused, format!("queue `{name}` was dropped concurrently")));
        };
        // The queues that receive its notices must exist first. They send no notices themselves.
        let receivers = QueueOptions::NOTICES.map(|option| {
            options.stored.get(option).and_then(|value| value.get("queue").unwrap_or(value).as_str())
        });
        for name in receivers.into_iter().flatten().chain([name]) {
            self.copy_queue(name, &catalogs).await?;
        }
        Ok(())
    }

    async fn copy_queue(&self, name: &str, catalogs: &[Catalog]) -> Result<()> {
        let shards: Vec<_> = catalogs.iter().enumerate().collect();
        // A new queue with either name would make it impossible to finish the rename.
        if let Some(rename) = renames(&shards).into_iter().find(|rename| rename.affects(name)) {
            let (why, remedy) = (rename.description, rename.remedy.unwrap_or_default());
            let message = format!("cannot create queue `{name}`: {why}. Finish it with: {remedy}");
            return Err(Error::new(ErrorKind::Refused, message));
        }
        let Some(&(origin, source)) = shards.iter().find(|(_, catalog)| catalog.queues.contains_key(name))
        else {
            return Ok(());
        };
        let options = Value::Object(source.queues[name].stored.clone());
        let pause = source.pause(name);
        let until = pause.map(|pause| pause.until.as_deref().unwrap_or("infinity"));
        let reason = pause.and_then(|pause| pause.reason.as_deref());
        let what = format!("create queue `{name}`");
        let subscriptions = Value::Array(self.shards()[origin].values(&what, SUBSCRIPTIONS, &[&name]).await?);
        for (position, _) in shards.iter().filter(|(_, catalog)| !catalog.queues.contains_key(name)) {
            let created =
                self.shards()[*position].rows(&what, COPY_QUEUE, &[&name, &options, &reason, &until]).await;
            created.map_err(|error| error.only_on_shard(*position))?;
            let subscribed =
                self.shards()[*position].rows(&what, COPY_SUBSCRIPTIONS, &[&subscriptions]).await;
            subscribed.map_err(|error| error.only_on_shard(*position))?;
        }
        Ok(())
    }
}
