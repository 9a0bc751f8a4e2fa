//! The statements that install the schema, check it, and record what was installed.

/// Creates the record of migrations. It must exist before the first migration runs.
pub(crate) const BOOTSTRAP: &str = "\
CREATE TABLE IF NOT EXISTS vtq._migration (
    version integer NOT NULL,
    name text NOT NULL,
    checksum text NOT NULL,
    vtq_version text NOT NULL,
    applied_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT _migration_pk PRIMARY KEY (version)
);
COMMENT ON TABLE vtq._migration IS 'The migrations that have run. Version 0 is the set of functions, which is reinstalled whenever it changes.';";

/// Adds the revision columns to the record of migrations. They must exist before the first migration is recorded.
pub(crate) const ADD_REVISION_COLUMNS: &str = "\
ALTER TABLE vtq._migration ADD COLUMN IF NOT EXISTS revision integer, ADD COLUMN IF NOT EXISTS oldest_revision integer;
COMMENT ON COLUMN vtq._migration.revision IS 'The schema revision of the program that wrote this row.';
COMMENT ON COLUMN vtq._migration.oldest_revision IS 'The schema revision of the oldest program that this row supports.';";

/// Creates the function that keeps the revision known when a restore or a TRUNCATE loses the record of migrations.
pub(crate) fn create_revision_function(body: &str) -> String {
    format!(
        "CREATE OR REPLACE FUNCTION vtq._revision() RETURNS integer LANGUAGE sql IMMUTABLE \
         SET search_path = pg_catalog AS $${body}$$;"
    )
}

pub(crate) const HAS_REVISION_FUNCTION: &str = "SELECT to_regprocedure('vtq._revision()') IS NOT NULL";
pub(crate) const INSTALLED_REVISION: &str = "SELECT vtq._revision()";

/// Raises an error unless the installed functions have this revision.
pub(crate) fn require_revision(revision: i32) -> String {
    format!(
        "DO $$ BEGIN IF vtq._revision() <> {revision} THEN \
         RAISE 'this script requires schema revision {revision}, and the database has revision %', vtq._revision(); \
         END IF; END $$;"
    )
}

pub(crate) const DROP_UNUSED_FUNCTIONS: &str = "SELECT vtq._drop_unused_functions($1, $2, $3)";

pub(crate) const REVOKE_RETIRED_PRIVILEGES: &str = "SELECT vtq._revoke_retired_privileges()";
/// The statement of migration 12 that revokes a privilege which the functions of release 0.1.0 need.
pub(crate) const EARLY_REVOKE: &str =
    "EXECUTE format('REVOKE INSERT ON vtq._writable_result FROM %s CASCADE', role);";
pub(crate) const ACCESS_STATEMENTS: &str =
    "SELECT vtq._access_statements(ARRAY(SELECT split_part(unnest($1::text[]), '.', 2)))";

pub(crate) const PREPARE_QUEUES: &str = "SELECT vtq._prepare_queues()";
pub(crate) const REBUILD_QUEUE: &str = "SELECT vtq._rebuild_queue($1)";
pub(crate) const RECORD_UNRECORDED_SUCCESSES: &str = "SELECT vtq._record_upgrade_successes()";
pub(crate) const LOST_QUEUES: &str = "SELECT vtq._lost_queues()";
pub(crate) const RESTORE_QUEUE: &str = "SELECT vtq._restore_queue($1)";
pub(crate) const REPAIR_CATALOG: &str = "SELECT vtq._repair_catalog()";
pub(crate) const REPAIR_QUEUE: &str = "SELECT vtq._repair_queue($1, $2)";
pub(crate) const QUEUES: &str = "SELECT queue FROM vtq._queue ORDER BY queue COLLATE \"C\"";
pub(crate) const TABLE_CHANGES: &str = "SELECT relation, index, statement FROM vtq._table_changes()";

