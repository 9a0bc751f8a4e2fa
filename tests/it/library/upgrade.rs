//! Rolling upgrades and rollbacks: older programs on a newer schema, and the cleanup of older functions.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::time::Duration;

use vtq::admin::{SchemaState, Severity};
use vtq::worker::handler_fn;
use vtq::{ConnectOptions, ErrorKind, QueueOptions, Vtq};
use vtq_tests::TestDb;

use crate::sql::role::Role;
use crate::sql::session::Session;
use crate::worker::{Fixture, until};

/// What a later release leaves: a changed function, a new private one, and a rebuilt per-queue function.
const NEWER_FUNCTIONS: &str = "
    ALTER FUNCTION vtq._iso SET work_mem = '5MB';
    ALTER FUNCTION vtq.\"_q.claim\" SET work_mem = '5MB';
    CREATE FUNCTION vtq._future() RETURNS integer LANGUAGE sql AS 'SELECT 1';
    COMMENT ON FUNCTION vtq._future IS 'Private: it may change or go at any release.';
    CREATE OR REPLACE FUNCTION vtq._revision() RETURNS integer LANGUAGE sql AS 'SELECT 9999';
    UPDATE vtq._migration SET checksum = 'newer', revision = 9999 WHERE version <= 0;";
const NEWER_MIGRATION: &str = "
    ALTER TABLE vtq._queue ADD COLUMN future integer;
    INSERT INTO vtq._migration (version, name, checksum, vtq_version, revision, oldest_revision)
    SELECT 99, 'future', 'newer', vtq_version, 9999, oldest_revision FROM vtq._migration WHERE version = 0;";
const DROP_SUPPORT: &str = "UPDATE vtq._migration SET oldest_revision = 9999 WHERE version = 99;";
const OUTDATED: &str = "UPDATE vtq._migration SET checksum = 'older' WHERE version <= 0;";

/// Changes whenever a function or a row of the record of migrations is written.
const FINGERPRINT: &str = "SELECT md5(string_agg(line, ' ' ORDER BY line)) FROM (
    SELECT concat(oid, ':', xmin) AS line FROM pg_proc
    WHERE pronamespace IN ('vtq'::regnamespace, to_regnamespace('pgmq'))
    UNION ALL SELECT m::text FROM vtq._migration AS m) AS lines";

async fn connect(s: &Session) -> Vtq {
    Vtq::connect(s.url()).await.unwrap()
}

/// Creates a function that the previous release no longer defined.
fn retired(signature: &str, body: &str) -> String {
    format!(
        "CREATE FUNCTION {signature} RETURNS integer LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN {body}; END';
        COMMENT ON FUNCTION {signature} IS 'Private: retired by vtq 0.0.1.';"
    )
}

async fn exists(s: &Session, signature: &str) -> bool {
    s.value(&format!("SELECT to_regprocedure('{signature}') IS NOT NULL")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_starts_on_a_compatible_newer_schema() {
    for change in [NEWER_FUNCTIONS.to_owned(), format!("{NEWER_FUNCTIONS} {NEWER_MIGRATION}")] {
        let fixture = Fixture::new(QueueOptions::new()).await;
        fixture.client.batch_execute(&change).await.unwrap();
        fixture.queue.send(&1).await.unwrap();

        let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);

        let done = "SELECT count(*) FROM vtq.q_archive";
        until("the message is acknowledged", async || fixture.number(done).await == 1).await;
        worker.stop().await;
    }
}

#[tokio::test]
async fn older_migrate_keeps_newer_functions() {
    let only_pgmq = "UPDATE vtq._migration SET checksum = 'newer', revision = 9999 WHERE version = -1";
    let only_version =
        "UPDATE vtq._migration SET checksum = 'newer', vtq_version = '99.0.0' WHERE version = 0";
    for change in [NEWER_FUNCTIONS, &format!("{NEWER_FUNCTIONS} {NEWER_MIGRATION}"), only_pgmq, only_version]
    {
        let s = Session::with_queue("{}").await;
        s.run(&Vtq::pgmq_sql()).await;
        s.run(&format!("SELECT pgmq.create('q'); {change}")).await;
        let vtq = connect(&s).await;
        let before: String = s.value(FINGERPRINT).await;

        let report = vtq.migrate_with_pgmq().await.unwrap();

        assert!(report.is_newer && !report.installed_functions && !report.installed_pgmq, "{report:?}");
        assert_eq!(s.value::<String>(FINGERPRINT).await, before, "{change}");
        assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
    }
}

#[tokio::test]
async fn older_migrate_still_repairs_queues() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{NEWER_FUNCTIONS} DROP TABLE vtq.q_dlq")).await;

    connect(&s).await.migrate().await.unwrap();

    assert_eq!(s.count("vtq.q_dlq").await, 0);
}

