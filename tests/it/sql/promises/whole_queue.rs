//! Purging, dropping and renaming a queue beside transactions that use its batches, results and subscriptions.

use serde_json::json;

use super::batches::{add, create, fan_out, finish, follow_ups, session, status};
use super::races::{spawn_blocked, spawn_blocked_in};
use crate::sql::role::Role;
use crate::sql::session::Session;

const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT";

async fn with_pgmq() -> Session {
    let s = session("{}").await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('q')").await;
    s
}

#[tokio::test]
async fn purge_without_truncate_deletes_no_member_that_is_sent_meanwhile() {
    let s = with_pgmq().await;
    let role = Role::create(&s, "purger").await;
    let name = role.name();
    s.run(&format!(
        "SELECT vtq.grant('q', '{name}', 'operate'); GRANT USAGE ON SCHEMA pgmq TO {name}; GRANT SELECT, DELETE ON pgmq.q_q TO {name}"
    ))
    .await;
    let old = fan_out(&s, 1).await;
    s.send().await;
    let (reader, purger) = (s.another().await, s.another().await);
    reader.run("BEGIN; SELECT vtq.read('q')").await;
    purger.run(&format!("SET SESSION AUTHORIZATION {name}")).await;
    let purged =
        spawn_blocked_in(purger, async |s| s.value::<i64>("SELECT pgmq.purge_queue('q')").await).await;

    let new = fan_out(&s, 3).await;
    let awaited: i64 = s.value("SELECT vtq.request_result('q', vtq.send('q', '1'))").await;
    reader.run("COMMIT").await;

    assert_eq!(purged.await.unwrap(), 2);
    finish(&s).await;
    assert_eq!([status(&s, old).await, status(&s, new).await], ["ended 0 0 0 1", "sealed 3 0 0 0"]);
    assert_eq!(
        s.value::<String>(&format!("SELECT state FROM vtq.results('q', '{{{awaited}}}')")).await,
        "pending"
    );
    role.drop(&s).await;
}

#[tokio::test]
async fn purge_and_drop_account_for_the_transactions_that_they_wait_for() {
    let s = with_pgmq().await;
    for call in ["SELECT pgmq.purge_queue('q')", "SELECT vtq.drop_queue('q')"] {
        s.run("SELECT vtq.send('q', '1', unique_key => gen_random_uuid()::text, unique_for => '1 h')").await;
        let delivered = s.read(1).await[0];
        s.run("BEGIN").await;
        let batch = fan_out(&s, 2).await;
        let removed = spawn_blocked(&s, call).await;

        s.run(&format!("SELECT vtq.ack_one('q', {delivered}, 1); COMMIT")).await;

        removed.await.unwrap();
        assert_eq!(status(&s, batch).await, "ended 0 0 0 2", "{call}");
    }
    assert_eq!(follow_ups(&s).await, ["end", "end"]);
    assert_eq!(s.count("vtq._taken").await, 0, "a later queue of this name would inherit the reserved key");
}

#[tokio::test]
async fn operation_fails_if_its_snapshot_hides_what_it_must_account_for() {
    let s = with_pgmq().await;
    s.run("SELECT vtq.create_queue('r')").await;
    let old = s.another().await;
    let (purge, drop, rename) =
        ("pgmq.purge_queue('q')", "vtq.drop_queue('q')", "vtq.rename_queue('r', 't')");
    for (call, hidden) in [
        (purge, "vtq.fan_out('q', '{1}')"),
        (purge, "vtq.request_result('q', vtq.send('q', '1'))"),
        (drop, "vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')"),
        (drop, "vtq.fan_out('q', '{1}')"),
        (drop, "vtq.request_result('q', vtq.send('q', '1'))"),
        (drop, "vtq.subscribe('q', 'a')"),
        (rename, "vtq.fan_out('r', '{1}')"),
        (rename, "vtq.request_result('r', vtq.send('r', '1'))"),
        (rename, "vtq.subscribe('r', 'a')"),
        (rename, r#"vtq.batch_create(on_end => '{"queue": "r", "message": 1}')"#),
        (rename, "vtq.schedule_add('nightly', '0 0 * * *', 'r', '1')"),
        (
            "vtq.create_queue('n')",
            "vtq.create_queue('n'), vtq.request_result('n', vtq.send('n', '1')), vtq.rename_queue('n', 'm')",
        ),
    ] {
        old.run(SNAPSHOT).await;
        s.run(&format!("SELECT {hidden}")).await;

        assert_eq!(old.code(&format!("SELECT {call}")).await, "40001", "{call} after {hidden}");

        old.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn operation_succeeds_under_a_snapshot_that_hides_only_other_changes() {
    let s = with_pgmq().await;
    let uses = |q: &str| {
        format!(
            "SELECT vtq.fan_out('{q}', '{{1}}'), vtq.request_result('{q}', vtq.send('{q}', '1')), vtq.subscribe('{q}', 'a')"
        )
    };
    s.run(&format!("SELECT vtq.create_queue('r'), vtq.create_queue('busy'); {}; {}", uses("q"), uses("r")))
        .await;
    let old = s.another().await;
    for call in ["vtq.rename_queue('r', 't')", "vtq.drop_queue('q')"] {
        old.run(SNAPSHOT).await;
        s.run(&uses("busy")).await;

        old.run(&format!("SELECT {call}; COMMIT")).await;
    }
    s.run(&format!("SELECT pgmq.create('q'), vtq.drop_queue('t'), pgmq.create('p'); {}", uses("p"))).await;
    old.run(SNAPSHOT).await;
    s.run(&format!("SELECT vtq.send('p', '1'); {}", uses("busy"))).await;
    old.run("SELECT pgmq.purge_queue('p'); COMMIT").await;

    finish(&s).await;
    assert_eq!((s.count("vtq.p").await, s.count("vtq.batches('ended') WHERE dropped = 1").await), (0, 3));
}

#[tokio::test]
async fn batch_calls_that_wait_for_a_rename_or_a_drop_succeed() {
    let s = session("{}").await;
    let batch = create(&s).await;
    s.run(&format!("{}; SELECT vtq.create_queue('other'), vtq.fan_out('other', '{{1}}')", add(batch, "")))
        .await;

    s.run("BEGIN; SELECT vtq.rename_queue('q', 'r')").await;
    let cancelled = spawn_blocked(&s, "SELECT vtq.batch_cancel(1) AS n").await;
    s.run("COMMIT").await;
    assert_eq!(cancelled.await.unwrap(), json!([{"n": 1}]));

    s.rewrite("batch_status", "SET lock_timeout TO '1s'", "").await;
    s.run("BEGIN; SELECT vtq.drop_queue('other')").await;
    let listed = spawn_blocked(&s, "SELECT dropped, error FROM vtq.batches()").await;
    s.run("COMMIT").await;
    assert_eq!(listed.await.unwrap(), json!([{"dropped": 1, "error": null}, {"dropped": 1, "error": null}]));
}
