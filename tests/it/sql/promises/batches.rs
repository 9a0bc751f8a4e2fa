//! Batches: each way in which they fail in other queues, and their errors.

use serde_json::{Value, json};

use super::races::spawn_blocked_in;
use crate::sql::role::Role;
use crate::sql::session::Session;

const FOLLOW_UPS: &str = r#"on_end => '{"queue": "next", "message": "end"}', on_success => '{"queue": "next", "message": "success"}'"#;
const NONE: [&str; 0] = [];

/// A session with the queues `q` for members and `next` for follow-ups. It fails instead of waiting for a lock.
pub(super) async fn session(options: &str) -> Session {
    let s = Session::with_queue(options).await;
    s.run("SELECT vtq.create_queue('next'); SET lock_timeout = '10s'").await;
    s
}

pub(super) async fn fan_out(s: &Session, member_ct: i32) -> i64 {
    let members = format!("ARRAY(SELECT to_jsonb(generate_series(1, {member_ct})))");
    s.value(&format!("SELECT vtq.fan_out('q', {members}, {FOLLOW_UPS})")).await
}

pub(super) async fn create(s: &Session) -> i64 {
    s.value(&format!("SELECT vtq.batch_create({FOLLOW_UPS})")).await
}

pub(super) fn add(batch: i64, options: &str) -> String {
    format!(r#"SELECT vtq.send('q', '0', '{{"vtq_batch_id": {batch}}}'{options})"#)
}

/// The state, then the counts of queued, succeeded, dead and dropped members.
pub(super) async fn status(s: &Session, batch: i64) -> String {
    let columns = "concat_ws(' ', state, queued, succeeded, dead, dropped)";
    s.value(&format!("SELECT {columns} FROM vtq.batch_status({batch})")).await
}

pub(super) async fn follow_ups(s: &Session) -> Vec<String> {
    s.values("SELECT message #>> '{}' FROM vtq.next ORDER BY msg_id").await
}

/// Acknowledges the ready messages of a queue. Like any SQL worker, it then reads again.
pub(super) async fn work(s: &Session, queue: &str) {
    s.run(&format!("SELECT vtq.ack_one('{queue}', msg_id, read_ct) FROM vtq.read('{queue}', '1 min', 100)"))
        .await;
    s.run(&format!("SELECT vtq.read('{queue}')")).await;
}

pub(super) async fn finish(s: &Session) -> Vec<i64> {
    s.values("SELECT vtq.batch_finish()").await
}

#[tokio::test]
async fn open_acks_and_sends_of_one_batch_do_not_block_each_other() {
    let s = session("{}").await;
    let batch = fan_out(&s, 3).await;
    s.read(3).await;
    let (sender, acker) = (s.another().await, s.another().await);
    sender.run(&format!("BEGIN; {}", add(batch, ""))).await;
    acker.run("BEGIN; SET lock_timeout = '10s'; SELECT vtq.ack_one('q', 1, 1)").await;

    s.run(&format!("SELECT vtq.ack_one('q', 2, 1), vtq.cancel('q', 3); {}", add(batch, ""))).await;

    sender.run("COMMIT").await;
    acker.run("COMMIT").await;
    assert_eq!(status(&s, batch).await, "sealed 2 2 0 1");
}

#[tokio::test]
async fn an_ack_uses_no_table_that_the_finisher_locks() {
    let s = session("{}").await;
    fan_out(&s, 2).await;
    s.send().await;
    s.read(3).await;
    let locker = s.another().await;
    locker.run("BEGIN; LOCK vtq._batch, vtq._batch_count, vtq._follow_up").await;

    s.run("SELECT vtq.ack_one('q', 1, 1), vtq.ack('q', '{2,3}', '{1,1}')").await;

    assert_eq!((s.send().await, s.count("vtq.q_archive").await), (4, 3));
}

#[tokio::test]
async fn counts_do_not_drift_with_repeated_and_stale_outcomes() {
    let s = session("{}").await;
    let batch = fan_out(&s, 2).await;
    s.read(1).await;
    s.make_visible(1).await;
    s.read(2).await;

    s.run("SELECT vtq.ack_one('q', 1, 1), vtq.dead_letter('q', 1, 1)").await;
    assert_eq!(status(&s, batch).await, "sealed 2 0 0 0");
    s.run("SELECT vtq.ack_one('q', 1, 2), vtq.ack_one('q', 1, 2), vtq.cancel('q', 1), vtq.dlq_purge('q', 1)")
        .await;
    s.run(&format!("BEGIN; {}; SELECT vtq.cancel('q', 2); ROLLBACK", add(batch, ""))).await;

    assert_eq!(status(&s, batch).await, "sealed 1 1 0 0");
}

#[tokio::test]
async fn reads_sweeps_and_maintenance_finish_a_batch_whose_last_acks_overlapped() {
    let s = session("{}").await;
    let other = s.another().await;
    for call in ["vtq.read('q')", "vtq.sweep('q')", "vtq.maintain('q')"] {
        let batch = fan_out(&s, 2).await;
        for (session, id) in [&s, &other].into_iter().zip(s.read(2).await) {
            session.run(&format!("BEGIN; SELECT vtq.ack_one('q', {id}, 1); SELECT vtq.batch_finish()")).await;
        }
        s.run("COMMIT").await;
        other.run("COMMIT").await;
        assert_eq!(status(&s, batch).await, "sealed 0 2 0 0");

        s.run(&format!("SELECT {call}")).await;

        assert_eq!(status(&s, batch).await, "succeeded 0 2 0 0", "{call}");
    }
}

#[tokio::test]
async fn concurrent_finishers_send_each_follow_up_once() {
    let s = session("{}").await;
    let batch = fan_out(&s, 1).await;
    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;
    let (first, old) = (s.another().await, s.another().await);
    old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    first.run("BEGIN; SELECT vtq.batch_finish(); ROLLBACK; BEGIN").await;

    assert_eq!(finish(&first).await, [batch]);
    assert_eq!(finish(&s).await, [0; 0]);
    first.run("COMMIT").await;
    for session in [&s, &old] {
        assert_eq!(session.values::<i64>(&format!("SELECT vtq.batch_finish('{{{batch}}}')")).await, [0; 0]);
    }
    old.run("COMMIT").await;

    assert_eq!(follow_ups(&s).await, ["end", "success"]);
}

#[tokio::test]
async fn a_batch_does_not_end_before_it_is_sealed() {
    let s = session("{}").await;
    let batch = create(&s).await;
    s.run(&add(batch, "")).await;
    work(&s, "q").await;
    assert_eq!((status(&s, batch).await.as_str(), follow_ups(&s).await.len()), ("open 0 1 0 0", 0));

    assert!(s.value::<bool>(&format!("SELECT vtq.batch_seal({batch})")).await);
    assert!(!s.value::<bool>(&format!("SELECT vtq.batch_seal({batch})")).await);

    assert_eq!(follow_ups(&s).await, ["end", "success"]);
    let error = s.refusal(&add(batch, "")).await;
    assert_eq!(error, format!("VT005 batch {batch} accepts no more members: it has succeeded"));
}

#[tokio::test]
async fn a_batch_does_not_end_while_a_transaction_adds_a_member() {
    let s = session("{}").await;
    let batch = fan_out(&s, 1).await;
    let (sender, old) = (s.another().await, s.another().await);
    sender.run(&format!("BEGIN; {}", add(batch, ", delay => '1 h'"))).await;
    work(&s, "q").await;
    old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    sender.run("COMMIT").await;

    finish(&old).await;
    old.run("COMMIT").await;

    assert_eq!(status(&s, batch).await, "sealed 1 1 0 0");
    assert_eq!(follow_ups(&s).await, NONE);
}

#[tokio::test]
async fn an_empty_batch_succeeds_when_it_is_sealed() {
    let s = session("{}").await;

    let batch = fan_out(&s, 0).await;

    assert_eq!(status(&s, batch).await, "succeeded 0 0 0 0");
    assert_eq!(follow_ups(&s).await, ["end", "success"]);
}

#[tokio::test]
async fn a_dead_member_ends_the_batch_and_its_retry_makes_it_succeed() {
    let s = session("{}").await;
    let batch = fan_out(&s, 2).await;
    s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')").await;
    work(&s, "q").await;
    assert_eq!(follow_ups(&s).await, ["end"]);
    assert_eq!(
        s.value::<Value>("SELECT headers -> 'vtq_batch_summary' FROM vtq.next").await,
        json!({"batch_id": batch, "name": null, "total": 2, "succeeded": 1, "dead": 1, "dropped": 0, "is_cancelled": false})
    );
    assert_eq!(s.code(&add(batch, "")).await, "VT005");
    let why = s.value::<String>("SELECT vtq.explain('q', 1) ->> 'batch'").await;
    assert_eq!(why, "succeeds only after a successful retry of 1 dead letter");

    s.run(&format!(r#"SELECT vtq.redrive_all('q', filter => '{{"batch_id": {}}}')"#, batch + 1)).await;
    assert_eq!(status(&s, batch).await, "ended 0 1 1 0");
    s.run(&format!(
        r#"SELECT vtq.redrive_all('q', filter => '{{"batch_id": {batch}}}'); {}"#,
        add(batch, "")
    ))
    .await;
    work(&s, "q").await;

    assert_eq!(status(&s, batch).await, "succeeded 0 3 0 0");
    assert_eq!(follow_ups(&s).await, ["end", "success"]);
}

#[tokio::test]
async fn every_way_of_dropping_the_last_member_ends_the_batch() {
    let s = session("{}").await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('q')").await;
    for call in [
        "vtq.cancel('q', (SELECT msg_id FROM vtq.q))",
        "vtq.cancel_all('q', '{}')",
        "vtq.batch_cancel((SELECT batch_id FROM vtq.q))",
        "pgmq.purge_queue('q')",
        "vtq.drop_queue('q')",
    ] {
        let batch = fan_out(&s, 1).await;

        s.run(&format!(
            "CREATE TEMPORARY TABLE member AS SELECT * FROM vtq.q; SELECT {}",
            call.replace("vtq.q", "member")
        ))
        .await;
        s.run("DROP TABLE member").await;

        assert_eq!(status(&s, batch).await, "ended 0 0 0 1", "{call}");
    }
    assert_eq!(follow_ups(&s).await, ["end"; 5]);
}

#[tokio::test]
async fn a_member_that_is_restored_moved_and_renamed_still_counts() {
    let s = session("{}").await;
    let batch = fan_out(&s, 2).await;
    s.run("SELECT vtq.create_queue('other'); SELECT vtq.cancel_all('q', '{}')").await;

    s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;
    s.run("SELECT vtq.move_all('q', 'other', '{}', 1); SELECT vtq.rename_queue('other', 'renamed')").await;
    work(&s, "q").await;
    assert_eq!(status(&s, batch).await, "ended 1 1 0 0");
    work(&s, "renamed").await;

    assert_eq!(follow_ups(&s).await, ["end", "success"]);
    assert_eq!(
        s.value::<Vec<String>>("SELECT queues FROM vtq.batches(queue => 'renamed')").await,
        ["q", "renamed"]
    );
}

#[tokio::test]
async fn a_cancelled_batch_rejects_members_and_never_succeeds() {
    let s = session("{}").await;
    let batch = create(&s).await;
    s.run(&[add(batch, ""), add(batch, ""), add(batch, "")].join(";")).await;
    s.read(1).await;

    assert_eq!(s.value::<i64>(&format!("SELECT vtq.batch_cancel({batch}, 1)")).await, 1);
    assert_eq!(
        s.refusal(&add(batch, "")).await,
        format!("VT005 batch {batch} accepts no more members: it was cancelled")
    );
    assert_eq!(s.value::<i64>(&format!("SELECT vtq.batch_cancel({batch})")).await, 2);
    s.run("SELECT vtq.undo('q', act) FROM vtq.acts('q')").await;
    s.make_visible(1).await;
    work(&s, "q").await;

    assert_eq!(status(&s, batch).await, "ended 0 3 0 0");
    assert_eq!(follow_ups(&s).await, ["end"]);
}

#[tokio::test]
async fn a_batch_needs_no_archive() {
    let s = session(r#"{"on_ack": "delete"}"#).await;
    let batch = fan_out(&s, 3).await;

    work(&s, "q").await;

    assert_eq!((s.count("vtq.q_archive").await, status(&s, batch).await.as_str()), (0, "succeeded 0 3 0 0"));
}

#[tokio::test]
async fn a_unique_key_that_is_taken_leaves_its_message_in_its_own_batch() {
    let s = session("{}").await;
    let (first, second) = (create(&s).await, create(&s).await);
    s.run(&add(first, ", unique_key => 'a'")).await;

    s.run(&add(second, ", unique_key => 'a'")).await;
    s.run(&add(second, ", unique_key => 'a', on_conflict => 'replace'")).await;
    s.run("SELECT vtq.send('q', '1', unique_key => 'a', on_conflict => 'replace')").await;

    assert_eq!([status(&s, first).await, status(&s, second).await], ["open 1 0 0 0", "open 1 0 0 0"]);
    assert_eq!(s.value::<Value>("SELECT headers FROM vtq.read('q')").await, json!({"vtq_batch_id": first}));
    s.run("SELECT vtq.fail('q', 1, 1, 'failed', '1 h')").await;
    s.run(&add(second, ", unique_key => 'a', on_conflict => 'replace'")).await;
    assert_eq!([status(&s, first).await, status(&s, second).await], ["open 0 0 0 1", "open 1 0 0 1"]);
}

#[tokio::test]
async fn an_imported_dead_letter_is_not_a_member() {
    let s = session("{}").await;
    let batch = fan_out(&s, 1).await;
    s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')").await;
    s.run("CREATE TABLE exported AS SELECT letter FROM vtq.dlq_export('q'); SELECT vtq.dlq_purge('q', 1)")
        .await;

    s.run("SELECT vtq.dlq_import('q', ARRAY(TABLE exported)); SELECT vtq.redrive('q', 1)").await;

    assert_eq!(status(&s, batch).await, "sealed 0 0 0 1");
    assert!(!s.value::<bool>("SELECT headers ? 'vtq_batch_id' FROM vtq.q").await);
}

#[tokio::test]
async fn invalid_batches_and_members_are_rejected() {
    let s = session("{}").await;
    s.run(r#"SELECT vtq.create_queue('fast', '{"unlogged": true}')"#).await;
    fan_out(&s, 1).await;
    let on_end = |json: &str| format!("vtq.batch_create(on_end => '{json}')");

    for (call, error) in [
        ("vtq.batch_create('')".to_owned(), "22023 name has 0 characters"),
        (on_end("7"), "22023 on_end must be an object"),
        (on_end(r#"{"queue": "next"}"#), "22023 on_end must be an object"),
        (on_end(r#"{"queue": "gone", "message": 1}"#), "VT001"),
        (
            on_end(r#"{"queue": "next", "message": 1, "delay": 5}"#),
            r#"22023 key "delay" of on_end is not known"#,
        ),
        (
            on_end(r#"{"queue": "next", "message": 1, "priority": "x"}"#),
            r#"22023 key "priority" of on_end is "x""#,
        ),
        (on_end(r#"{"queue": "next", "message": 1, "max_attempts": 0}"#), "22023 max_attempts 0"),
        (on_end(r#"{"queue": "next", "message": 1, "headers": {"vtq_batch_id": 1}}"#), "22023 header"),
        ("vtq.fan_out('fast', '{1}')".into(), r#"VT005 queue "fast" cannot contain members"#),
        ("vtq.move_all('q', 'fast', '{}')".into(), r#"VT005 queue "fast" cannot contain members"#),
        (r#"vtq.send('q', '1', '{"vtq_batch_id": 99}')"#.into(), "VT009 batch 99 does not exist"),
        (r#"vtq.send('q', '1', '{"vtq_batch_id": 1.5}')"#.into(), r#"22023 header "vtq_batch_id" is 1.5"#),
        (r#"vtq.send('q', '1', '{"vtq_batch_id": 1, "vtq_x": 1}')"#.into(), r#"22023 header "vtq_x""#),
        ("vtq.batch_seal(99)".into(), "VT009"),
        ("vtq.batch_cancel(99)".into(), "VT009"),
        ("vtq.batch_status(NULL)".into(), "22023"),
        ("vtq.batches('done')".into(), r#"22023 state "done" is not known"#),
    ] {
        let found = s.refusal(&format!("SELECT {call}")).await;
        assert!(found.starts_with(error), "{call}: {found}");
    }
    assert_eq!((s.count("vtq.batches()").await, s.count("vtq.q").await), (1, 1));
}

#[tokio::test]
async fn worker_needs_only_work_and_a_sender_needs_batch_on_all_queues() {
    let s = session("{}").await;
    let role = Role::create(&s, "worker").await;
    let batch = fan_out(&s, 1).await;
    let worker = s.another().await;
    worker.run(&format!("SET ROLE {}", role.name())).await;

    let grant = async |queue: &str, purpose: &str| {
        s.run(&format!("SELECT vtq.grant('{queue}', '{}', '{purpose}')", role.name())).await;
    };

    grant("q", "work").await;
    work(&worker, "q").await;
    assert_eq!(status(&s, batch).await, "succeeded 0 1 0 0");

    grant("q", "batch").await;
    let with_follow_up = r#"SELECT vtq.fan_out('q', '{1}', on_end => '{"queue": "next", "payload": 1}')"#;
    assert_eq!(worker.code(with_follow_up).await, "42501");
    grant("next", "batch").await;
    let batch = fan_out(&worker, 1).await;
    assert_eq!(status(&worker, batch).await, "sealed 1 0 0 0");
    role.drop(&s).await;
}

#[tokio::test]
async fn pgmq_purge_keeps_the_follow_up_that_it_causes() {
    let s = session("{}").await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run(
        r#"SELECT pgmq.create('q'), vtq.fan_out('q', '{1,2}', on_end => '{"queue": "q", "message": "end"}')"#,
    )
    .await;

    assert_eq!(s.value::<i64>("SELECT pgmq.purge_queue('q')").await, 2);

    assert_eq!(s.values::<String>("SELECT message #>> '{}' FROM vtq.q").await, ["end"]);
}

#[tokio::test]
async fn cancelling_ends_a_batch_whose_follow_up_has_no_queue() {
    let s = session("{}").await;
    let batch = fan_out(&s, 1).await;
    s.run("SELECT vtq.drop_queue('next')").await;
    work(&s, "q").await;
    assert_eq!(status(&s, batch).await, "sealed 0 1 0 0");

    s.run(&format!("SELECT vtq.batch_cancel({batch})")).await;

    assert_eq!(status(&s, batch).await, "ended 0 1 0 0");
}

#[tokio::test]
async fn rename_waits_for_an_uncommitted_follow_up() {
    let s = session("{}").await;
    s.run("BEGIN").await;
    create(&s).await;
    let renamer = s.another().await;

    renamer.run("SET lock_timeout = '50ms'").await;
    assert_eq!(renamer.code("SELECT vtq.rename_queue('next', 'later')").await, "55P03");
}

/// The order in which the two waiting sessions continue decides whether the row lock alone would do, so it is repeated.
#[tokio::test]
async fn a_send_that_waited_for_a_rolled_back_seal_is_rejected_or_awaited() {
    let s = session("{}").await;
    for closing in ["batch_seal", "batch_cancel"].repeat(6) {
        let batch = create(&s).await;
        s.run(&format!("BEGIN; SELECT vtq.batch_seal({batch})")).await;
        let close = format!("SELECT vtq.{closing}({batch})");
        let closer = spawn_blocked_in(s.another().await, async move |s| s.run(&close).await).await;
        let send = async move |s: Session| s.client.batch_execute(&add(batch, "")).await;
        let sender = spawn_blocked_in(s.another().await, send).await;

        s.run("ROLLBACK").await;

        closer.await.unwrap();
        let sent = sender.await.unwrap().map_err(|error| error.code().unwrap().code().to_owned());
        finish(&s).await;
        let expected = match (closing, &sent) {
            ("batch_seal", Ok(())) => "sealed 1 0 0 0",
            ("batch_seal", Err(_)) => "succeeded 0 0 0 0",
            (_, Ok(())) => "ended 0 0 0 1",
            (_, Err(_)) => "ended 0 0 0 0",
        };
        assert_eq!(status(&s, batch).await, expected, "{closing}");
        assert!(sent.err().is_none_or(|code| code == "VT005"));
    }
}

#[tokio::test]
async fn a_transaction_with_many_batches_takes_a_limited_number_of_locks() {
    let s = session("{}").await;

    s.run("BEGIN; SELECT vtq.fan_out('q', '{1}') FROM generate_series(1, 260)").await;

    assert_eq!(s.count("pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()").await, 200);
}

#[tokio::test]
async fn every_kind_of_empty_read_sends_the_follow_up() {
    let s = session("{}").await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('q')").await;
    for (obstacle, read) in [
        ("vtq.pause('q')", "vtq.read('q')"),
        ("vtq.pause('q')", "pgmq.read('q', 30, 1)"),
        ("vtq.resume('q')", "pgmq.pop('q')"),
        ("vtq.resume('q')", r#"pgmq.read('q', 30, 1, '{"a": 1}')"#),
        ("vtq.resume('q')", "pgmq.read_grouped('q', 30, 1)"),
        (
            r#"vtq.set_queue('q', '{"max_in_flight": 1}'), vtq.send('q', '1'); SELECT vtq.read('q')"#,
            "vtq.read('q')",
        ),
        (
            r#"vtq.set_queue('q', '{"rate": {"limit": 1, "interval": "1 day"}}'), vtq.send('q', '1'); SELECT vtq.read('q')"#,
            "vtq.read('q')",
        ),
    ] {
        s.run(r#"SELECT vtq.resume('q'), vtq.set_queue('q', '{"max_in_flight": null}')"#).await;
        let batch = fan_out(&s, 1).await;
        let member = s.read(1).await[0];
        // The read that uses up a limit must not be the one that finishes the batch.
        let locker = s.another().await;
        locker.run(&format!("BEGIN; SELECT FROM vtq._batch WHERE batch_id = {batch} FOR UPDATE")).await;
        s.run(&format!("SELECT vtq.ack_one('q', {member}, 1); SELECT {obstacle}")).await;
        locker.run("COMMIT").await;

        assert_eq!(s.count(read).await, 0);

        assert_eq!(status(&s, batch).await, "succeeded 0 1 0 0", "{obstacle}, then {read}");
    }
}

#[tokio::test]
async fn cancel_waits_briefly_for_a_locked_member_and_then_warns() {
    let s = session("{}").await;
    let batch = fan_out(&s, 2).await;
    let (canceller, mut heard) = s.overheard().await;
    let cancel = format!("SELECT vtq.batch_cancel({batch})");
    s.run("BEGIN; SELECT vtq.read('q')").await;

    assert_eq!(canceller.value::<i64>(&cancel).await, 1);

    let Some(tokio_postgres::AsyncMessage::Notice(warning)) = heard.recv().await else {
        panic!("no warning")
    };
    assert_eq!((warning.severity(), warning.code().code()), ("WARNING", "55P03"));
    // The lock ends during the next call, which has more time for that.
    canceller.rewrite("_cancel_batch", "REVERSE 20..0", "REVERSE 2000..0").await;
    let watcher = s.another().await;
    let (removed, ()) = tokio::join!(canceller.value::<i64>(&cancel), async {
        let sleeping = "pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
        vtq_tests::wait_until(crate::sql::findings::LIMIT, "the wait", async || {
            watcher.count(sleeping).await == 1
        })
        .await;
        s.run("COMMIT").await;
    });
    assert_eq!((removed, status(&s, batch).await.as_str()), (1, "ended 0 0 0 2"));
}

#[tokio::test]
async fn cancel_fails_if_its_snapshot_hides_a_member() {
    let s = session("{}").await;
    let (batch, unchanged) = (create(&s).await, fan_out(&s, 1).await);
    let old = s.another().await;
    old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    s.run(&add(batch, "")).await;

    assert_eq!(old.value::<i64>(&format!("SELECT vtq.batch_cancel({unchanged})")).await, 1);
    assert_eq!(old.code(&format!("SELECT vtq.batch_cancel({batch})")).await, "40001");
}

/// The earlier send and the savepoint leave several locks on the batch's row, which hid the later update from senders.
#[tokio::test]
async fn a_batch_rejects_members_after_a_transaction_that_has_sent_one_closes_it() {
    let s = session("{}").await;
    for closing in ["batch_seal", "batch_cancel"] {
        let batch = create(&s).await;
        let old = s.another().await;
        old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
        s.run(&format!("BEGIN; {}", add(batch, ""))).await;
        s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q'); SAVEPOINT nested").await;
        s.run(&format!("SELECT vtq.{closing}({batch})")).await;
        let send = async move |s: Session| s.code(&add(batch, "")).await;
        let sender = spawn_blocked_in(s.another().await, send).await;

        s.run("COMMIT").await;

        assert_eq!(sender.await.unwrap(), "VT005", "{closing}");
        assert_eq!(old.code(&add(batch, "")).await, "40001", "{closing}");
        assert_eq!(s.count("vtq.q").await, 0, "{closing}");
    }
}
