//! Queues that an upgrade, a cutover or a bulk change has left unfinished.

use crate::sql::findings::{found, is_reported, only, remedy};
use crate::sql::role::Role;
use crate::sql::session::Session;

#[tokio::test]
async fn repair_frees_a_name_that_an_earlier_release_took_from_another_queue() {
    let s = Session::with_queue("{}").await;
    s.run(r#"ALTER INDEX vtq."_q.removed_pkey" RENAME TO _q_removed_pkey"#).await;

    assert_eq!(
        s.values::<String>("SELECT vtq._rebuild_queue('q') UNION ALL SELECT vtq._repair_queue('q', true)")
            .await,
        Vec::<String>::new()
    );

    assert!(s.value::<bool>("SELECT vtq.create_queue('q_removed')").await);
}

#[tokio::test]
async fn repair_creates_no_partitions_for_a_queue_without_an_archive() {
    let s = Session::new().await;
    s.run(r#"SELECT vtq.create_queue('q', '{"on_ack": "delete"}')"#).await;

    assert_eq!(s.values::<String>("SELECT vtq._repair_queue('q', false)").await, Vec::<String>::new());

    assert_eq!(s.count("vtq._daily_partitions('q')").await, 0);
}

#[tokio::test]
async fn doctor_reports_a_suspended_queue_that_still_needs_ddl() {
    let s = Session::with_queue("{}").await;
    // `vtq.set_defaults` leaves a queue of 0.7.0 in this state if there are too many to prepare in one transaction.
    s.run(r#"DROP TABLE vtq."_q.overflow"; SELECT vtq._apply_options('q', '{"auto_ddl": false}')"#).await;

    let findings = found(&s).await;

    assert!(is_reported(&s, "maintenance.ddl_pending").await);
    assert!(findings[0].starts_with("warning queue q: automatic DDL is suspended, but "), "{findings:?}");
    s.run(remedy(&findings[0])).await;
    assert!(only(&found(&s).await).starts_with("note "));
}

/// The columns whose names suggest an ID, and the sequences, that `vtq._id_columns` omits on purpose.
const UNLISTED: [&str; 11] = [
    // Its rows name a queue as it was called at the time.
    "vtq._audit.msg_ids",
    // A time.
    "vtq._floors_until",
    // They are only repeated to a client, and identify no row.
    "vtq._idempotency_key.msg_ids",
    // These are positions to search from.
    "vtq._low_water.first_msg_ids",
    // This is the schema revision.
    "vtq._migration.revision",
    // They never exceed last_id.
    "vtq._released_name.last_awaited_id",
    "vtq._released_name.last_shared_id",
    // A position, and not an ID.
    "vtq._q_front",
    // It stays when a schedule gets another queue.
    "vtq._schedule.last_msg_id",
    // `vtq._worker` has the same numbers.
    "vtq.q.holder",
    // It has no rows.
    "pgmq.q_q.msg_id",
];

#[tokio::test]
async fn every_sequence_and_every_column_with_ids_is_listed_for_the_repair() {
    let s = Session::new().await;
    s.run(&format!("{}; SELECT pgmq.create('q')", vtq::Vtq::pgmq_sql())).await;

    let mut unlisted: Vec<String> = s
        .values(
            "WITH ours AS (
                SELECT * FROM pg_class WHERE relnamespace::regnamespace::text IN ('vtq', 'pgmq') AND NOT relispartition
            ), listed AS (SELECT * FROM vtq._id_columns('q') UNION ALL SELECT * FROM vtq._id_columns(NULL))
            SELECT c.oid::regclass || '.' || a.attname FROM ours AS c JOIN pg_attribute AS a ON a.attrelid = c.oid
            WHERE c.relkind IN ('r', 'p') AND a.attnum > 0 AND a.atttypid = ANY ('{int4,int8,int8[]}'::regtype[])
                AND (a.attname ~ '(^|_)(ids?|no|by)$|^(holder|revision)$' OR a.attidentity <> '')
            UNION SELECT c.oid::regclass::text FROM ours AS c WHERE c.relkind = 'S'
            EXCEPT SELECT unnest(ARRAY[sequence, relation || '.' || column_name]) FROM listed",
        )
        .await;

    let mut expected = UNLISTED;
    unlisted.sort();
    expected.sort_unstable();
    assert_eq!(unlisted, expected);
}

#[tokio::test]
async fn recreated_parts_belong_to_the_owner_of_their_queue() {
    let s = Session::with_queue("{}").await;
    let owner = Role::create(&s, "owner").await;
    let name = owner.name();
    s.run(&format!(
        r#"ALTER TABLE vtq.q_dlq OWNER TO {name}; ALTER FUNCTION vtq."_q.ack" OWNER TO {name};
        DROP TABLE vtq._q_removed; DROP FUNCTION vtq."_q.claim""#
    ))
    .await;

    s.run("SELECT vtq.create_queue('q')").await;

    assert_eq!(
        s.value::<String>("SELECT tableowner FROM pg_tables WHERE tablename = '_q_removed'").await,
        name
    );
    assert_eq!(
        s.value::<String>("SELECT proowner::regrole::text FROM pg_proc WHERE proname = '_q.claim'").await,
        name
    );
    owner.drop(&s).await;
}

#[tokio::test]
async fn functions_of_a_queue_are_public_despite_default_privileges() {
    let s = Session::new().await;

    s.run("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC; SELECT vtq.create_queue('r')")
        .await;

    let is_public = "SELECT bool_and(has_function_privilege('public', function, 'EXECUTE')) FROM vtq._installed_functions('r')";
    assert!(s.value::<bool>(is_public).await);
}

#[tokio::test]
async fn a_role_that_may_not_read_pg_proc_repeats_create_queue() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "worker").await;
    let name = role.name();
    s.run(&format!(
        "SELECT vtq.grant('q', '{name}', 'work'); REVOKE SELECT ON pg_proc FROM PUBLIC; SET ROLE {name}"
    ))
    .await;

    assert!(!s.value::<bool>("SELECT vtq.create_queue('q')").await);

    s.run("RESET ROLE").await;
    role.drop(&s).await;
}

#[tokio::test]
async fn create_queue_repeats_with_a_name_that_has_a_collation() {
    let s = Session::with_queue("{}").await;
    s.run(r#"CREATE TABLE tenant (name text COLLATE "POSIX"); INSERT INTO tenant VALUES ('q')"#).await;

    assert!(!s.value::<bool>("SELECT vtq.create_queue(name) FROM tenant").await);
}

#[tokio::test]
async fn a_function_that_was_renamed_with_a_suffix_is_recreated() {
    let s = Session::with_queue("{}").await;
    s.run(r#"ALTER FUNCTION vtq."_q.claim" RENAME TO "_q.claim.old""#).await;

    s.run("SELECT vtq.create_queue('q'), vtq.send('q', '1')").await;

    assert_eq!(s.count("pg_proc WHERE proname = '_q.claim'").await, 1);
    assert_eq!(s.read(1).await.len(), 1);
}

#[tokio::test]
async fn a_function_that_was_dropped_after_the_snapshot_is_recreated() {
    let s = Session::with_queue("{}").await;
    s.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    s.another().await.run(r#"DROP FUNCTION vtq."_q.ack""#).await;

    s.run("SELECT vtq.create_queue('q'); COMMIT").await;

    assert_eq!(s.count("pg_proc WHERE proname = '_q.ack'").await, 1);
}
