//! Installing and bringing up to date.

use vtq::admin::SchemaState;
use vtq::{ConnectOptions, ErrorKind, Vtq};
use vtq_tests::TestDb;

/// Everything in the schema that a person could tell apart.
const CATALOGUE: &str = "\
SELECT string_agg(line, E'\\n' ORDER BY line) FROM (
    SELECT format('%s %s %s', c.relkind, c.relname, pg_catalog.obj_description(c.oid)) AS line
    FROM pg_class AS c WHERE c.relnamespace = 'vtq'::regnamespace
    UNION ALL
    SELECT format('%s.%s %s %s', a.attrelid::regclass, a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull)
    FROM pg_attribute AS a JOIN pg_class AS c ON c.oid = a.attrelid
    WHERE c.relnamespace = 'vtq'::regnamespace AND a.attnum > 0
    UNION ALL
    SELECT format('%s %s %s', p.oid::regprocedure, md5(p.prosrc), p.proacl::text)
    FROM pg_proc AS p WHERE p.pronamespace = 'vtq'::regnamespace
) AS whole";

async fn catalog(db: &TestDb) -> String {
    db.client().await.query_one(CATALOGUE, &[]).await.unwrap().get(0)
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn migration_rebuilds_per_queue_functions() {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let queue = vtq.queue("q").unwrap();
    queue.create(&vtq::QueueOptions::new()).await.unwrap();
    let client = db.client().await;
    client
        .batch_execute(
            "DROP FUNCTION vtq.\"_q.claim\"; UPDATE vtq._migration SET checksum = 'of before' WHERE version = 0",
        )
        .await
        .unwrap();

    assert!(vtq.migrate().await.unwrap().installed_functions);

    queue.send(&1).await.unwrap();
    assert_eq!(queue.read(&vtq::ReadOptions::new()).await.unwrap().len(), 1);
}

/// Not all have the default privileges that `vtq.grant` sets, and those cover what the schema's owner adds, nobody else.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn role_that_may_execute_all_functions_may_execute_new_ones() {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let client = db.client().await;
    let (worker, sender) = (format!("{}_worker", db.name()), format!("{}_sender", db.name()));
    client
        .batch_execute(&format!(
            "CREATE ROLE {worker}; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO {worker};
            CREATE ROLE {sender}; GRANT EXECUTE ON FUNCTION vtq.sweep TO {sender};
            SELECT vtq.create_queue('q');
            DROP FUNCTION vtq._ack_dead_letter; UPDATE vtq._migration SET checksum = 'of before' WHERE version = 0"
        ))
        .await
        .unwrap();

    vtq.migrate().await.unwrap();

    let may = async |role: &str| -> bool {
        let sql =
            "SELECT has_function_privilege($1, 'vtq._ack_dead_letter(text, bigint[], integer[])', 'EXECUTE')";
        client.query_one(sql, &[&role]).await.unwrap().get(0)
    };
    assert!(may(&worker).await && !may(&sender).await);
    client
        .batch_execute(&format!("DROP OWNED BY {worker}, {sender}; DROP ROLE {worker}, {sender}"))
        .await
        .unwrap();
}

