//! `vtq._shared_tables` lists every shared table, and each of them follows its description.

use std::collections::BTreeMap;

use vtq::Vtq;

use crate::sql::role::Role;
use crate::sql::session::Session;

/// `public.add_row(table, queue)` adds a row to any shared table. All its times have long passed.
pub(crate) const ADD_ROW: &str = r#"
CREATE FUNCTION public.add_row(name text, queue text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
    EXECUTE (
        SELECT format('INSERT INTO vtq.%I (%s) VALUES (%s) ON CONFLICT DO NOTHING', t.name, string_agg(quote_ident(a.attname), ', '), string_agg(
            quote_literal(CASE
                WHEN a.attname = t.queue_column THEN queue
                WHEN y.typcategory = 'A' OR y.typname = 'jsonb' THEN '{}'
                WHEN y.typcategory = 'D' THEN '2000-01-01'
                WHEN y.typcategory = 'S' THEN 'skip'
                WHEN y.typcategory = 'B' THEN 'false'
                ELSE '60'
            END), ', '
        ))
        FROM vtq._shared_tables() AS t
        JOIN pg_attribute AS a ON a.attrelid = to_regclass('vtq.' || t.name) AND a.attnum > 0 AND a.attidentity = ''
        JOIN pg_type AS y ON y.oid = a.atttypid
        WHERE t.name = add_row.name AND (a.attname = t.queue_column OR a.attnotnull AND NOT a.atthasdef)
        GROUP BY t.name
    );
END $$"#;

/// The tables of a database that is not a shard.
const EXISTING: &str = "vtq._shared_tables() WHERE to_regclass('vtq.' || name) IS NOT NULL";

/// Adds a row for queue `q` to each table. Two of them have real rows.
pub(crate) fn fill() -> String {
    format!(
        "{ADD_ROW}; SELECT public.add_row(name, 'q') FROM {EXISTING} AND name NOT IN ('_queue', '_migration')"
    )
}

async fn filled() -> Session {
    let s = Session::with_queue("{}").await;
    s.run(&fill()).await;
    s
}

async fn tables(s: &Session, condition: &str) -> Vec<String> {
    s.values(&format!("SELECT name FROM {EXISTING} AND ({condition}) ORDER BY name COLLATE \"C\"")).await
}

async fn tables_with_queue(s: &Session, queue: &str) -> Vec<String> {
    let mut found = Vec::new();
    for table in tables(s, "queue_column IS NOT NULL").await {
        let column: String =
            s.value(&format!("SELECT queue_column FROM {EXISTING} AND name = '{table}'")).await;
        if s.count(&format!("vtq.{table} WHERE {column} = '{queue}'")).await > 0 {
            found.push(table);
        }
    }
    found
}

async fn contents(s: &Session) -> BTreeMap<String, Option<String>> {
    let mut contents = BTreeMap::new();
    for table in tables(s, "true").await {
        let rows =
            s.value(&format!("SELECT string_agg(t::text, ' ' ORDER BY t::text) FROM vtq.{table} AS t")).await;
        contents.insert(table, rows);
    }
    contents
}

async fn changed_by(s: &Session, statement: &str) -> Vec<String> {
    let before = contents(s).await;
    s.run(statement).await;
    contents(s)
        .await
        .into_iter()
        .filter(|(table, rows)| before[table] != *rows)
        .map(|(table, _)| table)
        .collect()
}

#[tokio::test]
async fn every_shared_table_is_described() {
    let s = Session::new().await;
    s.run("SELECT vtq._become_shard(0)").await;

    let existing = "SELECT relname::text FROM pg_class
        WHERE relnamespace = 'vtq'::regnamespace AND relkind IN ('r', 'p') ORDER BY relname";
    let described = "SELECT name FROM vtq._shared_tables() ORDER BY name COLLATE \"C\"";
    assert_eq!(s.values::<String>(existing).await, s.values::<String>(described).await);
    let is_valid = "on_rename IN ('follow', 'keep') AND on_drop IN ('delete', 'update', 'keep')
        AND on_purge IN ('update', 'keep') AND on_flush IN ('delete', 'keep') AND on_subscriber IN ('read', 'write')
        AND coalesce(owner_writes, 'always') IN ('always', 'maintenance')
        AND queue_column IS NOT DISTINCT FROM (
            SELECT attname::text FROM pg_attribute
            WHERE attrelid = to_regclass('vtq.' || name) AND attname IN ('queue', 'queue_name')
        )";
    assert_eq!(tables(&s, &format!("({is_valid}) IS NOT TRUE")).await, [""; 0]);
    let unknown = "vtq._shared_grants() WHERE to_regclass('vtq.' || relation) IS NULL
        OR NOT purposes <@ '{send,send_unique,work,fire,plan,operate,read,batch,serve,signal,publish,plan_queue}'";
    assert_eq!(s.count(unknown).await, 0);
}

#[tokio::test]
async fn rows_follow_a_rename_as_described() {
    let s = filled().await;

    s.run("SELECT vtq.rename_queue('q', 'r')").await;

    assert_eq!(tables_with_queue(&s, "r").await, tables(&s, "on_rename = 'follow'").await);
    assert_eq!(
        tables_with_queue(&s, "q").await,
        tables(&s, "on_rename = 'keep' AND queue_column IS NOT NULL").await
    );
}

#[tokio::test]
async fn drop_changes_rows_as_described() {
    let s = filled().await;

    assert_eq!(changed_by(&s, "SELECT vtq.drop_queue('q')").await, tables(&s, "on_drop <> 'keep'").await);

    assert_eq!(
        tables_with_queue(&s, "q").await,
        tables(&s, "on_drop = 'keep' AND queue_column IS NOT NULL").await
    );
    let emptied = contents(&s).await.into_iter().filter(|(_, rows)| rows.is_none()).map(|(table, _)| table);
    assert_eq!(emptied.collect::<Vec<_>>(), tables(&s, "on_drop = 'delete'").await);
}

#[tokio::test]
async fn purge_changes_rows_as_described() {
    let s = filled().await;
    s.run(&Vtq::pgmq_sql()).await;
    let member = r#"jsonb_build_object('queue', 'q', 'payload', 1, 'keep_result', true, 'batch_id', vtq.batch_create())"#;
    s.run(&format!("DELETE FROM vtq._batch; SELECT pgmq.create('q'); SELECT vtq.enqueue({member})")).await;

    assert_eq!(changed_by(&s, "SELECT pgmq.purge_queue('q')").await, tables(&s, "on_purge = 'update'").await);
}

#[tokio::test]
async fn flush_deletes_rows_as_described() {
    let s = filled().await;
    s.run(
        "SELECT vtq.send_batch('q', '{1,2,3,4}'); SELECT vtq.read('q', qty => 2);
        SELECT vtq.ack_one('q', 1, 1), vtq.dead_letter('q', 2, 1), vtq.cancel_all('q', '{}', 1)",
    )
    .await;

    assert_eq!(changed_by(&s, "SELECT vtq._flush()").await, tables(&s, "on_flush = 'delete'").await);

    for table in tables(&s, "on_flush = 'delete'").await {
        assert_eq!(s.count(&format!("vtq.{table}")).await, 0, "{table}");
    }
    for table in ["q", "q_dlq", "q_archive", "q_attempts", "_q_removed"] {
        assert_eq!(s.count(&format!("vtq.{table}")).await, 0, "{table}");
    }
}

#[tokio::test]
async fn rename_and_drop_reject_a_snapshot_that_hides_rows_which_they_must_change() {
    let s = Session::with_queue("{}").await;
    s.run(ADD_ROW).await;
    let other = s.another().await;
    for (rule, call) in
        [("on_rename = 'follow'", "rename_queue('q', 'r')"), ("on_drop <> 'keep'", "drop_queue('q')")]
    {
        for table in tables(&s, &format!("{rule} AND subject IS NOT NULL")).await {
            s.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
            other.run(&format!("SELECT public.add_row('{table}', 'q')")).await;

            let refusal = s.refusal(&format!("SELECT vtq.{call}")).await;

            s.run(&format!("ROLLBACK; TRUNCATE vtq.{table}")).await;
            let subject: String =
                s.value(&format!("SELECT subject FROM {EXISTING} AND name = '{table}'")).await;
            assert!(refusal.starts_with(&format!("40001 the {subject} of")), "{call}: {refusal}");
        }
    }
}

/// `library/replication.rs` checks that a subscriber changes none of the other tables.
#[tokio::test]
async fn subscriber_may_write_only_tables_whose_rows_cannot_conflict() {
    let s = Session::new().await;

    let is_local =
        "EXISTS (SELECT FROM pg_class WHERE oid = to_regclass('vtq.' || name) AND relpersistence = 'u')
        OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('vtq.' || name) AND tgenabled = 'R')";

    assert_eq!(tables(&s, is_local).await, tables(&s, "on_subscriber = 'write'").await);
}

