//! Schemas that are half there: copies without data, truncated tables, dropped objects, records that are lost.

use tokio_postgres::Client;
use vtq::admin::{MigrateReport, SchemaState};
use vtq::{ErrorKind, QueueOptions, ReadOptions, Vtq};
use vtq_tests::TestDb;

/// Does this to a database with queue `q` and one message in it, migrates it, and has the queue work.
async fn fixed_after(harm: &str) -> (TestDb, Client, MigrateReport) {
    let db = TestDb::new().await;
    let client = db.client().await;
    client.batch_execute("SELECT vtq.create_queue('q'); SELECT vtq.send('q', '1')").await.unwrap();
    client.batch_execute(harm).await.unwrap_or_else(|error| panic!("{harm}\n{error:?}"));
    let vtq = Vtq::connect(db.url()).await.unwrap();

    let report = vtq.migrate().await.unwrap_or_else(|error| panic!("{harm}\n{error:?}"));

    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current, "{harm}");
    let again = vtq.migrate().await.unwrap();
    assert!(again.applied.is_empty() && again.recorded.is_empty() && !again.installed_functions, "{harm}");
    assert_eq!(again.remarks, Vec::<String>::new(), "{harm}");
    let queue = vtq.queue("q").unwrap();
    queue.create(&QueueOptions::new()).await.unwrap();
    queue.send(&2).await.unwrap();
    let read = queue.read(&ReadOptions::new().qty(10)).await.unwrap();
    let leases: Vec<_> = read.iter().map(|message| message.lease).collect();
    assert_eq!(queue.ack_batch(&leases).await.unwrap().len(), leases.len(), "{harm}");
    assert!(!leases.is_empty(), "{harm}");
    (db, client, report)
}

const ALL: [(i32, &str); 30] = [
    (1, "create_catalogue"),
    (2, "add_schedules"),
    (3, "admit_by_lane"),
    (4, "line_for_levels_only"),
    (5, "drop_checks"),
    (6, "keep_figures"),
    (7, "add_defaults"),
    (8, "add_safeguards"),
    (9, "record_key_history"),
    (10, "record_stuck_handlers"),
    (11, "observe_jobs"),
    (12, "add_steps"),
    (13, "separate_tables"),
    (14, "follow_jobs"),
    (15, "record_outcome_errors"),
    (16, "record_children_digests"),
    (17, "keep_rates_and_dead_counts"),
    (18, "record_worker_states"),
    (19, "record_schedule_outcomes"),
    (20, "add_cursors"),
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
];

/// Truncates every table of the schema, as test suites do, and as a copy without vtq's data is.
const TRUNCATE: &str = "\
DO $$ BEGIN EXECUTE (
    SELECT 'TRUNCATE ' || string_agg(c.oid::regclass::text, ', ') FROM pg_class AS c
    WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'p')
); END $$";

#[tokio::test]
async fn schema_restored_without_rows_gets_its_catalog_back() {
    let (_db, client, report) = fixed_after(TRUNCATE).await;

    assert_eq!((report.applied.as_slice(), report.recorded.as_slice()), (&[][..], &ALL[..]));
    assert_eq!(
        report.remarks,
        ["queue \"q\" was missing from the catalog and was restored with the default options"]
    );
    let queues = client.query_one("SELECT count(*) FROM vtq._queue", &[]).await.unwrap();
    assert_eq!(queues.get::<_, i64>(0), 1);
}

#[tokio::test]
async fn lost_migration_history_is_recreated() {
    for harm in [
        "DROP TABLE vtq._migration",
        "TRUNCATE vtq._migration",
        "DELETE FROM vtq._migration WHERE version > 0",
    ] {
        let (_db, _client, report) = fixed_after(harm).await;

        assert_eq!((report.applied.as_slice(), report.recorded.as_slice()), (&[][..], &ALL[..]), "{harm}");
        assert_eq!(report.remarks, Vec::<String>::new(), "{harm}");
    }
}

#[tokio::test]
async fn missing_catalog_tables_are_recreated() {
    for table in [
        "_audit",
        "_backlog",
        "_batch_count",
        "_batch_success",
        "_default",
        "_durable_rate",
        "_cursor",
        "_declaration",
        "_figure",
        "_former",
        "_forward",
        "_hand_in",
        "_idempotency_key",
        "_kind_figure",
        "_lane_floor",
        "_low_water",
        "_paced_redrive",
        "_queue",
        "_rate",
        "_result",
        "_role_grant",
        "_schedule",
        "_sleeper",
        "_step",
        "_subscription",
        "_taken",
        "_tick",
        "_token",
        "_token_queue",
        "_worker",
    ] {
        let (_db, client, report) = fixed_after(&format!("DROP TABLE vtq.{table} CASCADE")).await;

        let added = "SELECT open_breakers, storage FROM vtq._worker, vtq._batch_count";
        client.batch_execute(added).await.expect("the columns of later migrations");
        let expected = format!("vtq.{table} was missing and has been recreated empty");
        assert_eq!(report.remarks.first(), Some(&expected));
    }
}