/// Some functions run with the rights of their owner: a superuser's, or those of a member alone, would be the wrong ones.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn new_functions_belong_to_the_queue_owner_whichever_role_migrates() {
    let db = TestDb::empty().await;
    let client = db.client().await;
    let (owner, member) = (format!("{}_owner", db.name()), format!("{}_member", db.name()));
    client
        .batch_execute(&format!(
            "CREATE ROLE {owner}; CREATE ROLE {member} IN ROLE {owner}; GRANT CREATE ON DATABASE {} TO {owner};
            SET ROLE {owner}; {}; SELECT vtq.create_queue('q'); RESET ROLE",
            db.name(),
            Vtq::schema_sql()
        ))
        .await
        .unwrap();

    for role in [member.as_str(), "none"] {
        client
            .batch_execute("DROP FUNCTION vtq._maintain_tables_as_owner, vtq._missing_grants")
            .await
            .unwrap();
        let options = ConnectOptions::from_url(db.url()).unwrap();
        let vtq = options.param("options", &format!("-c role={role}")).unwrap().connect().await.unwrap();
        assert!(vtq.migrate().await.unwrap().installed_functions);

        let owners = "SELECT DISTINCT pg_get_userbyid(p.proowner)::text FROM pg_proc AS p
            WHERE p.pronamespace = 'vtq'::regnamespace AND p.proname !~ '[.]'";
        let owners: Vec<String> =
            client.query(owners, &[]).await.unwrap().iter().map(|row| row.get(0)).collect();
        assert_eq!(owners, [owner.as_str()], "as {role}");
    }
    client
        .batch_execute(&format!("DROP OWNED BY {owner}, {member} CASCADE; DROP ROLE {owner}, {member}"))
        .await
        .unwrap();
}

/// A queue from before a migration is one like those that are made after it, whoever its owner is.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn old_queue_is_migrated_to_the_current_format() {
    const SHAPE: &str = "\
SELECT concat_ws(E'\\n',
    (SELECT string_agg(format('%s %s', pg_get_indexdef(i.indexrelid), obj_description(i.indexrelid)), E'\\n'
        ORDER BY i.indexrelid::regclass::text) FROM pg_index AS i WHERE i.indrelid = c.oid),
    (SELECT string_agg(k.conname, ' ') FROM pg_constraint AS k WHERE k.conrelid = c.oid AND k.contype = 'c'),
    (SELECT string_agg(o, ' ' ORDER BY o) FROM unnest(c.reloptions) AS o))
FROM pg_class AS c WHERE c.oid = $1::text::regclass";
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let client = db.client().await;
    let owner = format!("{}_owner", db.name());
    vtq.queue("before").unwrap().create(&vtq::QueueOptions::new()).await.unwrap();
    client
        .batch_execute(&format!(
            "DROP INDEX vtq._before_line; CREATE INDEX _before_line ON vtq.before (priority, ready_at, msg_id);
            DROP SEQUENCE vtq._before_front; DROP FUNCTION vtq._is_ready;
            ALTER TABLE vtq.before ADD CONSTRAINT max_attempts_positive CHECK (max_attempts > 0), SET (fillfactor = 50);
            SELECT vtq.create_queue('broken'); DROP TABLE vtq.broken;
            DROP TABLE vtq._figure, vtq._hand_in CASCADE;
            DELETE FROM vtq._migration WHERE version > 3; UPDATE vtq._migration SET checksum = '' WHERE version = 0;
            DROP ROLE IF EXISTS {owner}; CREATE ROLE {owner}; GRANT CREATE ON SCHEMA vtq TO {owner};
            ALTER TABLE vtq.before OWNER TO {owner}; SELECT vtq.send('before', '1');
            GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO {owner}; GRANT SELECT, INSERT, UPDATE ON vtq._worker TO {owner}"
        ))
        .await
        .unwrap();

    let applied = vtq.migrate().await.unwrap().applied;
    vtq.queue("after").unwrap().create(&vtq::QueueOptions::new()).await.unwrap();

    assert_eq!(
        applied,
        [
            (4, "line_for_levels_only"),
            (5, "drop_checks"),
            (6, "keep_figures"),
            (8, "add_safeguards"),
            (9, "record_key_history"),
            (10, "record_stuck_handlers"),
            (13, "separate_tables"),
            (14, "follow_jobs"),
            (15, "record_outcome_errors"),
            (16, "record_children_digests"),
            (17, "keep_rates_and_dead_counts"),
            (18, "record_worker_states"),
            (19, "record_schedule_outcomes"),
            (21, "record_errors_and_presence"),
            (22, "record_declarations"),
            (23, "add_floors"),
            (24, "record_key_kinds"),
            (25, "add_holds"),
            (26, "record_idempotent_sends"),
            (27, "record_worker_kinds"),
            (28, "record_result_senders"),
            (29, "add_patterns_and_topics"),
            (30, "add_step_totals"),
        ]
    );
    let shape = async |queue: &str| -> String {
        let table = format!("vtq.{queue}");
        client.query_one(SHAPE, &[&table]).await.unwrap().get::<_, String>(0).replace(queue, "q")
    };
    assert_eq!(shape("before").await, shape("after").await);
    let front =
        "SELECT pg_get_userbyid(relowner)::text FROM pg_class WHERE oid = 'vtq._before_front'::regclass";
    assert_eq!(client.query_one(front, &[]).await.unwrap().get::<_, String>(0), owner);
    let may = "SELECT bool_and(has_function_privilege($1, oid, 'EXECUTE')) FROM pg_proc
        WHERE proname IN ('_worker_heartbeat', '_is_ready')";
    assert!(client.query_one(may, &[&owner]).await.unwrap().get::<_, bool>(0), "the grants are lost");
    let may = "SELECT bool_and(has_table_privilege($1, t, 'INSERT')) FROM unnest('{vtq._figure,vtq._hand_in}'::text[]) AS t";
    assert!(client.query_one(may, &[&owner]).await.unwrap().get::<_, bool>(0), "a worker cannot hand in");
    let read = "SELECT count(*) FROM vtq.read('before', holder => 1)";
    assert_eq!(client.query_one(read, &[]).await.unwrap().get::<_, i64>(0), 1);
    client.batch_execute(&format!("DROP OWNED BY {owner} CASCADE; DROP ROLE {owner}")).await.unwrap();
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn old_queue_gets_its_missing_columns() {
    const COLUMNS: &str = "\
SELECT string_agg(concat_ws(' ', replace(c.relname, $1, 'q'), a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull,
    pg_get_expr(d.adbin, d.adrelid), col_description(c.oid, a.attnum)), E'\\n' ORDER BY c.relname, a.attname)