#[tokio::test]
async fn functions_that_run_as_the_owner_check_every_table_that_they_write() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "other").await;
    let mut checked = Vec::new();
    for table in tables(&s, "true").await {
        s.run(&format!("BEGIN; ALTER TABLE vtq.{table} OWNER TO {}", role.name())).await;
        if s.client.batch_execute("SELECT vtq._lock_as_owner('q')").await.is_err() {
            checked.push(table);
        }
        s.run("ROLLBACK").await;
    }

    assert_eq!(checked, tables(&s, "owner_writes IS NOT NULL").await);
    role.drop(&s).await;
}

#[tokio::test]
async fn doctor_checks_every_table() {
    let s = Session::with_queue("{}").await;
    let all = tables(&s, "true").await;
    let named = async |check: &str| -> Vec<String> {
        s.values(&format!("SELECT replace(object, 'table vtq.', '') COLLATE \"C\" FROM {check} ORDER BY 1"))
            .await
    };
    s.rewrite("_unvacuumed", "dead_ct >= 50000 AND", "dead_ct >= 0 OR").await;
    for table in &all {
        s.run(&format!("ALTER TABLE vtq.{table} ENABLE ROW LEVEL SECURITY")).await;
    }

    assert_eq!(named("vtq._doctor_changes('{q}') WHERE code = 'table.row_security'").await, all);
    let unvacuumed = named("vtq._diagnose(NULL) WHERE code = 'table.not_vacuumed'").await;
    let of_queue = ["_q_removed", "q", "q_attempts", "q_dlq"].map(str::to_owned);
    assert_eq!(unvacuumed.len(), all.len() + of_queue.len(), "{unvacuumed:?}");
    assert!(all.iter().chain(&of_queue).all(|table| unvacuumed.contains(table)), "{unvacuumed:?}");

    let holder = s.another().await;
    holder.run(&format!("BEGIN; LOCK vtq.{} IN SHARE MODE", all.join(", vtq."))).await;
    s.rewrite("_doctor_locks", "interval '2 s'", "interval '0'").await;
    let says: String = s.value("SELECT says FROM vtq._doctor_locks('{q}')").await;
    assert_eq!(says.matches("vtq._").count(), all.len(), "{says}");
}