#[tokio::test]
async fn missing_queue_tables_are_recreated() {
    for table in ["q", "q_dlq", "q_attempts", "q_archive"] {
        let (_db, _client, report) = fixed_after(&format!("DROP TABLE vtq.{table}")).await;

        assert_eq!(report.remarks, [format!("queue \"q\" was missing vtq.{table} and was repaired")]);
    }
}

/// As a restore from a file that knows tables alone leaves it, or an advisor.
#[tokio::test]
async fn missing_or_changed_functions_are_reinstalled() {
    for harm in [
        "DROP FUNCTION vtq._ack_dead_letter",
        "ALTER FUNCTION vtq.send SET search_path = ''",
        "ALTER FUNCTION vtq.read SECURITY DEFINER",
        "ALTER FUNCTION vtq._archive_ahead SECURITY INVOKER",
        "CREATE OR REPLACE FUNCTION vtq._iso(at timestamptz) RETURNS text LANGUAGE sql AS 'SELECT NULL::text'",
        "DO $$ BEGIN EXECUTE (
            SELECT string_agg(format('DROP FUNCTION %s CASCADE', p.oid::regprocedure), ';') FROM pg_proc AS p
            WHERE p.pronamespace = 'vtq'::regnamespace
        ); END $$; CREATE FUNCTION vtq._wake() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
    ] {
        let (_db, _client, report) = fixed_after(harm).await;

        assert!(report.installed_functions, "{harm}");
    }
}

/// `pg_restore --no-privileges` leaves every function open to everybody.
#[tokio::test]
async fn public_access_that_a_restore_granted_is_revoked() {
    let open = "UPDATE pg_proc SET proacl = NULL WHERE pronamespace = 'vtq'::regnamespace";
    let (_db, client, _) = fixed_after(open).await;

    let closed = "SELECT bool_and(NOT has_function_privilege('pg_monitor', oid, 'EXECUTE')) FROM pg_proc
        WHERE pronamespace = 'vtq'::regnamespace AND proname !~ '[.]'";
    assert!(client.query_one(closed, &[]).await.unwrap().get::<_, bool>(0));
}

/// What an application has put into the schema stays as it is.
#[tokio::test]
async fn functions_of_the_application_keep_their_privileges() {
    let theirs =
        "CREATE FUNCTION vtq.ours() RETURNS integer LANGUAGE sql AS 'SELECT 1'; DROP FUNCTION vtq._iso";
    let (_db, client, _) = fixed_after(theirs).await;

    let open = "SELECT has_function_privilege('pg_monitor', 'vtq.ours()', 'EXECUTE')";
    assert!(client.query_one(open, &[]).await.unwrap().get::<_, bool>(0));
}

#[tokio::test]
async fn restarted_id_sequence_is_advanced() {
    let (_db, _client, report) = fixed_after("SELECT setval('vtq._q_seq', 1, false)").await;

    assert_eq!(
        report.remarks,
        ["queue \"q\" would have reused message IDs; its sequence now continues at 2"]
    );
}

/// One queue that cannot be mended is told of, and the others are.
#[tokio::test]
async fn failed_repair_does_not_roll_back_the_others() {
    let db = TestDb::new().await;
    let client = db.client().await;
    client
        .batch_execute(
            "SELECT vtq.create_queue('a'), vtq.create_queue('b'); ALTER TABLE vtq.a SET SCHEMA public;
            DROP TABLE vtq.b_dlq; TRUNCATE vtq._migration",
        )
        .await
        .unwrap();

    let report = Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    assert_eq!(report.remarks.len(), 2, "{report:?}");
    assert!(
        report.remarks[0]
            .starts_with("queue \"a\" could not be repaired (a table of queue \"a\" has been moved")
    );
    assert_eq!(report.remarks[1], "queue \"b\" was missing vtq.b_dlq and was repaired");
}

#[tokio::test]
async fn unrelated_schema_named_vtq_is_not_modified() {
    let db = TestDb::empty().await;
    let client = db.client().await;
    client.batch_execute("CREATE SCHEMA vtq; CREATE TABLE vtq.invoices (id integer)").await.unwrap();

    let error = Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::Refused);
    assert!(
        error.to_string().contains("it contains invoices") && error.to_string().contains("RENAME TO"),
        "{error}"
    );
}

/// Whoever migrates may have been given limits that a migration of large queues passes.
#[tokio::test]
async fn role_timeouts_do_not_interrupt_a_migration() {
    let db = TestDb::empty().await;
    let name = db.name();
    let client = db.client().await;
    client
        .batch_execute(&format!(
            "CREATE FUNCTION public.look() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
                IF EXISTS (SELECT FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout') AND setting = '60000') THEN
                    RAISE 'it may be cut short';
                END IF;
            END $$;
            CREATE EVENT TRIGGER look ON ddl_command_start EXECUTE FUNCTION public.look();
            ALTER DATABASE {name} SET statement_timeout = '1 min';
            ALTER DATABASE {name} SET lock_timeout = '1 min';
            ALTER DATABASE {name} SET default_transaction_isolation = serializable;
            ALTER DATABASE {name} SET default_transaction_read_only = on"
        ))
        .await
        .unwrap();

    let report = Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    assert_eq!(report.applied, ALL);
}