/// Returns whether the index `$2` is valid, or null if it is missing, and whether building it on table `$1` takes only
/// milliseconds.
pub(crate) const INDEX_STATE: &str = "\
SELECT (SELECT x.indisvalid FROM pg_index AS x WHERE x.indexrelid = to_regclass($2)), \
pg_relation_size(to_regclass($1)) <= 1024 * 1024";

/// Describes the sessions that block the session `$1`. It omits their statements, which may contain payloads.
pub(crate) const BLOCKERS: &str = "\
SELECT CASE b.pid WHEN 0 THEN 'a prepared transaction' ELSE format('session %s (%s)', b.pid, concat_ws(', ',
    coalesce('role ' || a.usename, a.backend_type), 'application ' || nullif(a.application_name, ''),
    a.state || ' for ' || floor(extract(epoch FROM clock_timestamp() - a.xact_start)) || ' s'
)) END
FROM (SELECT DISTINCT unnest(pg_blocking_pids($1))) AS b (pid) LEFT JOIN pg_stat_activity AS a USING (pid)
ORDER BY a.xact_start, b.pid LIMIT 3";

/// Creates the trigger that only runs on a logical subscriber.
pub(crate) const CREATE_REPLICA_TRIGGER: &str = "\
CREATE OR REPLACE TRIGGER replace_record BEFORE INSERT ON vtq._migration FOR EACH ROW \
EXECUTE FUNCTION vtq._replace_migration_record();
ALTER TABLE vtq._migration ENABLE REPLICA TRIGGER replace_record;";

/// Adapts a shared table to the server's release, in a script that runs no repairs.
pub(crate) const KEEP_INDEX_PARTIAL: &str = "DO $$ BEGIN PERFORM vtq._keep_index_partial(NULL); END $$;\n";

/// Builds the DROP of a function, and the GRANTs that restore its privileges afterwards.
pub(crate) const DROP_AND_GRANT: &str = "\
SELECT format('DROP FUNCTION %s', p.oid::regprocedure), coalesce((
    SELECT string_agg(format(
        'GRANT EXECUTE ON FUNCTION %s TO %I%s', p.oid::regprocedure, pg_get_userbyid(a.grantee),
        CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
    ), '; ')
    FROM aclexplode(p.proacl) AS a WHERE a.grantee NOT IN (0, p.proowner)
), '')
FROM pg_proc AS p WHERE p.oid = $1::text::regproc";

/// The placeholder for a comma-separated list of vtq's function names, in statements that cannot take parameters.
pub(crate) const NAMES: &str = "{names}";

/// Revokes the default EXECUTE of PUBLIC from the functions that this transaction has installed, and leaves an
/// application's own functions alone. They are found by [`NAMES`] and by `age(xmin) <= 0`, because each savepoint has
/// its own, higher transaction id.
///
/// It also marks the private ones as such, and transfers all to the owner of the catalogue, whichever role migrates. Some are
/// SECURITY DEFINER and call the others, so their owner must have exactly the privileges on the queues.
/// Since PostgreSQL 16, a transfer needs the SET option of the membership.
pub(crate) const CLOSE: &str = "DO $$
DECLARE
    installed record;
BEGIN
    FOR installed IN
        SELECT p.oid::regprocedure AS function, starts_with(p.proname, '_') AS is_private, quote_ident(k.name) AS keeper,
            k.name <> pg_get_userbyid(p.proowner)
                AND pg_has_role(k.name, CASE WHEN current_setting('server_version_num')::integer >= 160000 THEN 'SET' ELSE 'MEMBER' END)
                AND has_schema_privilege(k.name, 'vtq', 'CREATE') AS is_moved
        FROM pg_proc AS p
        CROSS JOIN (SELECT pg_get_userbyid(c.relowner) AS name FROM pg_class AS c WHERE c.oid = 'vtq._queue'::regclass) AS k
        WHERE p.pronamespace = 'vtq'::regnamespace AND age(p.xmin) <= 0 AND p.proname = ANY ('{{names}}')
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', installed.function);
        IF installed.is_private THEN
            EXECUTE format('COMMENT ON FUNCTION %s IS %L', installed.function, 'Private: it may change or go at any release.');
        END IF;
        IF installed.is_moved THEN
            EXECUTE format('ALTER FUNCTION %s OWNER TO %s', installed.function, installed.keeper);
        END IF;
    END LOOP;
