//! The upgrade script does what `vtq migrate` does, and neither depends on the role that runs it.

use std::collections::BTreeSet;
use std::time::Duration;

use vtq::admin::{MigrateOptions, SchemaState};
use vtq::{ConnectOptions, Vtq};

use super::dumps::{
    Dump, FORMAT_3, FORMAT_4, FORMAT_5, FORMAT_6, FORMAT_7, FORMAT_8, FORMAT_10, FORMAT_12, FORMAT_13,
    RELEASE_0_2_0, restore,
};
use super::released::{CATALOGUE, TABLES};
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Each object with its owner and its privileges, and each function with its definition.
const OBJECTS: &str = "
SELECT concat_ws(' ', name, owner::regrole, ARRAY(SELECT unnest(acl)::text ORDER BY 1)) FROM (
    SELECT oid::regclass::text, relnamespace, relowner, coalesce(relacl, acldefault('r', relowner)) FROM pg_class
    UNION ALL
    SELECT c.relname || '.' || attname, relnamespace, relowner, attacl
    FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid WHERE attacl IS NOT NULL
    UNION ALL
    SELECT concat_ws(' ', oid::regprocedure, md5(prosrc), proconfig, obj_description(oid, 'pg_proc')), pronamespace, proowner, proacl
    FROM pg_proc
    UNION ALL
    SELECT nspname, oid, nspowner, nspacl FROM pg_namespace
) AS o (name, schema, owner, acl)
WHERE schema IN (to_regnamespace('vtq'), to_regnamespace('pgmq'))";

/// A query for the rows of each table, without the random IDs and the times that an upgrade assigns.
const ROW_QUERIES: &str = "
SELECT format('SELECT %L || (to_jsonb(t) - ''{id,applied_at,check_at}''::text[] - ''storage'')::text FROM %s AS t', relname, oid::regclass)
FROM pg_class WHERE relnamespace IN (to_regnamespace('vtq'), to_regnamespace('pgmq')) AND relkind = 'r'";

fn script(release: &str) -> String {
    Vtq::upgrade_sql(release, &MigrateOptions::new()).unwrap()
}

async fn schema(s: &Session) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for query in [OBJECTS, TABLES, CATALOGUE] {
        lines.extend(s.values::<String>(query).await.iter().map(|line| line.replace(s.database(), "")));
    }
    lines
}

async fn schema_and_rows(s: &Session) -> BTreeSet<String> {
    let mut lines = schema(s).await;
    for query in s.values::<String>(ROW_QUERIES).await {
        lines.extend(s.values::<String>(&query).await);
    }
    lines
}

#[track_caller]
fn assert_same(left: &BTreeSet<String>, right: &BTreeSet<String>, case: &str) {
    let differences: Vec<_> = left.symmetric_difference(right).take(12).collect();
    assert!(differences.is_empty(), "{case}: {differences:#?}");
}

/// A restored dump that a plain role owns. A backup role has default privileges, and an application has grants.
async fn installation(dump: Dump) -> Session {
    let s = Session::empty().await;
    for kind in ["owner", "member", "backup", "app"] {
        Role::create(&s, kind).await;
    }
    let db = s.database();
    let owner = s.another().await;
    owner
        .run(&format!(
            "GRANT {db}_owner TO {db}_member; GRANT CREATE ON DATABASE {db} TO {db}_owner;
            GRANT CREATE ON SCHEMA public TO {db}_owner; SET ROLE {db}_owner;
            ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {db}_backup;
            ALTER DEFAULT PRIVILEGES GRANT SELECT ON SEQUENCES TO {db}_backup"
        ))
        .await;
    restore(&owner.client, dump).await;
    owner
        .run(&format!("SELECT vtq.grant('orders', '{db}_app', p) FROM unnest('{{work,batch}}'::text[]) AS p"))
        .await;
    s
}

async fn migrate_as(s: &Session, role: &str) {
    let options = ConnectOptions::from_url(s.url()).unwrap().param("options", &format!("-c role={role}"));
    options.unwrap().connect().await.unwrap().migrate().await.unwrap();
}

/// A failure must not print the whole script.
async fn run_script(s: &Session, script: &str) {
    let answer = s.client.batch_execute(script).await;
    answer.map_err(|error| error.as_db_error().unwrap().message().to_owned()).unwrap();
}

async fn compare_with_migrate(dump: Dump, release: &str) {
    let (migrated, scripted) = tokio::join!(installation(dump), installation(dump));

    migrate_as(&migrated, "none").await;
    run_script(&scripted, &script(release)).await;

    assert_same(&schema_and_rows(&migrated).await, &schema_and_rows(&scripted).await, release);
    let vtq = Vtq::connect(scripted.url()).await.unwrap();
    assert_eq!(vtq.schema_state().await.unwrap(), SchemaState::Current);
    assert!(!vtq.migrate().await.unwrap().installed_functions);
}

#[tokio::test]
async fn script_upgrades_the_last_release_as_migrate_does() {
    compare_with_migrate(FORMAT_13, "0.7.0").await;
}

#[tokio::test]
async fn script_upgrades_its_release_and_later_ones_as_migrate_does() {
    for (dump, release) in [
        (FORMAT_3, "0.1.0"),
        (FORMAT_4, "0.2.0"),
        (RELEASE_0_2_0, "0.2.0"),
        (FORMAT_5, "0.3.0"),
        (FORMAT_6, "0.3.0"),
        (FORMAT_7, "0.4.0"),
        (FORMAT_8, "0.4.0"),
        (FORMAT_10, "0.5.0"),
        (FORMAT_12, "0.6.0"),
        (FORMAT_6, "none"),
    ] {
        compare_with_migrate(dump, release).await;
    }
}

