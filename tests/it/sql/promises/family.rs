//! `vtq.family` shows a job's relatives and its blocker, and the retries of a family release them.

use serde_json::Value;
use tokio_postgres::AsyncMessage;

use crate::sql::session::Session;

/// Starts `qty` children in queue `q` for a ready job, and suspends it on them. The other ready jobs are left leased.
pub(in crate::sql) async fn start(s: &Session, id: i64, qty: u32) {
    s.run(&format!(
        r#"SELECT vtq.read('q', '1 h', 100);
        SELECT vtq.step_start('q', {id}, 1, 'parts', (SELECT jsonb_agg('{{"queue": "q", "payload": 1}}'::jsonb) FROM generate_series(1, {qty})));
        SELECT vtq.suspend('q', {id}, 1, 'parts', 'children')"#
    ))
    .await;
}

/// Dead-letters the one job that is ready, as a library does after its children have failed.
const GIVE_UP: &str =
    "SELECT vtq.batch_finish(); SELECT vtq.step_give_up('q', msg_id, read_ct, 'parts') FROM vtq.read('q');";
const SUSPEND_OR_ACK: &str = "SELECT vtq.batch_finish();
    SELECT CASE WHEN vtq.step_load('q', msg_id, read_ct) #>> '{parts,state}' = 'open'
        THEN (vtq.suspend('q', msg_id, read_ct, 'parts', 'children')).outcome
        ELSE vtq.ack_with_result('q', msg_id, read_ct, '1')::text END
    FROM vtq.read('q', qty => 10);";

async fn tree(s: &Session, id: i64) -> Vec<String> {
    s.values(&format!(
        "SELECT concat_ws(' ', depth, job_id, location, wait_reason, CASE WHEN is_blocker THEN 'blocks' END) FROM vtq.family('q', {id})"
    ))
    .await
}

/// Job 1 has the children 2 and 3. Job 2 has succeeded, and job 3 has the child 4, which is in flight.
async fn three_generations() -> Session {
    let s = Session::with_queue("{}").await;
    s.send().await;
    start(&s, 1, 2).await;
    start(&s, 3, 1).await;
    s.run("SELECT vtq.ack_with_result('q', 2, 1, '1'); SELECT vtq.read('q', '1 h')").await;
    s
}

#[tokio::test]
async fn dead_grandchild_blocks_its_ancestors_and_is_retried_with_them() {
    let s = three_generations().await;
    assert_eq!(
        tree(&s, 1).await,
        ["0 1 live suspended", "1 3 live suspended", "2 4 live blocks", "1 2 done"]
    );
    s.run(&format!("SELECT vtq.dead_letter('q', 4, 1, 'permanent_failure'); {}", GIVE_UP.repeat(2))).await;

    assert_eq!(
        tree(&s, 1).await,
        ["0 1 dead_letter", "1 3 dead_letter", "2 4 dead_letter blocks", "1 2 done"]
    );
    assert_eq!(tree(&s, 4).await, ["0 1 dead_letter", "1 3 dead_letter", "2 4 dead_letter", "1 2 done"]);
    assert_eq!(s.values::<i64>("SELECT job_id FROM vtq.redrive_with_ancestors('q', 2)").await, [0; 0]);
    assert_eq!(s.values::<i64>("SELECT job_id FROM vtq.redrive_with_ancestors('q', 4)").await, [4, 3, 1]);

    s.run(&SUSPEND_OR_ACK.repeat(4)).await;
    assert_eq!(
        [s.count("vtq.q").await, s.count("vtq.q_dlq").await, s.count("vtq.q_archive").await],
        [0, 0, 4]
    );
}

#[tokio::test]
async fn ancestor_that_has_gone_on_is_neither_blocked_nor_retried() {
    let s = three_generations().await;
    s.run(&format!(
        "SELECT vtq.dead_letter('q', 4, 1, 'permanent_failure'); {GIVE_UP} SELECT vtq.batch_finish();
        SELECT vtq.dead_letter('q', msg_id, read_ct, 'permanent_failure') FROM vtq.read('q')"
    ))
    .await;

    assert_eq!(tree(&s, 1).await, ["0 1 dead_letter", "1 3 dead_letter", "2 4 dead_letter", "1 2 done"]);
    assert_eq!(s.values::<i64>("SELECT job_id FROM vtq.family('q', 1) WHERE is_awaited").await, [4]);
    assert_eq!(s.values::<i64>("SELECT job_id FROM vtq.redrive_with_ancestors('q', 4)").await, [4, 3]);
}

const FAIL_READY: &str = "SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q', qty => 10000);";

async fn retry_family(s: &Session, id: i64) -> Vec<i64> {
    s.values(&format!("SELECT job_id FROM vtq.redrive_family('q', {id})")).await
}

/// Job 1 has the unique key `k` and the children 2 and 3. Those have the children 4 to 7. All are dead letters.
async fn dead_family() -> Session {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', unique_key => 'k')").await;
    for id in 1..=3 {
        start(&s, id, 2).await;
    }
    s.run(&format!(
        "SELECT vtq.dead_letter('q', 4, 1), vtq.dead_letter('q', 5, 1); {FAIL_READY} {}",
        GIVE_UP.repeat(3)
    ))
    .await;
    s
}

#[tokio::test]
async fn one_retry_from_any_member_completes_the_family() {
    for id in [1, 7] {
        let s = dead_family().await;

        assert_eq!(retry_family(&s, id).await, [4, 5, 6, 7, 2, 3, 1]);
        assert_eq!(retry_family(&s, id).await, [0; 0]);

        s.run(&SUSPEND_OR_ACK.repeat(4)).await;
        assert_eq!(s.count("vtq.q_archive").await, 7);
    }
}