FROM pg_class AS c
JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
LEFT JOIN pg_attrdef AS d ON d.adrelid = c.oid AND d.adnum = a.attnum
WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'p') AND c.relname ~ ('^' || $1)";
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let client = db.client().await;
    client
        .batch_execute(
            "SELECT vtq.create_queue('before'), vtq.create_queue('now'), vtq.send('before', '1');
            SELECT vtq.fail('before', r.msg_id, r.read_ct, '\"no\"') FROM vtq.read('before') AS r;
            ALTER TABLE vtq.before DROP COLUMN is_suspect, DROP COLUMN retry_until;
            ALTER TABLE vtq.before_dlq DROP COLUMN policy; ALTER TABLE vtq.before_attempts DROP COLUMN vt;
            ALTER TABLE vtq.before_archive DROP COLUMN superseded_by;
            UPDATE vtq._migration SET checksum = 'of before' WHERE version = 0",
        )
        .await
        .unwrap();

    let remarks = vtq.migrate().await.unwrap().remarks;

    assert_eq!(remarks, Vec::<String>::new());
    let columns =
        async |queue: &str| -> String { client.query_one(COLUMNS, &[&queue]).await.unwrap().get(0) };
    assert_eq!(columns("before").await, columns("now").await);
    assert_eq!(vtq.queue("before").unwrap().attempts(1).await.unwrap().len(), 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn second_migration_changes_nothing() {
    let db = TestDb::empty().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Behind);

    let first = vtq.migrate().await.unwrap();
    let before = catalog(&db).await;
    let second = vtq.migrate().await.unwrap();

    let steps = [
        "create_catalogue",
        "add_schedules",
        "admit_by_lane",
        "line_for_levels_only",
        "drop_checks",
        "keep_figures",
        "add_defaults",
        "add_safeguards",
        "record_key_history",
        "record_stuck_handlers",
        "observe_jobs",
        "add_steps",
        "separate_tables",
        "follow_jobs",
        "record_outcome_errors",
        "record_children_digests",
        "keep_rates_and_dead_counts",
        "record_worker_states",
        "record_schedule_outcomes",
        "add_cursors",
        "record_errors_and_presence",
        "record_declarations",
        "add_floors",
        "record_key_kinds",
        "add_holds",
        "record_idempotent_sends",
        "record_worker_kinds",
        "record_result_senders",
        "add_patterns_and_topics",
        "add_step_totals",
    ];
    assert_eq!(first.applied, (1..).zip(steps).collect::<Vec<_>>());
    assert!(first.installed_functions);
    assert!(second.applied.is_empty() && !second.installed_functions, "{second:?}");
    assert_eq!(before, catalog(&db).await);
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn twenty_concurrent_migrations_install_the_schema_once() {
    let db = TestDb::empty().await;
    let vtq = ConnectOptions::from_url(db.url()).unwrap().pool_size(20).connect().await.unwrap();

    let all = (0..20).map(|_| {
        let vtq = vtq.clone();
        tokio::spawn(async move { vtq.migrate().await.unwrap() })
    });
    let mut winners = 0;
    for one in all.collect::<Vec<_>>() {
        winners += usize::from(!one.await.unwrap().applied.is_empty());
    }

    assert_eq!(winners, 1);
}

/// What `vtq migrate --sql` prints is what `vtq migrate` does.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn printed_schema_equals_the_migrated_schema() {
    let (by_hand, migrated) = (TestDb::empty().await, TestDb::new().await);

    by_hand.client().await.batch_execute(&Vtq::schema_sql()).await.unwrap();

    assert_eq!(catalog(&by_hand).await, catalog(&migrated).await);
    let state = Vtq::connect(by_hand.url()).await.unwrap().schema_state().await.unwrap();
    assert_eq!(state, SchemaState::Current);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn changed_functions_are_reinstalled() {
    let db = TestDb::new().await;
    let client = db.client().await;
    let before = catalog(&db).await;
    client
        .batch_execute(
            "UPDATE vtq._migration SET checksum = 'of an older build' WHERE version = 0;
             CREATE OR REPLACE FUNCTION vtq.peek(queue text, qty integer DEFAULT 1) RETURNS SETOF integer
             LANGUAGE sql AS 'SELECT 1'",
        )
        .await
        .expect_err("the shape of a function cannot change in place");
    client
        .batch_execute(
            "UPDATE vtq._migration SET checksum = 'of an older build' WHERE version = 0;
             CREATE OR REPLACE FUNCTION vtq._iso(at timestamptz) RETURNS text LANGUAGE sql AS 'SELECT NULL::text'",
        )
        .await
        .unwrap();
    let vtq = Vtq::connect(db.url()).await.unwrap();
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Behind);

    let report = vtq.migrate().await.unwrap();

    assert!(report.installed_functions && report.applied.is_empty(), "{report:?}");
    assert_eq!(before, catalog(&db).await);
}