#[tokio::test]
async fn older_migrate_keeps_newer_functions_whose_record_is_lost() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{NEWER_FUNCTIONS} TRUNCATE vtq._migration")).await;
    let before: String = s.value(FINGERPRINT).await;

    let error = connect(&s).await.migrate().await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::NewerSchema);
    assert_eq!(s.value::<String>(FINGERPRINT).await, before);
}

#[tokio::test]
async fn older_program_installs_no_pgmq_functions_into_a_newer_schema() {
    let s = Session::with_queue("{}").await;
    s.run(NEWER_FUNCTIONS).await;
    let vtq = connect(&s).await;

    let migrated = vtq.migrate_with_pgmq().await.unwrap_err();
    let by_hand = format!("{:?}", vtq_tests::connect(s.url()).await.batch_execute(&Vtq::pgmq_sql()).await);
    s.run(vtq_tests::pgmq_itself()).await;
    let imported = vtq.import_pgmq(Duration::from_secs(10), |_| ()).await.unwrap_err();

    assert_eq!([migrated.kind(), imported.kind()], [ErrorKind::NewerSchema; 2]);
    assert!(by_hand.contains("the database has revision 9999"), "{by_hand}");
}

#[tokio::test]
async fn doctor_only_notes_a_compatible_newer_schema() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{NEWER_FUNCTIONS} {NEWER_MIGRATION}")).await;

    let found = connect(&s).await.doctor(&[]).await.unwrap();

    let about_schema = found.iter().filter(|one| one.object == "schema vtq" || one.object == "functions");
    assert_eq!(about_schema.map(|one| one.severity).collect::<Vec<_>>(), [Severity::Note], "{found:?}");
}

#[tokio::test]
async fn migration_that_drops_support_rejects_the_program() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{NEWER_FUNCTIONS} {NEWER_MIGRATION} {DROP_SUPPORT}")).await;
    let vtq = connect(&s).await;
    let worker =
        vtq::Worker::builder(&vtq).capsule(vtq::worker::Capsule::new(["q"], handler_fn(|_, _| async {})));

    let started = worker.build().unwrap().run(std::future::pending()).await.unwrap_err();

    for error in [started, vtq.migrate().await.unwrap_err(), vtq.schema_state().await.unwrap_err()] {
        assert_eq!(error.kind(), ErrorKind::NewerSchema);
        assert!(error.to_string().contains("schema revision 9999 or later"), "{error}");
    }
}

#[tokio::test]
async fn each_shard_is_judged_by_its_own_schema() {
    let (older, newer) = (Session::new().await, Session::with_queue("{}").await);
    older.run(OUTDATED).await;
    newer.run(&format!("{NEWER_FUNCTIONS} {NEWER_MIGRATION}")).await;
    let shards = [&older, &newer].map(|shard| ConnectOptions::from_url(shard.url()).unwrap().lazy().unwrap());
    let vtq = Vtq::sharded(shards).unwrap();
    let before: String = newer.value(FINGERPRINT).await;
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Behind);

    let report = vtq.migrate().await.unwrap();

    assert!(report.installed_functions && report.is_newer, "{report:?}");
    assert_eq!(newer.value::<String>(FINGERPRINT).await, before);
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
    older.run(OUTDATED).await;
    newer.run(DROP_SUPPORT).await;
    let error = vtq.schema_state().await.unwrap_err();
    assert!(error.kind() == ErrorKind::NewerSchema && error.to_string().contains("shard 1"), "{error}");
}