#[tokio::test]
async fn family_is_retried_entirely_or_not_at_all() {
    let s = dead_family().await;
    let retry = "SELECT vtq.redrive_family('q', 4)";
    let other = s.another().await;

    other.run("BEGIN; SELECT FROM vtq.q_dlq WHERE msg_id = 3 FOR UPDATE").await;
    s.run("SET lock_timeout = '10ms'").await;
    assert_eq!(s.code(retry).await, "55P03");
    s.run("RESET lock_timeout").await;
    other.run("SELECT vtq.send('q', '2', unique_key => 'k'); COMMIT").await;
    assert_eq!(s.code(retry).await, "VT007");

    assert_eq!(s.count("vtq.q_dlq").await, 7);
}

#[tokio::test]
async fn family_ends_at_a_parent_that_has_gone_on() {
    let s = three_generations().await;
    s.run(&format!(
        "SELECT vtq.dead_letter('q', 4, 1); {GIVE_UP} SELECT vtq.batch_finish(); SELECT vtq.read('q');
        SELECT vtq.step_save('q', 1, 2, 'refund'); SELECT vtq.step_give_up('q', 1, 2, 'parts')"
    ))
    .await;
    s.run("BEGIN").await;

    assert_eq!(retry_family(&s, 1).await, [1]);
    s.run("ROLLBACK").await;
    assert_eq!(retry_family(&s, 4).await, [4, 3]);
}

#[tokio::test]
async fn family_includes_failed_children_that_the_parent_has_not_reached() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    s.run(r#"SELECT vtq.step_start('q', 1, read_ct, 'later', '[{"queue": "q", "payload": 1}]') FROM vtq.read('q')"#).await;
    start(&s, 1, 1).await;
    s.run(&format!("SELECT vtq.dead_letter('q', 2, 1); {FAIL_READY} {GIVE_UP}")).await;
    let states = "SELECT state FROM vtq.steps('q', 1)";
    assert_eq!(s.values::<String>(states).await, ["failed", "open"]);

    assert_eq!(retry_family(&s, 2).await, [2, 3, 1]);

    assert_eq!(s.values::<String>(states).await, ["open", "open"]);
}

#[tokio::test]
async fn cancelled_grandchild_is_the_blocker_instead_of_its_dead_parent() {
    let s = three_generations().await;

    s.run(&format!("SELECT vtq.cancel('q', 4); {}", GIVE_UP.repeat(2))).await;

    assert_eq!(tree(&s, 1).await, ["0 1 dead_letter", "1 3 dead_letter", "2 4 cancelled blocks", "1 2 done"]);
}

#[tokio::test]
async fn large_family_is_cut_but_keeps_the_job_and_its_blocker() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    assert_eq!(tree(&s, 1).await, [""; 0]);
    start(&s, 1, 60).await;
    start(&s, 50, 1).await;
    s.run("SELECT vtq.dead_letter('q', msg_id, read_ct, 'permanent_failure') FROM vtq.read('q')").await;

    let (of_root, of_child) = (tree(&s, 1).await, tree(&s, 55).await);

    assert_eq!(of_root[21..], ["1 50 live suspended", "2 62 dead_letter blocks"]);
    assert_eq!(of_child[21..], ["1 55 live"]);
    assert_eq!(s.value::<i64>("SELECT child_ct FROM vtq.family('q', 1) WHERE depth = 0").await, 60);
}

#[tokio::test]
async fn batches_of_children_are_listed_only_on_request() {
    let s = three_generations().await;
    s.run("SELECT vtq.batch_create()").await;

    assert_eq!([s.count("vtq.batches_v2()").await, s.count("vtq.batches()").await], [1, 3]);
}

/// The rows that the nodes of a plan have returned or discarded.
pub(in crate::sql) fn rows_read(node: &Value) -> f64 {
    let number = |key: &str| node[key].as_f64().unwrap_or(0.0);
    let per_loop =
        number("Actual Rows") + number("Rows Removed by Filter") + number("Rows Removed by Join Filter");
    let below: f64 = node["Plans"].as_array().into_iter().flatten().map(rows_read).sum();
    per_loop * number("Actual Loops") + below
}

#[tokio::test]
async fn tree_reads_rows_in_proportion_to_the_family() {
    const CHILDREN: u32 = 1000;
    let (s, mut heard) = Session::with_queue("{}").await.overheard().await;
    s.send().await;
    start(&s, 1, CHILDREN).await;
    s.run(
        "LOAD 'auto_explain';
        SET auto_explain.log_nested_statements = on; SET auto_explain.log_analyze = on;
        SET auto_explain.log_timing = off; SET auto_explain.log_format = json;
        SET auto_explain.log_level = notice; SET auto_explain.log_min_duration = 0",
    )
    .await;
    for id in [1, 500] {
        tree(&s, id).await;

        let mut rows = 0.0;
        while let Ok(AsyncMessage::Notice(notice)) = heard.try_recv() {
            let (_, plan) = notice.message().split_once("plan:").unwrap();
            rows += rows_read(&serde_json::from_str::<Value>(plan).unwrap()["Plan"]);
        }
        let per_child = rows / f64::from(CHILDREN);
        assert!((1.0..100.0).contains(&per_child), "job {id}: {per_child} rows for each child");
    }
}