END;
$$";
/// Marks the private functions of schema `pgmq` as [`CLOSE`] does, so that a later release can drop them.
pub(crate) const MARK_PGMQ: &str = "DO $$
DECLARE
    installed regprocedure;
BEGIN
    FOR installed IN
        SELECT p.oid FROM pg_proc AS p
        WHERE p.pronamespace = 'pgmq'::regnamespace AND age(p.xmin) <= 0 AND p.proname = ANY ('{{names}}')
            AND starts_with(p.proname, '_')
    LOOP
        EXECUTE format('COMMENT ON FUNCTION %s IS %L', installed, 'Private: it may change or go at any release.');
    END LOOP;
END;
$$";
/// Lists the grantees that may execute all of vtq's functions, whose names are `$1`, so that they are granted new ones
/// too. The default privileges of `vtq.grant` cover only the schema's owner, and another role may run the migration.
/// One function per name is enough, because an application may have added an overload.
pub(crate) const RUNNERS: &str = "\
WITH ours AS (SELECT p.* FROM pg_proc AS p WHERE p.pronamespace = to_regnamespace('vtq') AND p.proname = ANY ($1))
SELECT quote_ident(pg_get_userbyid(g.grantee)) FROM (
    SELECT DISTINCT a.grantee FROM ours AS p CROSS JOIN LATERAL aclexplode(p.proacl) AS a
    WHERE a.grantee NOT IN (0, p.proowner)
) AS g
WHERE NOT EXISTS (
    SELECT FROM ours AS f GROUP BY f.proname HAVING NOT bool_or(has_function_privilege(g.grantee, f.oid, 'EXECUTE'))
)";
/// Builds the GRANT of the functions named `$1` that this transaction has installed, to the quoted roles `$2`.
pub(crate) const GRANT_INSTALLED: &str = "\
SELECT format('GRANT EXECUTE ON FUNCTION %s TO %s', string_agg(p.oid::regprocedure::text, ', '), array_to_string($2, ', '))
FROM pg_proc AS p WHERE p.pronamespace = 'vtq'::regnamespace AND p.proname = ANY ($1) AND age(p.xmin) <= 0";

/// The start of the first migration. It is omitted if the schema exists.
pub(crate) const CREATE_SCHEMA: &str = "CREATE SCHEMA vtq;";
/// Returns whether schema `vtq` exists, whether vtq created it, and which foreign objects it contains.
///
/// An administrator may have made an empty one, for a role that may not create schemas. One that is not empty is ours if
/// it has a table of the catalogue or the function that creates queues.
pub(crate) const SCHEMA: &str = "\
SELECT to_regnamespace('vtq') IS NOT NULL,
    to_regclass('vtq._migration') IS NOT NULL OR to_regclass('vtq._queue') IS NOT NULL OR to_regproc('vtq.create_queue') IS NOT NULL,
    (SELECT c.relname::text FROM pg_class AS c WHERE c.relnamespace = to_regnamespace('vtq') ORDER BY c.relname LIMIT 1),
    (SELECT p.proname::text FROM pg_proc AS p WHERE p.pronamespace = to_regnamespace('vtq') ORDER BY p.proname LIMIT 1)";
pub(crate) const MISSING_TABLES: &str = "SELECT t FROM unnest($1::text[]) AS t WHERE to_regclass(t) IS NULL";
pub(crate) const HAS_TABLE: &str = "SELECT to_regclass($1) IS NOT NULL";