#[tokio::test]
async fn unused_private_functions_are_dropped() {
    let s = Session::with_queue("{}").await;
    s.run(&Vtq::pgmq_sql()).await;
    let unused = [
        ("vtq._old_callee()", "1"),
        ("vtq._old_caller()", "vtq._old_callee()"),
        ("vtq._iso(boolean)", "1"),
        ("pgmq._old()", "1"),
    ];
    s.run(&unused.map(|(signature, body)| retired(signature, body)).concat()).await;

    connect(&s).await.migrate().await.unwrap();

    for (signature, _) in unused {
        assert!(!exists(&s, signature).await, "{signature}");
    }
    assert!(exists(&s, "vtq._iso(timestamptz)").await && exists(&s, "pgmq._attach(text)").await);
    let marked = "SELECT obj_description('pgmq._attach'::regproc) = obj_description('vtq._iso'::regproc)";
    assert!(s.value::<bool>(marked).await, "a later release could not drop the functions of schema pgmq");
}

#[tokio::test]
async fn private_functions_of_the_previous_release_stay_until_the_next_one() {
    let s = Session::with_queue("{}").await;
    s.run(
        "CREATE FUNCTION vtq._old() RETURNS integer LANGUAGE sql AS 'SELECT 1';
        COMMENT ON FUNCTION vtq._old IS 'Private: it may change or go at any release.';
        CREATE FUNCTION vtq.\"_q.old\"() RETURNS integer LANGUAGE sql AS 'SELECT 1'",
    )
    .await;
    let vtq = connect(&s).await;
    let left_after_a_migration = async || {
        s.run(OUTDATED).await;
        vtq.migrate().await.unwrap();
        s.count("pg_proc WHERE proname IN ('_old', '_q.old')").await
    };

    assert_eq!([left_after_a_migration().await, left_after_a_migration().await], [2, 2]);

    let age = "UPDATE pg_description SET description = 'Private: retired by vtq 0.0.1.' WHERE description ~ '^Private: retired'";
    s.run(age).await;
    assert_eq!(left_after_a_migration().await, 0);
}

#[tokio::test]
async fn functions_of_the_application_and_those_that_it_uses_are_kept() {
    let s = Session::with_queue("{}").await;
    let kept = ["vtq._called()", "vtq._in_view()", "vtq._indirect()"];
    s.run(&[retired(kept[0], "1"), retired(kept[1], "vtq._indirect()"), retired(kept[2], "1")].concat())
        .await;
    s.run(&format!(
        "CREATE FUNCTION vtq._mine() RETURNS integer LANGUAGE sql AS 'SELECT 1';
        CREATE FUNCTION vtq._iso(boolean) RETURNS integer LANGUAGE sql AS 'SELECT 1';
        CREATE FUNCTION public.caller() RETURNS integer LANGUAGE sql AS 'SELECT vtq._called()';
        CREATE VIEW public.report AS SELECT vtq._in_view(); {OUTDATED}"
    ))
    .await;
    let vtq = connect(&s).await;

    vtq.migrate().await.unwrap();
    vtq.migrate().await.unwrap();

    for signature in kept.into_iter().chain(["vtq._mine()", "vtq._iso(boolean)"]) {
        assert!(exists(&s, signature).await, "{signature}");
    }
}

#[tokio::test]
async fn function_is_kept_until_a_queue_of_another_role_stops_calling_it() {
    let s = Session::empty().await;
    let owner = Role::create(&s, "owner").await;
    let name = owner.name();
    s.run(&format!("GRANT CREATE ON DATABASE {} TO {name}; SET ROLE {name}", s.database())).await;
    s.run(&Vtq::schema_sql()).await;
    s.run(&format!(
        "{} {OUTDATED} SELECT vtq.create_queue('theirs'); RESET ROLE;
        ALTER FUNCTION vtq.\"_theirs.ack\" OWNER TO CURRENT_USER;
        CREATE FUNCTION vtq.\"_theirs.old_verb\"() RETURNS integer LANGUAGE sql AS 'SELECT vtq._helper()';
        COMMENT ON FUNCTION vtq.\"_theirs.old_verb\" IS 'Private: retired by vtq 0.0.1.'",
        retired("vtq._helper()", "1")
    ))
    .await;
    let options = ConnectOptions::from_url(s.url()).unwrap().param("options", &format!("-c role={name}"));
    let vtq = options.unwrap().connect().await.unwrap();

    vtq.migrate().await.unwrap();
    assert!(exists(&s, "vtq._helper()").await);

    s.run("SELECT vtq._create_functions('theirs')").await;
    vtq.migrate().await.unwrap();
    assert!(!exists(&s, "vtq._helper()").await);
    owner.drop(&s).await;
}

