//! The audit log of the HTTP API and the web UI.

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde_json::{Map, Value};
use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::MessageId;
use crate::sql::call::column;
use crate::sql::param::Params;

/// An entry of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AuditEntry {
    /// The entry's id. Later entries have higher ids.
    pub id: i64,
    /// When it was recorded.
    pub recorded_at: DateTime<Utc>,
    /// The name of the token, user or database role.
    pub actor: String,
    /// `token`, `shared_token`, `user` or `role`.
    pub actor_type: String,
    /// What the actor did, such as `pause` or `view_payload`.
    pub action: String,
    /// The queue's name at the time. `None` if the entry concerns several queues or none.
    pub queue: Option<String>,
    /// The messages, if the action named any.
    pub msg_ids: Vec<MessageId>,
    /// A JSON object with the other arguments of the action.
    pub details: Value,
}

impl FromRow for AuditEntry {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "id", what)?,
            recorded_at: column(row, "recorded_at", what)?,
            actor: column(row, "actor_name", what)?,
            actor_type: column(row, "actor_type", what)?,
            action: column(row, "action_name", what)?,
            queue: column(row, "queue_name", what)?,
            msg_ids: column(row, "msg_ids", what)?,
            details: column(row, "details", what)?,
        })
    }
}

/// Selects entries of the audit log. An entry must match every field that is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditFilter {
    /// The name of the token, user or database role.
    pub actor: Option<String>,
    /// The action.
    pub action: Option<String>,
    /// The queue's name at the time.
    pub queue: Option<String>,
    /// A message that the action named.
    pub msg_id: Option<MessageId>,
    /// The earliest time.
    pub since: Option<DateTime<Utc>>,
}

/// The audit log. With shards, the first shard stores it.
impl Vtq {
    /// Lists up to `qty` (1 to 10000) entries, newest first. `before` is the last id of the previous page.
    ///
    /// # SQL
    /// `vtq.audit_log`
    pub async fn audit_log(
        &self,
        filter: &AuditFilter,
        qty: u16,
        before: Option<i64>,
    ) -> Result<Vec<AuditEntry>> {
        let statement = "\
            SELECT id, recorded_at, actor_name, actor_type, action_name, queue_name, msg_ids, details \
            FROM vtq.audit_log($1, $2, $3, $4, $5, $6, $7)";
        let AuditFilter { actor, action, queue, msg_id, since } = filter;
        let params: Params<'_> = &[actor, action, queue, msg_id, since, &before, &i32::from(qty)];
        Query::new(self, "search the audit log", statement, params).on(self.first().await?).await
    }

    /// Appends entries, as `vtq._audit_write` takes them. Returns `false` if the session may not write. For `vtq-web`.
    #[doc(hidden)]
    pub async fn write_audit(&self, entries: &Value) -> Result<bool> {
        let params: Params<'_> = &[entries];
        let query = Query::new(self, "write the audit log", "SELECT vtq._audit_write($1)", params);
        query.on(self.first().await?).await
    }

    /// Adds the keys of `outcome` to the details of an entry that was written earlier. For `vtq-web`.
    #[doc(hidden)]
    pub async fn complete_audit(&self, entry: &Value, outcome: &Value) -> Result<()> {
        let params: Params<'_> = &[entry, outcome];
        let query = Query::new(self, "write the audit log", "SELECT vtq._audit_complete($1, $2)", params);
        query.on(self.first().await?).await
    }

    /// Returns the tokens and users that started these operations, by operation ID. For `vtq-web`.
    #[doc(hidden)]
    pub async fn audit_actors(&self, acts: &[i64]) -> Result<Map<String, Value>> {
        let params: Params<'_> = &[&acts];
        let query = Query::new(self, "search the audit log", "SELECT vtq._audit_actors($1)", params);
        query.on(self.first().await?).await
    }

    /// Deletes a batch of expired entries, and returns their number. For `vtq-web`.
    #[doc(hidden)]
    pub async fn purge_audit(&self) -> Result<u64> {
        Query::new(self, "purge the audit log", "SELECT vtq._audit_purge()", &[])
            .on(self.first().await?)
            .await
    }

    /// Records a use of `--reveal`. Returns `false` if the session may not write. For the CLI.
    #[doc(hidden)]
    pub async fn audit_reveal(
        &self,
        queue: Option<&str>,
        ids: &[MessageId],
        details: &Value,
    ) -> Result<bool> {
        let params: Params<'_> = &[&queue, &ids, details];
        let query = Query::new(self, "write the audit log", "SELECT vtq._audit_reveal($1, $2, $3)", params);
        query.on(self.first().await?).await
    }
}
