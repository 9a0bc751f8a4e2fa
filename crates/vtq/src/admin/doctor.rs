//! Diagnoses an installation: the findings of `vtq.doctor`, and the checks that only a client can make.

// Finding shard.not_joined: The databases are not joined as the listed shards.
// Finding shard.unavailable: A shard cannot be reached.
// Finding schema.too_new: The schema no longer supports this program.
// Finding server.too_old: PostgreSQL is older than vtq supports.
// Finding server.untested: PostgreSQL is newer than vtq was tested on.
// Finding schema.outdated: The schema is missing, or needs `vtq migrate`.
// Finding schema.newer: The schema is from a newer vtq, and supports this program.
// Finding schema.functions_changed: Shared functions are missing or were altered.
// Finding role.no_access: The role may not use vtq.
// Finding connection.pooled: The connection passes through a pooler.

use serde::Serialize;

use crate::admin::lint::Severity;
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::migrate::{SchemaState, VERSION, functions, is_schema_newer, schema_state};
use crate::name::QueueName;
use crate::shards::diagnose::ShardFinding;
use crate::sql::call::{self, Caller, column};

const DOCTOR: &str = "SELECT code, severity, object, says, remedy, error_message FROM vtq._diagnose($1)";
const HAS_UNAFFECTED_WORKER: &str = "\
    SELECT EXISTS (SELECT \
    FROM vtq.workers() WHERE version <> 'SQL' AND wake_up IN ('listening', 'polling') AND heartbeat_age \
    < vtq._worker_silence(worker_id))";
const SERVER_VERSION: &str = "SELECT current_setting('server_version_num')::integer";
const ROLE: &str = "SELECT current_user::text";
/// Counts the dead-letter tables, because `vtq._queue` may be missing, locked or unreadable for the role.
const QUEUE_COUNT: &str = "\
    SELECT count(*) FROM pg_catalog.pg_class \
    WHERE relnamespace = to_regnamespace('vtq') AND relkind = 'r' AND right(relname, 4) = '_dlq'";

/// How many queues the checks must examine within one statement limit.
const QUEUES_PER_LIMIT: u32 = 200;

/// The oldest supported PostgreSQL version, and the newest tested one.
const OLDEST: i32 = 14;
const NEWEST: i32 = 19;
/// The remedy for a schema that is missing, outdated or incomplete.
const MIGRATE: &str = "vtq migrate";
/// The remedy for a schema that a newer vtq has installed.
const UPGRADE: &str = "Use the version of vtq that installed the schema";

/// A finding of [`Vtq::doctor`].
#[derive(derive_more::Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    /// Identifies the kind of finding, such as `queue.no_worker`. Programs should match this and not the text.
    pub code: String,
    /// How serious it is. A note needs no action.
    pub severity: Severity,
    /// The affected object, such as `queue orders` or `session 4711`.
    pub object: String,
    /// A description of the problem and its consequences.
    pub says: String,
    /// The SQL statement or command that fixes the problem, if there is one.
    pub remedy: Option<String>,
    /// A handler's last error, if the finding is about failures. It may quote a payload.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_message: Option<String>,
    /// The group or exclusive key, if the finding is about one.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The shard on which it was found. A remedy in SQL must be run on that shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<usize>,
}

impl Diagnosis {
    fn new(severity: Severity, code: &str, object: &str, says: impl Into<String>) -> Self {
        let (code, object, says) = (code.into(), object.into(), says.into());
        Self { code, severity, object, says, remedy: None, error_message: None, key: None, shard: None }
    }

    fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }
}

