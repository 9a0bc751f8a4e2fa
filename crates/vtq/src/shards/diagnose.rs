//! The findings of `vtq doctor` that only exist with shards.

// Finding shard.queue_missing: A queue exists on only some shards.
// Finding shard.subscription_missing: A subscription exists on only some shards.
// Finding shard.misplaced_schedule: A schedule is on the wrong shard.
// Finding shard.settings_differ: A queue's settings differ between shards.

use serde_json::Value;

use super::compare::{DifferenceKind, ShardDifference, shell_word};
use crate::admin::lint::Severity;
use crate::client::Vtq;
use crate::error::{ErrorKind, Result};
use crate::name::QueueName;
use crate::sql::shards::{SCHEDULE_NAMES, SUBSCRIPTIONS};

/// The severity, code, object, description and remedy of a finding.
pub(crate) type ShardFinding = (Severity, &'static str, String, String, Option<String>);

impl Vtq {
    /// Reports the differences between shards that affect these queues, or any queue if none is given. Fails if no shard
    /// has one of the queues.
    pub(crate) async fn diagnose_shards(&self, queues: &[QueueName]) -> Result<Vec<ShardFinding>> {
        let differences = match self.shard_differences().await {
            // The checks of the affected shard report these errors, with their remedies.
            Err(error) if matches!(error.kind(), ErrorKind::NotMigrated | ErrorKind::PermissionDenied) => {
                let description = format!("the shards could not be compared: {error}");
                return Ok(vec![(Severity::Note, "check.failed", "shards".into(), description, None)]);
            }
            differences => differences?,
        };
        for name in queues {
            self.queue(name)?.options().await?;
        }
        let is_selected =
            |one: &ShardDifference| queues.is_empty() || queues.iter().any(|name| one.affects(name.as_str()));
        let mut found: Vec<_> = differences.into_iter().filter(is_selected).filter_map(finding).collect();
        if queues.is_empty() {
            found.extend(self.misplaced_schedules().await?);
        }
        // A queue that some shards lack is repaired together with its subscriptions.
        if found.iter().all(|(_, code, ..)| *code != "shard.queue_missing") {
            found.extend(self.partial_subscriptions(queues).await?);
        }
        Ok(found)
    }

    /// Reports the subscriptions of these queues, or of all, that some shards lack. Those shards deliver no copies.
    async fn partial_subscriptions(&self, queues: &[QueueName]) -> Result<Vec<ShardFinding>> {
        let list = |shard: Self| async move {
            match shard.values::<Value>("list the subscriptions", SUBSCRIPTIONS, &[&None::<&str>]).await {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
                list => list.map(Some),
            }
        };
        let lists: Vec<_> = self.on_present(list).await?.into_iter().map(Option::flatten).collect();
        let is_same = |one: &Value, other: &Value| {
            ["queue", "pattern", "kind"].iter().all(|key| one[key] == other[key])
        };
        let mut found = Vec::new();
        for subscription in lists.iter().flatten().flatten() {
            let word = |key: &str| subscription[key].as_str().map(shell_word).unwrap_or_default();
            let lacks = |list: &Vec<Value>| !list.iter().any(|other| is_same(subscription, other));
            let Some(position) = lists.iter().position(|list| list.as_ref().is_some_and(lacks)) else {
                continue;
            };
            let (queue, pattern) = (word("queue"), word("pattern"));
            let mut remedy = format!("vtq topic subscribe {queue} {pattern}");
            for (flag, path) in [
                ("kind", "/kind"),
                ("priority", "/priority"),
                ("max-attempts", "/max_attempts"),
                ("backoff", "/policy/backoff"),
            ] {
                if let Some(value) = subscription.pointer(path).filter(|value| !value.is_null()) {
                    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                    remedy.push_str(&format!(" --{flag}={}", shell_word(&text)));
                }
            }
            remedy.push_str(&format!(" --shard {position}"));
            let description = format!(
                "its subscription to {pattern} is missing on shard {position}, so messages that are published there do not reach it"
            );
            let finding = (
                Severity::Warning,
                "shard.subscription_missing",
                format!("queue {queue}"),
                description,
                Some(remedy),
            );
            if (queues.is_empty() || queues.iter().any(|name| name.as_str() == queue))
                && !found.contains(&finding)
            {
                found.push(finding);
            }
        }
        Ok(found)
    }

    /// Reports schedules outside the first shard. Workers run them, but listing or pausing schedules does not reach them.
    async fn misplaced_schedules(&self) -> Result<Vec<ShardFinding>> {
        let names = |shard: Self| async move {
            match shard.values::<String>("list the schedules", SCHEDULE_NAMES, &[]).await {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(Vec::new()),
                names => names,
            }
        };
        let mut found = Vec::new();
        for (position, names) in self.on_present(names).await?.into_iter().enumerate().skip(1) {
            for name in names.unwrap_or_default() {
                let description = format!(
                    "the schedule runs on shard {position}, but `vtq schedule` lists and pauses only those on shard 0. \
                     Add it without --shard, and remove this copy"
                );
                let remedy = format!("vtq schedule remove {} --shard {position}", shell_word(&name));
                found.push((
                    Severity::Warning,
                    "shard.misplaced_schedule",
                    format!("schedule {name}"),
                    description,
                    Some(remedy),
                ));
            }
        }
        Ok(found)
    }

    /// Returns the named queues that this one database has. If that cannot be determined, the queue is included.
    pub(crate) async fn existing(&self, queues: &[QueueName]) -> Vec<QueueName> {
        let mut found = Vec::new();
        for queue in queues {
            if self.has_queue(queue).await.unwrap_or(true) {
                found.push(queue.clone());
            }
        }
        found
    }
}

fn finding(difference: ShardDifference) -> Option<ShardFinding> {
    let (severity, code) = match difference.kind {
        // An unavailable shard has a separate finding.
        DifferenceKind::Unavailable => return None,
        DifferenceKind::Missing | DifferenceKind::Name => (Severity::Error, "shard.queue_missing"),
        DifferenceKind::Defaults | DifferenceKind::Options | DifferenceKind::Pause => {
            (Severity::Warning, "shard.settings_differ")
        }
    };
    let object = difference.queues.first().map_or("all queues".into(), |name| format!("queue {name}"));
    Some((severity, code, object, difference.description, difference.remedy))
}