#[tokio::test]
async fn granted_role_may_call_new_functions_but_not_those_of_the_application() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "worker").await;
    let name = role.name();
    s.run(&format!(
        "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO {name};
        CREATE FUNCTION vtq.secret() RETURNS integer LANGUAGE sql AS 'SELECT 1';
        REVOKE ALL ON FUNCTION vtq.secret FROM PUBLIC;
        DROP FUNCTION vtq._first_run, vtq._revision; {OUTDATED}"
    ))
    .await;

    connect(&s).await.migrate().await.unwrap();

    let denied = format!(
        "SELECT proname::text FROM pg_proc
        WHERE pronamespace = 'vtq'::regnamespace AND NOT has_function_privilege('{name}', oid, 'EXECUTE')"
    );
    assert_eq!(s.values::<String>(&denied).await, ["secret"]);
    role.drop(&s).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_is_retried_after_a_deadlock() {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "{OUTDATED} CREATE SEQUENCE public.tries;
        CREATE FUNCTION public.deadlock_once() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            IF nextval('public.tries') = 1 THEN RAISE deadlock_detected; END IF;
        END $$;
        CREATE EVENT TRIGGER deadlock_once ON ddl_command_start EXECUTE FUNCTION public.deadlock_once()"
    ))
    .await;

    assert!(connect(&s).await.migrate().await.unwrap().installed_functions);
}

/// One call per line, for each private function that the previous release or this one calls.
const CLIENT_CALLS: &str = include_str!("released/client_calls.sql");

#[tokio::test]
async fn private_functions_that_supported_programs_call_keep_their_signatures() {
    let db = TestDb::new().await;
    let client = db.client().await;
    client.batch_execute("SELECT vtq.create_queue('q')").await.unwrap();

    for call in CLIENT_CALLS.lines().filter(|line| !line.starts_with("--")) {
        client.prepare(call).await.unwrap_or_else(|error| panic!("{call}\n{error:?}"));
    }
}

#[test]
fn every_private_function_that_this_program_calls_is_listed() {
    let mut called = 0;
    for (path, text) in super::platforms::sources(&["vtq", "vtq-cli", "vtq-web"]) {
        for rest in text.split("vtq._").skip(1) {
            let name: String = rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
            let is_insert = text.contains(&format!("INTO vtq._{name}"));
            if rest[name.len()..].starts_with('(') && !is_insert && !path.ends_with("tests.rs") {
                called += 1;
                assert!(
                    CLIENT_CALLS.contains(&format!(" vtq._{name}(")),
                    "{} calls vtq._{name}: run tests/it/library/released/list-calls",
                    path.display()
                );
            }
        }
    }
    assert!(called > 20, "{called}");
}

#[tokio::test]
async fn packages_name_no_private_table_or_view_and_only_listed_private_functions() {
    let relations = "SELECT relname::text FROM pg_class WHERE relnamespace = 'vtq'::regnamespace";
    let tables: Vec<String> = Session::new().await.values(relations).await;
    let clients = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients");
    let folders = ["python/src", "typescript/src", "rails/lib", "laravel/src"];
    let mut paths = folders.map(|folder| clients.join(folder)).to_vec();
    let mut extensions = BTreeSet::new();
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
        } else if let Some(extension @ ("py" | "ts" | "rb" | "php")) =
            path.extension().and_then(OsStr::to_str)
        {
            extensions.insert(extension.to_owned());
            let text = fs::read_to_string(&path).unwrap();
            // Python's own modules have such names too, after `from` or `import`.
            for line in text.lines().filter(|line| !line.trim_start().starts_with("from ")) {
                for rest in line.split("vtq._").skip(1) {
                    let name: String =
                        rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
                    let is_listed = !rest[name.len()..].starts_with('(')
                        || CLIENT_CALLS.contains(&format!(" vtq._{name}("));
                    assert!(is_listed && !tables.contains(&format!("_{name}")), "{}: {line}", path.display());
                }
            }
        }
    }
    assert_eq!(extensions.len(), folders.len());
}