#[tokio::test]
async fn each_purpose_has_exactly_the_described_privileges() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "user").await;
    let name = role.name();
    for purpose in
        ["send", "send_unique", "work", "fire", "plan", "operate", "read", "batch", "serve", "signal"]
    {
        s.run(&format!("SELECT vtq.grant('*', '{name}', '{purpose}')")).await;

        let granted = format!(
            "SELECT DISTINCT c.relname || ' ' || a.privilege_type
            FROM pg_class AS c JOIN pg_attribute AS f ON f.attrelid = c.oid, aclexplode(c.relacl || f.attacl) AS a
            WHERE c.relnamespace = 'vtq'::regnamespace AND c.relname !~ '^_?q($|_)' AND a.grantee = '{name}'::regrole ORDER BY 1"
        );
        let described = format!(
            "SELECT DISTINCT (relation || ' ' || split_part(r, ' ', 1)) COLLATE \"C\" FROM vtq._shared_grants(), unnest(rights) AS r
            WHERE coalesce('{purpose}' = ANY (purposes), true) ORDER BY 1"
        );
        assert_eq!(s.values::<String>(&granted).await, s.values::<String>(&described).await, "{purpose}");
        s.run(&format!("DROP OWNED BY {name}")).await;
    }
    role.drop(&s).await;
}