#[tokio::test]
async fn script_installs_in_the_callers_transaction_and_keeps_its_settings() {
    let s = Session::empty().await;
    let install = script("none");
    assert!(!install.contains("${"), "Flyway would take that for a placeholder");

    s.run("BEGIN; SET LOCAL lock_timeout = '7s'").await;
    run_script(&s, &install).await;
    run_script(&s, &install).await;

    assert_same(&schema(&s).await, &schema(&Session::new().await).await, "new database");
    let settings =
        "SELECT current_setting('lock_timeout') || ' ' || current_setting('check_function_bodies')";
    assert_eq!(s.value::<String>(settings).await, "7s on");
    s.run("SELECT vtq.create_queue('q'); ROLLBACK").await;
    assert!(s.refusal(&script("0.3.0")).await.starts_with("VT005 vtq is not installed"));
}

#[tokio::test]
async fn script_changes_nothing_in_an_earlier_a_blocked_or_a_newer_database() {
    let s = installation(FORMAT_3).await;
    let before = schema_and_rows(&s).await;

    assert!(s.refusal(&script("0.3.0")).await.ends_with("an earlier schema, of vtq 0.1.0"));
    let reader = s.another().await;
    reader.run("BEGIN; SELECT FROM vtq.orders_dlq").await;
    let impatient = Vtq::upgrade_sql("0.1.0", &MigrateOptions::new().timeout(Duration::ZERO)).unwrap();
    assert!(s.refusal(&impatient).await.starts_with("55P03 cannot upgrade vtq"));
    s.rewrite("_revision", "SELECT 2", "SELECT 999").await;
    run_script(&s, &impatient).await;

    s.rewrite("_revision", "SELECT 999", "SELECT 2").await;
    assert_same(&before, &schema_and_rows(&s).await, "unchanged");
}

#[test]
fn unknown_release_is_rejected_with_the_known_ones() {
    let error = Vtq::upgrade_sql("0.3", &MigrateOptions::new()).unwrap_err().to_string();

    assert!(error.contains(r#""0.3""#) && error.contains("0.1.0, 0.2.0, 0.3.0"), "{error}");
}

#[tokio::test]
async fn owners_and_privileges_do_not_depend_on_who_migrates_and_creates_queues() {
    let mut expected = None;
    for (kind, is_script) in [("owner", false), ("member", false), ("superuser", false), ("member", true)] {
        let s = installation(RELEASE_0_2_0).await;
        let role = if kind == "superuser" { "none".to_owned() } else { format!("{}_{kind}", s.database()) };
        s.run(&format!("SET ROLE {role}")).await;

        match is_script {
            true => run_script(&s, &script("0.2.0")).await,
            false => migrate_as(&s, &role).await,
        }
        s.run(
            "BEGIN; SELECT vtq.create_queue('fresh'), pgmq.create('ported'); SELECT vtq.rename_queue('fresh', 'renamed');
            DROP TABLE vtq.mails_dlq; SELECT vtq.create_queue('mails'); SELECT vtq._become_shard(0)",
        )
        .await;

        assert_eq!(s.value::<String>("SELECT current_setting('role')").await, role);
        s.run("COMMIT").await;
        let found = schema(&s).await;
        assert_same(expected.get_or_insert_with(|| found.clone()), &found, kind);
    }
}

#[tokio::test]
async fn new_tables_get_the_owners_defaults_even_if_a_queue_belongs_to_the_administrator() {
    for is_script in [false, true] {
        let s = installation(FORMAT_6).await;
        s.run("ALTER TABLE vtq.orders OWNER TO CURRENT_USER").await;

        match is_script {
            true => run_script(&s, &script("0.3.0")).await,
            false => migrate_as(&s, "none").await,
        }

        s.run(&format!("GRANT USAGE ON SCHEMA vtq TO {0}_backup; SET ROLE {0}_backup", s.database())).await;
        assert_eq!(s.count("vtq._durable_rate").await, 0);
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn script_that_a_tool_has_rewritten_is_rolled_back() {
    let s = Session::empty().await;

    for changed in [script("none").replace('?', "$1"), Vtq::schema_sql().replace('?', "$1")] {
        let error = s.client.batch_execute(&changed).await.unwrap_err();
        s.run("ROLLBACK").await;

        assert_eq!(error.code().unwrap().code(), "VT005", "{}", error.as_db_error().unwrap().message());
        assert!(s.value::<bool>("SELECT to_regnamespace('vtq') IS NULL").await);
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn line_ends_indentation_and_removed_comments_are_harmless() {
    let (s, printed) = (Session::empty().await, script("none"));
    let lines: Vec<&str> = printed.lines().filter(|line| !line.trim_start().starts_with("--")).collect();

    run_script(&s, &lines.join("\r\n\t")).await;

    s.run("SELECT vtq.create_queue('q'); SELECT vtq.send('q', '1')").await;
    assert_eq!(s.read(1).await, [1]);
    assert_eq!(s.count("pg_description WHERE description LIKE 'Private: retired%'").await, 0);
    let vtq = Vtq::connect(s.url()).await.unwrap();
    assert!(!vtq.has_changed_functions().await.unwrap());
    s.rewrite("_default_keep", "24", "25").await;
    assert!(vtq.has_changed_functions().await.unwrap());
}