/// PostgreSQL does not replace a function whose answer has grown. Whoever could run the old one may run the new one.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn function_with_more_result_columns_is_replaced_and_keeps_its_grants() {
    let db = TestDb::new().await;
    let client = db.client().await;
    let role = format!("{}_reader", db.name());
    let grant = format!("GRANT EXECUTE ON FUNCTION vtq.attempts TO {role} WITH GRANT OPTION");
    client.batch_execute(&format!("CREATE ROLE {role}; {grant}")).await.unwrap();
    let before = catalog(&db).await;
    client
        .batch_execute(&format!(
            "DROP FUNCTION vtq.attempts; CREATE FUNCTION vtq.attempts(queue text, msg_id bigint)
             RETURNS TABLE (read_ct integer, attempt integer) LANGUAGE sql AS 'SELECT 1, 1'; {grant};
             UPDATE vtq._migration SET checksum = 'of an older build' WHERE version = 0"
        ))
        .await
        .unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    assert_eq!(before, catalog(&db).await);
    client.batch_execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
}

async fn refusal(change: &str) -> String {
    let db = TestDb::new().await;
    db.client().await.batch_execute(change).await.unwrap();
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let before = catalog(&db).await;

    let error = vtq.migrate().await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::NewerSchema);
    assert_eq!(before, catalog(&db).await);
    error.to_string()
}

