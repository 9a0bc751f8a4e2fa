//! Formats a command's error as one line, with a hint.

use std::time::Duration;

use strsim::osa_distance;
use vtq::{Error, ErrorKind};

use crate::args::{CHOOSE_ONE, Global, NO_DATABASE};
use crate::development;
use crate::environment::variable;
use crate::output::clean;

/// The variable with which a framework's package names its command for migrations.
pub(crate) const MIGRATE_COMMAND: &str = "VTQ_MIGRATE_COMMAND";

/// The timeout for looking up a similar queue name.
const HINT_LIMIT: Duration = Duration::from_secs(3);

/// The SQLSTATE of a statement that gave up waiting for a lock.
const LOCK_NOT_AVAILABLE: &str = "55P03";

/// The SQLSTATE of a connection to a database that does not exist.
const UNKNOWN_DATABASE: &str = "3D000";

/// The SQLSTATE of a missing privilege.
const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// Formats an error with its causes, and adds a hint if there is one.
pub(crate) async fn sentence(global: &Global, error: &anyhow::Error) -> String {
    let mut text = chain(error);
    if let Some(hint) = hint(global, error).await {
        text.push_str(": ");
        text.push_str(&hint);
    }
    text
}

/// Joins an error with its causes. A cause that an error quotes by itself is not repeated.
pub(crate) fn chain(error: &anyhow::Error) -> String {
    let is_unmigrated = |cause: &Error| cause.kind() == ErrorKind::NotMigrated;
    if error.chain().filter_map(|cause| cause.downcast_ref()).any(is_unmigrated)
        && let Some(command) = variable(MIGRATE_COMMAND)
    {
        return clean(&format!("the database has no vtq schema, or an older one: run `{command}`"));
    }
    vtq::join_causes(error.chain().map(|cause| clean(&cause.to_string())))
}

async fn hint(global: &Global, error: &anyhow::Error) -> Option<String> {
    let error = error.chain().find_map(|cause| cause.downcast_ref::<Error>())?;
    match (error.kind(), error.queues()) {
        // The error already gives the queue's new name, or the table's new schema.
        _ if matches!(error.condition(), Some("queue_renamed" | "table_moved")) => None,
        _ if error.condition() == Some("one_shard_required") => Some(CHOOSE_ONE.to_owned()),
        (ErrorKind::QueueNotFound, [_, _, ..]) => Some("create each with: vtq queue create NAME".to_owned()),
        (ErrorKind::QueueNotFound, [queue]) => {
            let similar = tokio::time::timeout(HINT_LIMIT, similar(global, queue)).await.ok().flatten();
            let create = format!("create it with: vtq queue create {queue}");
            Some(match similar {
                Some(name) if name == *queue => {
                    format!("other shards have it. Copy it with: vtq queue create {queue}")
                }
                Some(name) => format!("did you mean `{name}`? Or {create}"),
                None => create,
            })
        }
        (ErrorKind::QueueExists, [queue]) => Some(format!("change it with: vtq queue set {queue} OPTIONS")),
        (ErrorKind::TableMissing, [queue]) if error.shard().is_none() => {
            Some(format!("recreate it with: vtq queue create {queue}"))
        }
        _ if error.code() == Some(LOCK_NOT_AVAILABLE) => {
            Some("another session holds a lock. Run vtq doctor to identify it".to_owned())
        }
        _ if is_connection_failure(error) && !global.names_a_database() => Some(NO_DATABASE.to_owned()),
        _ if is_connection_failure(error) => development::hint(&development::storage_of(&global.options().ok()?)?, error),
        _ if lacks_grant(global, error) => {
            Some("connect as the queue's owner, or ask the owner to run: vtq grant ROLE --to PURPOSE --queue QUEUE".to_owned())
        }
        _ => None,
    }
}

/// Tells whether `vtq grant` may help. It permits no administration, and no rejected connection, which is retryable.
fn lacks_grant(global: &Global, error: &Error) -> bool {
    let needs_owner = ["migrate", "import", "grant", "revoke"].contains(&global.command.as_str());
    error.code() == Some(INSUFFICIENT_PRIVILEGE) && !error.is_retryable() && !needs_owner
}

/// A local server that was not set up for this user rejects the role (class 28), or lacks the database.
fn is_connection_failure(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable
        || error.code().is_some_and(|code| code.starts_with("28") || code == UNKNOWN_DATABASE)
}

/// The queue whose name is nearest to this one, if one is near.
async fn similar(global: &Global, name: &str) -> Option<String> {
    let queues = global.connect().await.ok()?.queue_names().await.ok()?;
    let near = |other: &str| osa_distance(name, other) <= 1 + name.len() / 6;
    queues
        .into_iter()
        .map(|queue| queue.to_string())
        .filter(|other| near(other))
        .min_by_key(|other| osa_distance(name, other))
}

#[cfg(test)]
mod tests {
    use anyhow::{Context, anyhow};

    use super::*;

    #[test]
    fn each_cause_is_printed_once() {
        let error = anyhow!("the disk is full").context("cannot write: the disk is full");
        assert_eq!(chain(&error), "cannot write: the disk is full");

        let error = Err::<(), _>(anyhow!("b\nc")).context("a").unwrap_err();
        assert_eq!(chain(&error), "a: b c");
    }

    #[test]
    fn distance_counts_typos() {
        for (one, other, slips) in
            [("orders", "orders", 0), ("ordres", "orders", 1), ("order", "orders", 1), ("mails", "orders", 5)]
        {
            assert_eq!(osa_distance(one, other), slips, "{one} {other}");
        }
        assert_eq!(osa_distance("", "abc"), 3);
    }
}