/// Recognizes a queue's main table by a column that no other table has.
macro_rules! live_table {
    () => {
        "pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attname = 'lane_place' \
         WHERE c.relnamespace = to_regnamespace('vtq') AND c.relkind = 'r'"
    };
}

pub(super) const HAS_ARRIVING_INDEXES: &str = concat!(
    "NOT EXISTS (SELECT FROM ",
    live_table!(),
    " AND to_regclass(format('vtq.%I', '_' || c.relname || '_arriving')) IS NULL)"
);
pub(super) const HAS_PRIORITY_INDEXES: &str = concat!(
    "NOT EXISTS (SELECT FROM ",
    live_table!(),
    " AND NOT EXISTS (SELECT FROM pg_index AS i WHERE i.indpred IS NOT NULL \
      AND i.indexrelid = to_regclass(format('vtq.%I', '_' || c.relname || '_line')))) \
     AND NOT EXISTS (SELECT FROM pg_proc AS p WHERE p.pronamespace = to_regnamespace('vtq') AND p.proname = '_beat' \
      AND pg_get_function_result(p.oid) NOT LIKE '%is_capped%')"
);
pub(super) const HAS_NO_CHECKS: &str = concat!(
    "to_regproc('vtq._is_ready') IS NOT NULL AND NOT EXISTS (SELECT FROM ",
    live_table!(),
    " AND EXISTS (SELECT FROM pg_constraint AS k WHERE k.conrelid = c.oid \
      AND k.conname IN ('refund_within_deliveries', 'max_attempts_positive')))"
);

/// Whether roles have the same privileges on `vtq._figure` as on `vtq._worker`. Both tables exist when this runs.
pub(super) const HAS_FIGURES_OPEN: &str = "\
NOT EXISTS (SELECT FROM pg_class AS c CROSS JOIN LATERAL aclexplode(c.relacl) AS a \
WHERE c.oid = to_regclass('vtq._worker') AND a.grantee <> c.relowner AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE') \
AND NOT has_table_privilege(a.grantee, 'vtq._figure', a.privilege_type))";

/// Whether every role that may read `vtq._queue` may also read `vtq._default` and `vtq._former`.
pub(super) const HAS_OPEN_DEFAULTS: &str = "\
NOT EXISTS (SELECT FROM pg_class AS c CROSS JOIN LATERAL aclexplode(c.relacl) AS a \
WHERE c.oid = to_regclass('vtq._queue') AND a.privilege_type = 'SELECT' AND a.grantee <> 0 \
AND NOT (has_table_privilege(a.grantee, 'vtq._default', 'SELECT') AND has_table_privilege(a.grantee, 'vtq._former', 'SELECT')))";

/// Whether migration 8 has run. A migration is one transaction, so one of its columns shows that.
pub(super) const HAS_SAFEGUARDS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._worker') AND a.attname = 'open_breakers')";

/// Whether migration 9 has run.
pub(super) const HAS_KEY_HISTORY: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._taken') AND a.attname = 'saved_until')";

/// Whether migration 10 has run.
pub(super) const HAS_STUCK_HANDLERS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._worker') AND a.attname = 'stuck')";

/// Whether migration 13 has run.
pub(super) const HAS_MEMBER_STORAGE: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._batch_count') AND a.attname = 'storage')";

/// Whether migration 14 has run.
pub(super) const HAS_ENDED_RUNS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._batch') AND a.attname = 'ending_acts')";

/// Whether migration 16 has run.
pub(super) const HAS_CHILDREN_DIGESTS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._step') AND a.attname = 'digest')";

/// Whether migration 17 has run.
pub(super) const HAS_DEAD_COUNTS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._batch_count') AND a.attname = 'dead_ct')";

/// Whether migration 18 has run.
pub(super) const HAS_WORKER_STATES: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._worker') AND a.attname = 'unavailable_handlers')";