#[tokio::test]
async fn newer_schema_is_rejected_with_the_release_to_install() {
    let text = refusal(
        "INSERT INTO vtq._migration (version, name, checksum, vtq_version) VALUES (99, 'x', 'y', '7.0.0')",
    )
    .await;

    assert!(
        text.contains("is at version 99, from vtq 7.0.0") && text.contains("install vtq 7.0.0"),
        "{text}"
    );
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn newer_functions_that_do_not_support_this_program_are_rejected() {
    let text = refusal(
        "UPDATE vtq._migration SET vtq_version = '99.0.0', revision = revision + 1, oldest_revision = revision + 1
        WHERE version = 0",
    )
    .await;

    assert!(text.contains("functions are from vtq 99.0.0"), "{text}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn migration_with_an_unexpected_checksum_is_named() {
    let text = refusal("UPDATE vtq._migration SET checksum = 'other' WHERE version = 1").await;

    assert!(text.contains("migration 1 (create_catalogue)") && text.contains("checksums differ"), "{text}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn call_on_a_database_without_vtq_shows_the_command_to_run() {
    let db = TestDb::empty().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();

    let error = vtq.queue("orders").unwrap().send(&1).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::NotMigrated);
    assert!(error.to_string().contains("vtq migrate"), "{error}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn role_without_superuser_installs_vtq() {
    let db = TestDb::empty().await;
    let client = db.client().await;
    let role = format!("{}_owner", db.name());
    client
        .batch_execute(&format!(
            "CREATE ROLE {role} LOGIN PASSWORD 'x' NOSUPERUSER NOCREATEROLE NOCREATEDB;
             GRANT CREATE, TEMPORARY ON DATABASE {} TO {role}; SET ROLE {role}",
            db.name()
        ))
        .await
        .unwrap();

    client.batch_execute(&Vtq::schema_sql()).await.unwrap();
    client
        .batch_execute(
            "SELECT vtq.create_queue('q'), vtq.send('q', '1'); SELECT vtq.read('q'), vtq.maintain('q')",
        )
        .await
        .unwrap();

    client
        .batch_execute(&format!(
            "RESET ROLE; DROP SCHEMA vtq CASCADE; DROP OWNED BY {role}; DROP ROLE {role}"
        ))
        .await
        .unwrap();
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn role_that_cannot_migrate_gets_the_missing_grant() {
    let db = TestDb::empty().await;
    let client = db.client().await;
    let (name, role) = (db.name(), format!("{}_dev", db.name()));
    client
        .batch_execute(&format!("DROP ROLE IF EXISTS {role}; CREATE ROLE {role} LOGIN PASSWORD 'p'"))
        .await
        .unwrap();
    let (scheme, rest) = db.url().split_once("://").unwrap();
    let place = rest.rsplit_once('@').unwrap().1;
    let vtq = Vtq::connect(&format!("{scheme}://{role}:p@{place}")).await.unwrap();

    let first = vtq.migrate().await.unwrap_err();
    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();
    let second = vtq.migrate().await.unwrap_err();

    let grant = format!("GRANT CREATE ON DATABASE {name} TO {role}");
    assert!(first.to_string().ends_with(&grant), "{first}");
    assert_eq!((first.kind(), second.kind()), (ErrorKind::PermissionDenied, ErrorKind::PermissionDenied));
    assert!(second.to_string().starts_with("schema vtq belongs to role "), "{second}");
    // Either will do: the grant, or a schema that an administrator has made.
    for right in [format!("CREATE SCHEMA vtq AUTHORIZATION {role}"), grant] {
        client.batch_execute(&format!("DROP SCHEMA vtq CASCADE; {right}")).await.unwrap();
        assert_eq!(vtq.migrate().await.unwrap().applied.first(), Some(&(1, "create_catalogue")), "{right}");
    }
    client.batch_execute(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}")).await.unwrap();
}
