//! `vtq.doctor` on what advisors, migration tools, restores and replication do to a schema: each harm is done, found, and
//! gone once its remedy has run; then the queue works.

use crate::sql::findings::{found, is_reported, remedy};
use crate::sql::session::Session;

/// A change to queue `q`, the code of its finding, and the start of the finding.
const DAMAGE: &[(&str, &str, &str)] = &[
    (
        "ALTER TABLE vtq.q ENABLE ROW LEVEL SECURITY",
        "table.row_security",
        "error table vtq.q: row level security is on",
    ),
    (
        "ALTER TABLE vtq._queue ENABLE ROW LEVEL SECURITY",
        "table.row_security",
        "error table vtq._queue: row level security is on",
    ),
    (
        "CREATE FUNCTION public.touch() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN NEW.updated_at := now(); RETURN NEW; END';
         CREATE TRIGGER touch BEFORE UPDATE ON vtq.q FOR EACH ROW EXECUTE FUNCTION public.touch()",
        "table.foreign_trigger",
        "warning table vtq.q: trigger touch was not created by vtq",
    ),
    ("DROP TRIGGER wake ON vtq.q", "table.no_wake_trigger", "error table vtq.q: its trigger wake is missing"),
    (
        "ALTER TABLE vtq.q DISABLE TRIGGER ALL",
        "table.no_wake_trigger",
        "error table vtq.q: its trigger wake is missing or disabled",
    ),
    (
        "ALTER TABLE vtq.q ADD CONSTRAINT small CHECK (message IS NULL) NOT VALID",
        "table.foreign_constraint",
        "warning table vtq.q: constraint small was not created by vtq",
    ),
    (
        "CREATE TABLE public.receipt (msg_id bigint REFERENCES vtq.q (msg_id))",
        "table.referenced",
        "error table vtq.q: public.receipt references it",
    ),
    (
        "ALTER TABLE vtq.q_dlq ADD COLUMN tenant integer NOT NULL",
        "table.required_column",
        "error table vtq.q_dlq: column tenant was not created by vtq",
    ),
    (
        "ALTER TABLE vtq.q_archive ADD COLUMN tenant integer NOT NULL",
        "table.required_column",
        "error table vtq.q_archive: column tenant was not created by vtq",
    ),
    (
        "DO $$ BEGIN
            EXECUTE format('DROP TABLE vtq.%I, vtq.%I', '_q.' || to_char(now() AT TIME ZONE 'UTC', 'YYYYMMDD'), '_q.overflow');
         END $$",
        "table.no_partition",
        "error table vtq.q_archive: it has no partition for today",
    ),
    (
        "ALTER TABLE vtq.q ALTER COLUMN read_ct DROP DEFAULT",
        "table.required_column",
        "error table vtq.q: column read_ct has lost its default",
    ),
    (
        "ALTER TABLE vtq.q ALTER COLUMN msg_id DROP IDENTITY",
        "table.no_identity",
        "error table vtq.q: its column msg_id is no longer an identity column",
    ),
    (
        "ALTER TABLE vtq.q_attempts DROP CONSTRAINT _q_attempts_pkey",
        "table.no_primary_key",
        "error table vtq.q_attempts: its primary key is missing",
    ),
    (
        "ALTER TABLE vtq.q_archive DROP CONSTRAINT _q_archive_pkey",
        "table.no_primary_key",
        "error table vtq.q_archive: its primary key is missing",
    ),
    (
        "CREATE PUBLICATION everything FOR ALL TABLES; ALTER TABLE vtq.q REPLICA IDENTITY NOTHING",
        "table.no_replica_identity",
        "error table vtq.q: publication everything publishes its changes",
    ),
    (
        "ALTER TABLE vtq.q SET (autovacuum_enabled = off)",
        "table.no_autovacuum",
        "error table vtq.q: autovacuum is disabled",
    ),
    ("ALTER TABLE vtq.q SET UNLOGGED", "table.unlogged", "error table vtq.q: it is UNLOGGED"),
    (
        "CREATE INDEX ours ON vtq.q (vt)",
        "table.foreign_index",
        "warning table vtq.q: index vtq.ours was not created by vtq",
    ),
    (
        "CREATE TABLE parent (message jsonb); CREATE INDEX by_payload ON parent (message); ALTER TABLE vtq.q INHERIT parent",
        "table.unused_index",
        "note table vtq.q: index public.by_payload has no effect",
    ),
    ("DROP INDEX vtq._q_line", "index.missing", "warning index vtq._q_line: it is missing"),
    ("ALTER TABLE vtq.q SET SCHEMA public", "table.moved", "error table vtq.q: it has been moved"),
    (
        "ALTER SEQUENCE vtq._q_seq MAXVALUE 1000",
        "sequence.exhausted",
        "error sequence vtq._q_seq: its maximum is 1000",
    ),
    (
        "ALTER SEQUENCE vtq._q_seq INCREMENT BY -1",
        "sequence.descending",
        "error sequence vtq._q_seq: it counts down",
    ),
    (
        "SELECT vtq.send_batch('q', '{1,2}'), setval('vtq._q_seq', 1, false)",
        "sequence.behind",
        "error sequence vtq._q_seq: the next message gets ID 1",
    ),
    (r#"ALTER FUNCTION vtq."_q.ack" SECURITY DEFINER"#, "function.altered", r#"error function vtq."_q.ack""#),
    (
        r#"ALTER FUNCTION vtq."_q.send" SET search_path = public"#,
        "function.altered",
        r#"error function vtq."_q.send""#,
    ),
];

/// Sends, fails, redrives and settles.
const WORK: &str = "\
DO $$
DECLARE
    held record;
BEGIN
    PERFORM vtq.send('q', '0');
    SELECT r.* INTO STRICT held FROM vtq.read('q') AS r;
    PERFORM vtq.fail('q', held.msg_id, held.read_ct, '\"again\"', '0');
    SELECT r.* INTO STRICT held FROM vtq.read('q') AS r WHERE r.read_ct > 0;
    PERFORM vtq.dead_letter('q', held.msg_id, held.read_ct);
    PERFORM vtq.redrive('q', held.msg_id);
    PERFORM vtq.ack('q', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('q', qty => 10) AS r;
    IF EXISTS (SELECT FROM vtq.q) THEN
        RAISE 'something is left';
    END IF;
END;
$$";

/// One of the changes sends messages, and these tests run no worker.
fn is_damage(line: &str) -> bool {
    !line.starts_with("note") && !line.contains("no worker is running")
}

#[tokio::test]
async fn external_schema_changes_are_reported_and_fixed_by_their_remedy() {
    for (harm, code, says) in DAMAGE {
        let s = Session::with_queue("{}").await;
        s.run(harm).await;

        let found_now = found(&s).await;

        assert!(found_now.iter().any(|line| line.starts_with(says)), "{harm}\n{found_now:#?}");
        assert!(is_reported(&s, code).await, "{harm}");
        for line in &found_now {
            if is_damage(line) {
                s.run(remedy(line)).await;
            }
        }
        let left = found(&s).await;
        assert!(!left.iter().any(|line| is_damage(line)), "{harm}\n{left:#?}");
        s.run(WORK).await;
    }
}

/// A security advisor closes what PUBLIC may call, and the worker's role is refused.
#[tokio::test]
async fn revoked_privileges_are_reported_and_granted_again() {
    let s = Session::with_queue("{}").await;
    let role = format!("{}_worker", s.database());
    s.run(&format!("CREATE ROLE {role}; SELECT vtq.grant('q', '{role}', 'work'); SELECT vtq.send('q', '1')"))
        .await;
    for harm in [
        format!("REVOKE ALL ON SCHEMA vtq FROM {role}"),
        format!("REVOKE ALL ON ALL FUNCTIONS IN SCHEMA vtq FROM PUBLIC, {role}"),
        format!("REVOKE ALL ON vtq.q_attempts FROM {role}"),
    ] {
        s.run(&harm).await;

        let found_now = found(&s).await;
        let line = found_now.iter().find(|line| line.starts_with(&format!("warning role {role}")));
        let line = line.unwrap_or_else(|| panic!("{harm}\n{found_now:#?}"));
        s.run(remedy(line)).await;

        s.run(&format!("SET ROLE {role}; SELECT vtq.read('q', '1 ms'); RESET ROLE; SELECT pg_sleep(0.002)"))
            .await;
    }
    s.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await;
}

/// The function that makes the archive's partitions runs as its owner, who then may not: acks would fail some days later.
#[tokio::test]
async fn archive_with_another_owner_is_reported() {
    let s = Session::empty().await;
    let (owner, other) = (format!("{}_owner", s.database()), format!("{}_other", s.database()));
    s.run(&format!(
        "CREATE ROLE {owner}; CREATE ROLE {other}; GRANT CREATE ON DATABASE {} TO {owner}",
        s.database()
    ))
    .await;
    s.run(&format!("SET ROLE {owner}; {}; SELECT vtq.create_queue('q'); RESET ROLE", vtq::Vtq::schema_sql()))
        .await;
    s.run(&format!("GRANT CREATE ON SCHEMA vtq TO {other}; ALTER TABLE vtq.q_archive OWNER TO {other}"))
        .await;

    assert!(is_reported(&s, "table.wrong_owner").await);
    let found_now = found(&s).await;
    let line =
        found_now.iter().find(|line| line.starts_with("error table vtq.q_archive: it belongs to role"));
    s.run(remedy(line.unwrap_or_else(|| panic!("{found_now:#?}")))).await;

    assert!(!found(&s).await.iter().any(|line| line.contains("it belongs to role")));
    s.run(&format!("DROP SCHEMA vtq CASCADE; DROP OWNED BY {owner}, {other}; DROP ROLE {owner}, {other}"))
        .await;
}