impl Vtq {
    /// Checks the server, the schema, the workers and the given queues, or all queues if none is given. Returns the most
    /// severe findings first.
    ///
    /// The checks change nothing, never scan a table, and wait at most 100 ms for a lock. A check that is skipped for
    /// lack of privileges is reported as a note. A role that cannot use vtq at all is reported as an error.
    /// The call waits for one [statement limit](crate::ConnectOptions::statement_limit) per 200 queues, rounded up.
    ///
    /// # Errors
    /// If the database is unreachable, or a queue does not exist.
    /// # SQL
    /// `vtq.doctor`
    pub async fn doctor(&self, queues: &[QueueName]) -> Result<Vec<Diagnosis>> {
        if self.list().is_none() {
            return self.examine_one(queues).await;
        }
        let examine = |shard: Self| async move {
            // An empty list selects all queues, so a shard that has none of the named queues is not examined.
            let own = shard.existing(queues).await;
            let is_skipped = own.is_empty() && !queues.is_empty();
            let mut found = if is_skipped { Vec::new() } else { shard.examine_one(&own).await? };
            if let Ok(Some((_, _, false))) = shard.which_shard().await {
                let says = "the shard has not finished joining, so it rejects sends with its keys";
                found.push(
                    Diagnosis::new(Severity::Error, "shard.not_joined", "database", says)
                        .with_remedy("vtq shards join"),
                );
            }
            Ok(found)
        };
        let diagnosis = |(severity, code, object, says, remedy): ShardFinding| Diagnosis {
            remedy,
            ..Diagnosis::new(severity, code, &object, says)
        };
        let mut all: Vec<_> = self.diagnose_shards(queues).await?.into_iter().map(diagnosis).collect();
        for (position, found) in self.on_present(examine).await?.into_iter().enumerate() {
            let says =
                "the database is unavailable, so its messages are not delivered and sends with its keys fail";
            let away = || {
                vec![
                    Diagnosis::new(Severity::Error, "shard.unavailable", "database", says)
                        .with_remedy("Start its server, or correct its URL"),
                ]
            };
            let name = |one: Diagnosis| Diagnosis {
                says: format!("on shard {position}, {}", one.says),
                shard: Some(position),
                ..one
            };
            all.extend(found.unwrap_or_else(away).into_iter().map(name));
        }
        all.sort_by_key(|diagnosis| std::cmp::Reverse(diagnosis.severity));
        Ok(all)
    }

    async fn examine_one(&self, queues: &[QueueName]) -> Result<Vec<Diagnosis>> {
        let what = "run the doctor checks";
        let mut client = self.client().await?;
        let count = client.bounded(what, count_queues(&*client, queues)).await?;
        client.multiply_limit(count.div_ceil(QUEUES_PER_LIMIT).max(1));
        let mut found = client.bounded(what, examine(&*client, queues)).await?;
        match self.listener().await {
            Ok(None) if !self.has_unaffected_worker().await => found.push(pooled()),
            // A standby or a full server explains the error, and has been reported above.
            Err(error) if found.iter().all(|diagnosis| diagnosis.severity < Severity::Error) => {
                let says = format!("the check for a transaction pooler could not be completed: {error}");
                let finding = Diagnosis::new(Severity::Note, "check.failed", "notifications", says);
                found.push(finding.with_remedy("Fix the cause of the error, then run the check again"));
            }
            _ => {}
        }
        found.sort_by_key(|diagnosis| std::cmp::Reverse(diagnosis.severity));
        Ok(found)
    }

    /// Whether a vtq worker is running that a transaction pooler does not affect: it listens directly, or only polls.
    async fn has_unaffected_worker(&self) -> bool {
        let values = self.values::<bool>("check the workers", HAS_UNAFFECTED_WORKER, &[]).await;
        values.is_ok_and(|values| values == [true])
    }
}

/// Returns how many queues the checks will examine, or 0 if the role may not count them.
async fn count_queues<C: Caller>(client: &C, queues: &[QueueName]) -> Result<u32> {
    if !queues.is_empty() {
        return Ok(queues.len().try_into().unwrap_or(u32::MAX));
    }
    match call::value::<_, i64>(client, "count the queues", QUEUE_COUNT, &[]).await {
        Ok(count) => Ok(count.try_into().unwrap_or(u32::MAX)),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(0),
        Err(error) => Err(error),
    }
}

async fn examine<C: Caller>(client: &C, queues: &[QueueName]) -> Result<Vec<Diagnosis>> {
    let version: i32 = call::value(client, "read the server version", SERVER_VERSION, &[]).await?;
    let mut found: Vec<Diagnosis> = server(version / 10_000).into_iter().collect();
    match schema_state(client).await {
        Ok(SchemaState::Current) if is_schema_newer(client).await? => found.push(newer()),
        Ok(SchemaState::Current) => found.extend(changed(&functions::changed(client).await?)),
        Ok(SchemaState::Behind) => found.push(behind()),
        Err(error) if error.kind() == ErrorKind::NewerSchema => found.push(
            Diagnosis::new(Severity::Error, "schema.too_new", "schema vtq", error.to_string())
                .with_remedy(UPGRADE),
        ),
        // Such a role cannot call `vtq.doctor` either, which is reported below.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
        Err(error) => return Err(error),
    }
    match diagnoses(client, queues).await {
        Ok(more) => found.extend(more),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            found.push(refused(client, &error).await?)
        }
        // A missing or older schema lacks `vtq.doctor`, and an incomplete one may lack a table that it reads.
        Err(error) if error.kind() == ErrorKind::NotMigrated => {
            if !found.iter().any(|diagnosis| diagnosis.remedy.as_deref() == Some(MIGRATE)) {
                found.push(behind());
            }
        }
        Err(error) => return Err(error),
    }
    Ok(found)
}

