//! Looks up the privileges of the connection's own role, so that the web UI offers only actions that can succeed.

use tokio_postgres::Row;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::shards::merge::listed;
use crate::sql::call::column;

/// A requirement that the role does not meet for a queue.
struct Missing {
    queue: String,
    position: u64,
}

impl FromRow for Missing {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self { queue: column(row, "queue", what)?, position: u64::from_row(row, what)? })
    }
}

listed!(Missing: |row| (row.queue.clone(), row.position));

impl Vtq {
    /// Checks privileges for every queue. Each is a table, in which `%s` stands for the queue's name, and a privilege such as
    /// `DELETE` or `INSERT column`. Returns the queue and the index of each one that the role lacks on any shard.
    #[doc(hidden)]
    pub async fn missing_privileges(&self, privileges: &[(&str, &str)]) -> Result<Vec<(String, usize)>> {
        let (tables, privileges): (Vec<&str>, Vec<&str>) = privileges.iter().copied().unzip();
        let statement = "
            SELECT p.position - 1, q.queue
            FROM vtq._queue AS q
            CROSS JOIN unnest($1::text[], $2::text[]) WITH ORDINALITY AS p (pattern, privilege, position)
            CROSS JOIN LATERAL to_regclass(format('vtq.%I', format(p.pattern, q.queue))) AS t (relation)
            CROSS JOIN LATERAL string_to_array(p.privilege, ' ') AS w (words)
            WHERE NOT CASE
                WHEN p.pattern = '_schedule' AND q.queue = ANY ((SELECT vtq._planned_queues(current_user))::text[]) THEN true
                WHEN p.privilege = 'USAGE' THEN has_sequence_privilege(t.relation, p.privilege)
                WHEN w.words[2] IS NULL THEN has_table_privilege(t.relation, p.privilege)
                ELSE has_column_privilege(t.relation, w.words[2], w.words[1])
            END";
        let missing: Vec<Missing> =
            Query::new(self, "check privileges", statement, &[&tables, &privileges]).on_available().await?;
        Ok(missing.into_iter().map(|row| (row.queue, row.position as usize)).collect())
    }
}
