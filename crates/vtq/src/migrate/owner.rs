//! The role that a migration acts as. A superuser or a member of the owner switches to the owner, so that new objects get
//! that role and its default privileges.

use super::step::{Step, WHAT};
use crate::error::Result;
use crate::sql::call::{self, Caller};

/// Returns the owner, if the current role is another one and may switch to it. `may_do_all` is false if the migration
/// could need privileges that the owner lacks. `$1` is whether the schema `pgmq` is requested.
///
/// Before the first migration, the owner is the role for which an administrator has created the empty schema.
pub(super) const OWNER: &str = "\
WITH ours AS (
    SELECT s.oid FROM pg_namespace AS s
    WHERE s.nspname = 'vtq' OR s.nspname = 'pgmq'
        AND ($1 OR EXISTS (SELECT FROM pg_proc AS p WHERE p.pronamespace = s.oid AND p.proname = '_attach'))
)
SELECT r.rolname::text AS name, NOT EXISTS (
    SELECT FROM pg_class AS c WHERE c.relnamespace IN (TABLE ours) AND NOT pg_has_role(r.oid, c.relowner, 'USAGE')
    UNION ALL
    SELECT FROM pg_proc AS p WHERE p.pronamespace IN (TABLE ours) AND NOT pg_has_role(r.oid, p.proowner, 'USAGE')
    UNION ALL
    SELECT FROM ours AS s WHERE NOT has_schema_privilege(r.oid, s.oid, 'CREATE')
    UNION ALL
    SELECT WHERE $1 AND to_regnamespace('pgmq') IS NULL AND NOT has_database_privilege(r.oid, current_database(), 'CREATE')
) AS may_do_all
FROM pg_namespace AS n
LEFT JOIN pg_class AS q ON q.relnamespace = n.oid AND q.relname = '_queue'
JOIN pg_roles AS r ON r.oid = coalesce(q.relowner, n.nspowner)
WHERE n.nspname = 'vtq' AND r.rolname <> current_user AND has_schema_privilege(r.oid, n.oid, 'CREATE')
    AND pg_has_role(r.oid, CASE WHEN current_setting('server_version_num')::integer >= 160000 THEN 'SET' ELSE 'MEMBER' END)";

const SET_ROLE: &str = "SELECT pg_catalog.set_config('role', $1, true)";

pub(super) struct Owner {
    name: String,
    may_do_all: bool,
}

impl Owner {
    /// Returns `None` if the migration keeps its own role.
    pub(super) async fn load<C: Caller>(client: &C, is_pgmq_wanted: bool) -> Result<Option<Self>> {
        let rows = call::rows(client, WHAT, OWNER, &[&is_pgmq_wanted]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let name = call::column(row, "name", WHAT)?;
        let may_do_all = call::column(row, "may_do_all", WHAT)?;
        Ok(Some(Self { name, may_do_all }))
    }

    /// Switches to the owner until the transaction ends. The owner can always create a shared table.
    pub(super) async fn take_over<C: Caller>(&self, tx: &C, step: &Step) -> Result<()> {
        if self.may_do_all || matches!(step, Step::RunFile(_, file) if file.table().is_some()) {
            call::rows(tx, WHAT, SET_ROLE, &[&self.name]).await?;
        }
        Ok(())
    }
}