/// Whether a row `p` of `pg_proc` matches `f.digest`: see `migrate/digest.rs`. It cannot be a SQL function, because it
/// checks those.
macro_rules! has_digest {
    () => {
        "(encode(sha256(convert_to(p.prosrc, 'UTF8')), 'hex') = left(f.digest, 64) OR right(f.digest, 64) = encode(sha256(convert_to(
            translate(regexp_replace(p.prosrc, '^[ ' || chr(9) || ']*-{2}.*', '', 'gn'), ' ' || chr(9) || chr(10) || chr(13), ''), 'UTF8'
        )), 'hex'))"
    };
}

/// Whether migration 24 has run.
pub(super) const HAS_KEY_KINDS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._taken') AND a.attname = 'unique_kind')";

/// Whether migration 25 has run.
pub(super) const HAS_HOLDS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._declaration') AND a.attname = 'replaced')";

/// Whether migration 27 has run.
pub(super) const HAS_WORKER_KINDS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._worker') AND a.attname = 'kinds')";

/// Whether migration 28 has run.
pub(super) const HAS_RESULT_SENDERS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._result') AND a.attname = 'sender')";

/// Whether migration 29 has run.
pub(super) const HAS_TOKEN_TOPICS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._token') AND a.attname = 'topics')";

/// Whether migration 30 has run.
pub(super) const HAS_STEP_TOTALS: &str = "to_regclass('vtq._step_totals') IS NOT NULL";

/// Whether migration 23 has run.
pub(super) const HAS_FLOORS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._low_water') AND a.attname = 'floor_series')";

/// Whether migration 26 has run.
pub(super) const HAS_IDEMPOTENT_SENDS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._idempotency_key') AND a.attname = 'msg_ids')";

/// Whether migration 22 has run.
pub(super) const HAS_DECLARATIONS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._worker') AND a.attname = 'declared')";

/// Whether migration 21 has run.
pub(super) const HAS_PRESENCE: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._worker') AND a.attname = 'lease_duration')";

/// Whether migration 19 has run.
pub(super) const HAS_SCHEDULE_OUTCOMES: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._schedule') AND a.attname = 'last_success_at')";

/// Whether migration 15 has run.
pub(super) const HAS_OUTCOME_ERRORS: &str = "\
EXISTS (SELECT FROM pg_attribute AS a WHERE a.attrelid = to_regclass('vtq._worker') AND a.attname = 'outcome_errors')";

/// Lists the functions that are missing, differ from their definition, or have the default privileges that a restore
/// without ACLs leaves. The parameters are parallel arrays: name, digest of the body, `search_path`, number of
/// settings, and SECURITY DEFINER.
pub(crate) const CHANGED_FUNCTIONS: &str = concat!(
    "\
SELECT f.name FROM unnest($1, $2, $3, $4, $5) AS f (name, digest, path, setting_ct, is_definer)
WHERE NOT EXISTS (
    SELECT FROM pg_proc AS p
    WHERE p.pronamespace = to_regnamespace('vtq') AND p.proname = f.name
        AND ",
    has_digest!(),
    "
        AND p.prosecdef = f.is_definer AND coalesce(cardinality(p.proconfig), 0) = f.setting_ct
        AND (f.path IS NULL OR 'search_path=' || f.path = ANY (p.proconfig))
        AND p.proacl IS NOT NULL
)
ORDER BY f.name"
);