async fn diagnoses<C: Caller>(client: &C, queues: &[QueueName]) -> Result<Vec<Diagnosis>> {
    let what = "run the doctor checks";
    let names = (!queues.is_empty()).then(|| queues.iter().map(QueueName::as_str).collect::<Vec<_>>());
    let rows = call::rows(client, what, DOCTOR, &[&names]).await?;
    let diagnosis = |row| {
        let (code, stored): (String, Option<String>) =
            (column(row, "code", what)?, column(row, "error_message", what)?);
        let (key, error_message) = if code == "queue.key_starved" { (stored, None) } else { (None, stored) };
        Ok(Diagnosis {
            code,
            error_message,
            key,
            severity: Severity::of(&column::<String>(row, "severity", what)?),
            object: column(row, "object", what)?,
            says: column(row, "says", what)?,
            remedy: column(row, "remedy", what)?,
            shard: None,
        })
    };
    rows.iter().map(diagnosis).collect()
}

fn server(major: i32) -> Option<Diagnosis> {
    match major {
        ..OLDEST => {
            let says = format!("the server runs PostgreSQL {major}, but vtq needs {OLDEST} or newer");
            Some(
                Diagnosis::new(Severity::Error, "server.too_old", "server", says)
                    .with_remedy("Upgrade the server"),
            )
        }
        OLDEST..=NEWEST => None,
        _ => {
            let says =
                format!("the server runs PostgreSQL {major}, but this vtq is tested on {OLDEST} to {NEWEST}");
            Some(Diagnosis::new(Severity::Note, "server.untested", "server", says))
        }
    }
}

fn behind() -> Diagnosis {
    let says = format!(
        "the schema is missing or does not match vtq {VERSION}, so workers of this version cannot start"
    );
    Diagnosis::new(Severity::Error, "schema.outdated", "schema vtq", says).with_remedy(MIGRATE)
}

fn newer() -> Diagnosis {
    let says = "the schema is from a newer vtq and supports this program. Only the newer program can verify its functions";
    Diagnosis::new(Severity::Note, "schema.newer", "schema vtq", says).with_remedy(UPGRADE)
}

/// Reports functions that are missing or altered, as happens after a restore or on the advice of a security linter.
fn changed(functions: &[String]) -> Option<Diagnosis> {
    let named: Vec<String> = functions.iter().take(5).map(|name| format!("vtq.{name}")).collect();
    let more = if functions.len() > named.len() { " and others" } else { "" };
    let says = format!(
        "{}{more} are missing or were altered: the body, settings or SECURITY DEFINER attribute differs",
        named.join(", ")
    );
    let finding = Diagnosis::new(Severity::Error, "schema.functions_changed", "functions", says);
    (!functions.is_empty()).then(|| finding.with_remedy(MIGRATE))
}

/// Reports a role that may not call `vtq.doctor`.
async fn refused<C: Caller>(client: &C, error: &Error) -> Result<Diagnosis> {
    let role: String = call::value(client, "read the current role", ROLE, &[]).await?;
    let cause = std::error::Error::source(error).map(|cause| format!(": {cause}")).unwrap_or_default();
    let says = format!("the role lacks the privileges to use vtq{cause}. A queue's owner can grant them");
    let remedy = format!("vtq grant {role} --to read --queue QUEUE");
    Ok(Diagnosis::new(Severity::Error, "role.no_access", &format!("role {role}"), says).with_remedy(remedy))
}

/// Reports a transaction pooler. Workers that are affected by it have a separate finding, which is a warning.
fn pooled() -> Diagnosis {
    let says = "this URL leads to a transaction pooler, which does not deliver notifications. A worker that listens \
                through it polls once per second instead";
    Diagnosis::new(Severity::Note, "connection.pooled", "connection", says).with_remedy(
        "Give workers a direct connection for notifications. For a command as the handler: \
         vtq start --queues QUEUE --listen-url DIRECT_URL --exec COMMAND",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_servers_are_rejected_and_newer_ones_get_a_note() {
        let severity = |major| server(major).map(|diagnosis| diagnosis.severity);

        assert_eq!(severity(13), Some(Severity::Error));
        assert_eq!([14, 19].map(severity), [None, None]);
        assert_eq!(severity(20), Some(Severity::Note));
    }
}