/// A statement that fails unless the functions have these digests. Both arguments are array literals.
///
/// It has none of the characters that tools take for placeholders.
pub(crate) fn require_digests(names: &str, digests: &str) -> String {
    format!(
        "DO $vtq_check$
DECLARE
    changed text;
BEGIN
    SELECT min(f.name) INTO changed
    FROM unnest(CAST('{names}' AS text[]), CAST('{digests}' AS text[])) AS f (name, digest)
    WHERE NOT EXISTS (
        SELECT FROM pg_catalog.pg_proc AS p
        WHERE p.proname = CAST(split_part(f.name, '.', 2) AS name)
            AND p.pronamespace = to_regnamespace(split_part(f.name, '.', 1)) AND {has_digest}
        OFFSET 0
    );
    IF changed IS NOT NULL THEN
        RAISE USING ERRCODE = 'VT005',
            MESSAGE = 'this script was changed after vtq printed it, so it is rolled back. Function ' || changed || ' differs',
            HINT = 'A migration tool may have replaced question marks, percent signs or colons. Send the text unchanged, or run vtq migrate.';
    END IF;
END;
$vtq_check$;",
        has_digest = has_digest!(),
    )
}

pub(crate) const HAS_MIGRATIONS: &str = "SELECT to_regclass('vtq._migration') IS NOT NULL";
/// Reads the revision columns through JSON, because an older schema lacks them.
pub(crate) const MIGRATIONS_RUN: &str = "\
SELECT version, checksum, vtq_version, (to_jsonb(m) ->> 'revision')::integer, (to_jsonb(m) ->> 'oldest_revision')::integer \
FROM vtq._migration AS m ORDER BY version DESC";
pub(crate) const RECORD_MIGRATION: &str = "\
INSERT INTO vtq._migration AS m (version, name, checksum, vtq_version, revision, oldest_revision) \
VALUES ($1, $2, $3, $4, $5, $6) \
ON CONFLICT (version) DO UPDATE SET checksum = excluded.checksum, vtq_version = excluded.vtq_version, \
revision = excluded.revision, oldest_revision = excluded.oldest_revision, applied_at = clock_timestamp()";

pub(crate) const FORGET_MIGRATION: &str = "DELETE FROM vtq._migration WHERE version = $1";

/// Returns a sentence that explains why the role cannot migrate, or no row.
pub(crate) const MISSING_PRIVILEGE: &str = "\
SELECT format('role %1$I may not create the schema vtq in database %2$I: have the owner of the database run \
GRANT CREATE ON DATABASE %2$I TO %1$I', current_user, current_database())
WHERE to_regnamespace('vtq') IS NULL AND NOT has_database_privilege(current_database(), 'CREATE')
UNION ALL
SELECT format('schema vtq belongs to role %1$I, and role %2$I may not change it: migrate as %1$I, or as a member of \
that role', pg_get_userbyid(n.nspowner), current_user)
FROM pg_namespace AS n WHERE n.nspname = 'vtq' AND NOT pg_has_role(n.nspowner, 'USAGE')";

/// Returns whether schema `pgmq` contains vtq's functions, and the first conflicting object in it.
///
/// The real PGMQ has `pgmq.send` too, but none of our private functions.
pub(crate) const PGMQ: &str = "\
SELECT to_regnamespace('pgmq') IS NOT NULL,
    EXISTS (SELECT FROM pg_proc AS p WHERE p.pronamespace = to_regnamespace('pgmq') AND p.proname = '_attach'),
    coalesce(
        (SELECT 'extension pgmq ' || e.extversion FROM pg_extension AS e WHERE e.extname = 'pgmq'),
        (SELECT 'function ' || p.proname FROM pg_proc AS p WHERE p.pronamespace = to_regnamespace('pgmq') ORDER BY p.proname LIMIT 1),
        (SELECT 'table ' || c.relname FROM pg_class AS c WHERE c.relnamespace = to_regnamespace('pgmq') ORDER BY c.relname LIMIT 1)
    )";
pub(crate) const PREPARE_PGMQ: &str = "DO $$ BEGIN PERFORM pgmq._create_missing_functions(); END $$";
pub(crate) const DEFINE_BINDINGS: &str = "SELECT pgmq._define_bindings()";
pub(crate) const CREATE_PGMQ: &str = "CREATE SCHEMA pgmq;";
