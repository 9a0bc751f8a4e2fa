//! Results and progress.

use serde_json::json;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_postgres::AsyncMessage;

use super::races::spawn_blocked;
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Sends a message to `q` with further arguments of `vtq.send`, and asks for its result.
async fn request(s: &Session, arguments: &str) -> i64 {
    s.value(&format!("SELECT vtq.request_result('q', vtq.send('q', '{{}}'{arguments}))")).await
}

async fn state(s: &Session, id: i64) -> String {
    s.value(&format!("SELECT concat_ws(' ', state, result) FROM vtq.results('q', '{{{id}}}')")).await
}

/// Returns the payloads of the notifications that have been committed so far.
async fn notified(s: &Session, heard: &mut UnboundedReceiver<AsyncMessage>) -> Vec<String> {
    s.run("NOTIFY vtq_result, 'end'").await;
    let mut payloads = Vec::new();
    loop {
        match heard.recv().await.unwrap() {
            AsyncMessage::Notification(one) if one.payload() == "end" => return payloads,
            AsyncMessage::Notification(one) => payloads.push(one.payload().to_owned()),
            _ => {}
        }
    }
}

#[tokio::test]
async fn result_is_stored_only_on_request_and_whatever_on_ack_is() {
    for on_ack in ["archive", "delete"] {
        let s = Session::with_queue(&format!(r#"{{"on_ack": "{on_ack}"}}"#)).await;
        let (with_value, without_value, ordinary) =
            (request(&s, "").await, request(&s, "").await, s.send().await);
        assert_eq!(
            (state(&s, with_value).await, state(&s, ordinary).await),
            ("pending".into(), "unknown".into())
        );
        s.read(3).await;

        for id in [with_value, ordinary] {
            assert!(s.value::<bool>(&format!("SELECT vtq.ack_with_result('q', {id}, 1, '[7]')")).await);
        }
        s.run(&format!("SELECT vtq.ack_one('q', {without_value}, 1); TRUNCATE vtq.q_archive")).await;

        let all = "SELECT concat_ws(' ', state, result) FROM vtq.results('q', '{99, 3, 2, 1, 1, NULL}')";
        assert_eq!(s.values::<String>(all).await, ["done [7]", "done", "unknown", "unknown"]);
        assert_eq!(s.count("vtq._result").await, 2);
    }
}

#[tokio::test]
async fn result_needs_the_lease_and_commits_with_the_ack() {
    let s = Session::with_queue("{}").await;
    let id = request(&s, "").await;
    s.read(1).await;
    s.make_visible(id).await;
    s.read(1).await;

    assert!(!s.value::<bool>("SELECT vtq.ack_with_result('q', 1, 1, '1')").await);
    s.run("BEGIN; SELECT vtq.ack_with_result('q', 1, 2, '2'); ROLLBACK").await;
    assert_eq!(state(&s, id).await, "pending");

    assert!(s.value::<bool>("SELECT vtq.ack_with_result('q', 1, 2, '3')").await);
    assert!(!s.value::<bool>("SELECT vtq.ack_with_result('q', 1, 2, '4')").await);
    assert_eq!(state(&s, id).await, "done 3");
}

#[tokio::test]
async fn every_way_out_of_the_queue_ends_the_result_and_notifies() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.create_queue('other')").await;
    let (listener, mut heard) = s.overheard().await;
    listener.run("LISTEN vtq_result").await;
    let retry_and_replace = "SELECT vtq.fail('q', msg_id, read_ct, 'busy', '1 h') FROM vtq.read('q');
        SELECT vtq.send('q', '2', unique_key => 'k', on_conflict => 'replace', delay => '1 h')";
    for (arguments, way_out, expected) in [
        ("", "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')", "done"),
        ("", "SELECT vtq.fail('q', msg_id, read_ct, 'card declined') FROM vtq.read('q')", "dead"),
        ("", "UPDATE vtq.q SET expires_at = ready_at; SELECT vtq.sweep('q')", "dead"),
        (", group_key => 'g'", "SELECT vtq.cancel('q', (SELECT max(msg_id) FROM vtq.q))", "cancelled"),
        ("", "SELECT vtq.cancel_all('q', '{}')", "cancelled"),
        ("", "SELECT vtq.move_all('q', 'other', '{}')", "moved"),
        (", unique_key => 'k', max_attempts => 2", retry_and_replace, "superseded"),
    ] {
        let id = request(&s, arguments).await;
        assert!(
            s.value::<bool>(&format!("SELECT will_notify FROM vtq.watch_results('q', '{{{id}}}', '1 h')"))
                .await
        );

        s.run(way_out).await;

        assert_eq!(state(&s, id).await, expected, "{way_out}");
        assert_eq!(notified(&s, &mut heard).await, [format!("q/{id}")], "{way_out}");
    }
    let error: String = s.value("SELECT error FROM vtq.results('q', '{2}')").await;
    assert_eq!(error, "the message was dead-lettered (attempts_exhausted): card declined");
}

#[tokio::test]
async fn end_notifies_only_while_someone_waits() {
    let s = Session::with_queue("{}").await;
    let (listener, mut heard) = s.overheard().await;
    listener.run("LISTEN vtq_result").await;
    for _ in 0..3 {
        request(&s, "").await;
    }
    s.run(
        "SELECT vtq.watch_results('q', '{2}', '1 ms'), vtq.watch_results('q', '{3}', '1 h'), pg_sleep(0.01)",
    )
    .await;

    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 3)").await;

    assert_eq!(notified(&s, &mut heard).await, ["q/3"]);
}

#[tokio::test]
async fn watch_does_not_wait_for_an_open_ack_and_promises_no_notification() {
    let s = Session::with_queue("{}").await;
    request(&s, "").await;
    let worker = s.another().await;
    worker.read(1).await;
    worker.run("BEGIN; SELECT vtq.ack_with_result('q', 1, 1, '7')").await;
    let watch = "SELECT state, result, will_notify FROM vtq.watch_results('q', '{1}', '1 h')";

    assert_eq!(s.row(watch).await, json!({"state": "pending", "result": null, "will_notify": false}));
    worker.run("COMMIT").await;
    assert_eq!(s.row(watch).await, json!({"state": "done", "result": 7, "will_notify": false}));
}

#[tokio::test]
async fn redrive_and_undo_make_a_result_pending_again() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('other')").await;
    let id = request(&s, "").await;
    let dead_letter = "SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')";
    let undo = async || s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;

    for removal in ["SELECT vtq.cancel_all('q', '{}')", "SELECT vtq.move_all('q', 'other', '{}')"] {
        s.run(removal).await;
        undo().await;
        assert_eq!(state(&s, id).await, "pending", "{removal}");
    }
    s.run(&format!("{dead_letter}; SELECT vtq.dlq_purge_all('q', '{{}}')")).await;
    assert_eq!(state(&s, id).await, "dead");
    undo().await;
    s.run("SELECT vtq.redrive('q', 1)").await;
    assert_eq!(state(&s, id).await, "pending");

    s.run("SELECT vtq.ack_with_result('q', msg_id, read_ct, headers -> 'vtq_result') FROM vtq.read('q')")
        .await;
    assert_eq!(state(&s, id).await, "done true");
}

#[tokio::test]
async fn senders_of_one_unique_key_share_its_result() {
    let s = Session::with_queue("{}").await;
    let keyed = ", unique_key => 'k', unique_for => '1 h'";
    let id: i64 = s.value(&format!("SELECT vtq.send('q', '1'{keyed})")).await;

    assert_eq!(request(&s, keyed).await, id);
    s.run("SELECT vtq.send('q', '2', unique_key => 'k', on_conflict => 'replace')").await;
    s.run("SELECT vtq.ack_with_result('q', msg_id, read_ct, jsonb_build_array(message, headers)) FROM vtq.read('q')")
        .await;

    assert_eq!(request(&s, keyed).await, id);
    assert_eq!(state(&s, id).await, r#"done [2, {"vtq_result": true}]"#);
}

#[tokio::test]
async fn maintenance_removes_only_the_expired_results_of_ended_messages() {
    let s = Session::with_queue("{}").await;
    for _ in 0..3 {
        request(&s, "").await;
    }
    s.run("SELECT vtq.request_result('q', 2, '30 days'), vtq.request_result('q', 2, '1 s')").await;
    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 2)").await;

    s.run("UPDATE vtq._result SET expires_at = expires_at - interval '2 days'; SELECT vtq.maintain('q')")
        .await;

    assert_eq!(
        s.values::<String>("SELECT state FROM vtq.results('q', '{1,2,3}')").await,
        ["unknown", "done", "pending"]
    );
    assert_eq!(s.count("vtq._result WHERE expires_at > clock_timestamp()").await, 2);
}

#[tokio::test]
async fn results_follow_a_rename_and_are_dropped_with_their_queue() {
    let s = Session::with_queue("{}").await;
    request(&s, "").await;
    s.read(1).await;

    s.run("SELECT vtq.rename_queue('q', 'renamed'); SELECT vtq.ack_with_result('q', 1, 1, '7')").await;
    assert_eq!(state(&s, 1).await, "done 7");

    s.run("SELECT vtq.drop_queue('renamed')").await;
    assert_eq!(s.count("vtq._result").await, 0);
}

#[tokio::test]
async fn drop_queue_does_not_deadlock_with_an_ack_that_stores_a_result() {
    let s = Session::with_queue("{}").await;
    request(&s, "").await;
    s.read(1).await;
    s.run("BEGIN; LOCK TABLE vtq.q IN ROW EXCLUSIVE MODE").await;
    let dropped = spawn_blocked(&s, "SELECT vtq.drop_queue('q')").await;

    s.run("SELECT vtq.ack_with_result('q', 1, 1, '7'); COMMIT").await;

    assert_eq!(dropped.await.unwrap(), json!([{"drop_queue": true}]));
    assert_eq!(s.count("vtq._result").await, 0);
}

#[tokio::test]
async fn role_reaches_only_the_results_of_its_queues() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('other'); SELECT vtq.request_result('other', vtq.send('other', '1'))")
        .await;
    let (sender, worker) = (Role::create(&s, "sender").await, Role::create(&s, "worker").await);
    s.run(&format!("SELECT vtq.grant('q', '{}', 'send_unique')", sender.name())).await;
    s.run(&format!("SELECT vtq.grant('q', '{}', 'work')", worker.name())).await;

    s.run(&format!("SET ROLE {}", sender.name())).await;
    request(&s, "").await;
    assert!(s.value::<bool>("SELECT will_notify FROM vtq.watch_results('q', '{1}', '1 s')").await);
    s.run(&format!("SET ROLE {}", worker.name())).await;
    s.run("SELECT vtq.ack_with_result('q', msg_id, read_ct, '7') FROM vtq.read('q')").await;
    s.run(&format!("SET ROLE {}", sender.name())).await;

    assert_eq!(state(&s, 1).await, "done 7");
    assert_eq!((s.count("vtq._readable_result").await, s.count("vtq._writable_result").await), (1, 1));
    for denied in
        ["SELECT vtq.results('other', '{1}')", "SELECT vtq.request_result('other', 1)", "TABLE vtq._result"]
    {
        assert_eq!(s.code(denied).await, "42501", "{denied}");
    }
    assert_eq!(s.code("UPDATE vtq._writable_result SET queue = 'other', msg_id = 2").await, "44000");
    for (table, row, key) in [
        ("result", "'other', 2, '1 day', now()", "queue, msg_id"),
        ("step", "'other', 1, 1, 'a', 'signal', 'open'", "queue, msg_id, run, name"),
    ] {
        assert_eq!(s.code(&format!("INSERT INTO vtq._insertable_{table} VALUES ({row})")).await, "44000");
        for view in ["writable", "insertable"] {
            let upsert = format!(
                "INSERT INTO vtq._{view}_{table} VALUES ({row}) ON CONFLICT ({key}) DO UPDATE SET queue = 'q'"
            );
            assert_eq!(s.code(&upsert).await, "42501", "{upsert}");
        }
    }
    s.run("RESET ROLE").await;
    let reader = Role::create(&s, "reader").await;
    request(&s, "").await;
    s.run(&format!("SELECT vtq.grant('q', '{0}', 'read'); SET ROLE {0}", reader.name())).await;
    assert!(!s.value::<bool>("SELECT will_notify FROM vtq.watch_results('q', '{2}', '1 s')").await);
    s.run("RESET ROLE").await;
    reader.drop(&s).await;
    sender.drop(&s).await;
    worker.drop(&s).await;
}

#[tokio::test]
async fn invalid_arguments_change_nothing() {
    let s = Session::with_queue("{}").await;
    let id = request(&s, "").await;
    s.read(1).await;

    for (call, refusal) in [
        ("request_result('none', 1)", "VT001"),
        ("request_result('q', NULL)", "22023 msg_id is null"),
        ("request_result('q', 1, '0')", "22023 keep 00:00:00 is not allowed"),
        ("results('none', '{1}')", "VT001"),
        ("results('q', NULL)", "22023 msg_ids is null"),
        ("watch_results('q', '{1}', NULL)", "22023 timeout is null"),
        ("watch_results('q', '{1}', '2 h')", "22023 timeout 02:00:00 is not allowed"),
        (
            "ack_with_result('q', 1, 1, to_jsonb(repeat('x', 1048575)))",
            "22023 the result is 1048577 bytes long",
        ),
        ("report_progress('q', 1, 1)", "22023 percent and note are both null"),
        ("report_progress('q', 1, 1, 101)", "22023 percent 101 is not allowed"),
        ("report_progress('q', 1, 1, 'NaN')", "22023 percent NaN is not allowed"),
        ("report_progress('q', 1, 1, note => repeat('x', 1001))", "22023 note has 1001 characters"),
    ] {
        let got = s.refusal(&format!("SELECT vtq.{call}")).await;
        assert!(got.starts_with(refusal), "{call}: {got}");
    }
    assert_eq!(state(&s, id).await, "pending");
    assert!(s.value::<bool>("SELECT vtq.ack_with_result('q', 1, 1, to_jsonb(repeat('x', 1048574)))").await);
}

#[tokio::test]
async fn progress_belongs_to_the_delivery_that_reported_it() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    s.read(1).await;
    let progress = "vtq.progress('q', '{1}')";

    assert!(s.value::<bool>("SELECT vtq.report_progress('q', 1, 1, 40, 'resizing')").await);
    let explained = "SELECT (vtq.explain('q', 1) -> 'progress') - 'reported_at' AS progress";
    assert_eq!(s.row(explained).await, json!({"progress": {"percent": 40, "note": "resizing"}}));

    s.run("SELECT vtq.fail('q', 1, 1, 'error', '0')").await;
    assert_eq!(s.count(progress).await, 0);
    assert_eq!(s.read(1).await, [1]);
    assert!(!s.value::<bool>("SELECT vtq.report_progress('q', 1, 1, 50)").await);
    assert_eq!(s.count(progress).await, 0);
}

#[tokio::test]
async fn next_queue_of_a_name_does_not_reuse_the_ids_of_awaited_messages() {
    let s = Session::with_queue("{}").await;
    for change in [
        "vtq.drop_queue('q'), vtq.create_queue('q')",
        "vtq.rename_queue('q', 'a'), vtq.create_queue('q')",
        "vtq.rename_queue('q', 'b'), vtq.drop_queue('b'), vtq.create_queue('q')",
        "vtq.drop_queue('q'), vtq.create_queue('q'), vtq.drop_queue('q'), vtq.create_queue('q')",
        "vtq.create_queue('c'), vtq.rename_queue('q', 'd'), vtq.rename_queue('c', 'q')",
        // A logical cutover copies no sequence.
        "vtq.rename_queue('q', 'f'), vtq.create_queue('q'); ALTER SEQUENCE vtq._q_seq RESTART; SELECT vtq.create_queue('q')",
        // Release 0.1.0 recorded no ID at a rename.
        "vtq.rename_queue('q', 'e'); DELETE FROM vtq._taken; SELECT vtq.create_queue('q')",
    ] {
        let awaited = request(&s, "").await;
        s.run(&format!("SELECT vtq.watch_results('q', '{{{awaited}}}', '1 h')")).await;

        s.run(&format!("SELECT {change}")).await;

        assert_eq!(
            (request(&s, "").await, state(&s, awaited).await.as_str()),
            (awaited + 1, "unknown"),
            "{change}"
        );
    }
}

#[tokio::test]
async fn queue_that_no_session_watches_starts_again_at_one_after_a_drop() {
    let s = Session::with_queue("{}").await;
    request(&s, "").await;
    s.run(
        r#"SELECT vtq.batch_seal(vtq.batch_create(on_end => '{"queue": "q", "message": 1}'));
        INSERT INTO vtq._tick VALUES ('nightly', now(), 'q', 2, clock_timestamp())"#,
    )
    .await;

    s.run("SELECT vtq.drop_queue('q'), vtq.create_queue('q')").await;

    assert_eq!(s.send().await, 1);
}

#[tokio::test]
async fn purge_rename_and_drop_notify_the_waiters() {
    let s = Session::with_queue("{}").await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('p'), vtq.request_result('p', vtq.send('p', '1'))").await;
    let (waiter, mut heard) = s.overheard().await;
    let (first, _) = (request(&s, "").await, request(&s, "").await);
    waiter.run("LISTEN vtq_result; SELECT vtq.watch_results('q', '{1,2}', '1 h'), vtq.watch_results('p', '{1}', '1 h')").await;

    s.run("SELECT pgmq.purge_queue('p')").await;
    assert_eq!(notified(&s, &mut heard).await, ["p/1"]);
    assert_eq!(s.value::<String>("SELECT state FROM vtq.results('p', '{1}')").await, "purged");

    s.run(&format!("SELECT vtq.rename_queue('q', 'r'), vtq.cancel('r', {first})")).await;
    assert_eq!(notified(&s, &mut heard).await, ["r/1", "q/1"]);

    s.run("SELECT vtq.drop_queue('r')").await;
    assert!(notified(&s, &mut heard).await.contains(&"q/2".to_owned()));
}

#[tokio::test]
async fn transaction_that_has_turned_notifications_off_notifies_no_waiter() {
    let s = Session::with_queue("{}").await;
    let (waiter, mut heard) = s.overheard().await;
    let id = request(&s, "").await;
    waiter.run("LISTEN vtq_result; SELECT vtq.watch_results('q', '{1}', '1 h')").await;

    s.run("BEGIN; SET LOCAL vtq.notify = off; SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q'); COMMIT").await;

    assert_eq!((notified(&s, &mut heard).await.len(), state(&s, id).await.as_str()), (0, "done"));
}

#[tokio::test]
async fn lookup_that_waits_for_a_rename_follows_it() {
    let s = Session::with_queue("{}").await;
    request(&s, "").await;
    s.run("BEGIN; SELECT vtq.rename_queue('q', 'r')").await;
    let looked_up = spawn_blocked(&s, "SELECT state FROM vtq.results('q', '{1}')").await;
    let watched = spawn_blocked(&s, "SELECT state FROM vtq.watch_results('q', '{1}', '1 h')").await;

    s.run("COMMIT").await;

    assert_eq!(
        [looked_up.await.unwrap(), watched.await.unwrap()],
        [0, 1].map(|_| json!([{"state": "pending"}]))
    );
}

#[tokio::test]
async fn moved_message_keeps_the_duration_that_its_sender_requested() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.create_queue('other'), vtq.request_result('q', vtq.send('q', '1'), '240 h');
        SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q');
        SELECT vtq.request_result('q', vtq.send('q', '2'), '1 min'), vtq.send('q', '3')",
    )
    .await;

    s.run("SELECT vtq.redrive_to('q', 'other'), vtq.move_all('q', 'other', '{}')").await;

    s.run("SELECT vtq.ack_one('other', msg_id, read_ct) FROM vtq.read('other', qty => 9)").await;
    let kept = "SELECT extract(epoch FROM expires_at - ended_at)::integer FROM vtq._result WHERE queue = 'other' ORDER BY msg_id";
    assert_eq!(s.values::<i32>(kept).await, [864_000, 60]);
}

#[tokio::test]
async fn queue_that_is_renamed_to_a_used_name_shows_no_result_for_its_earlier_ids() {
    let s = Session::with_queue("{}").await;
    let awaited = request(&s, "").await;
    s.run("SELECT vtq.rename_queue('q', 'r'); SELECT vtq.rename_queue('r', 'q')").await;
    assert_eq!(state(&s, awaited).await, "pending", "a queue may take its own name back");
    s.run(
        "SELECT vtq.create_queue('next'), vtq.request_result('next', vtq.send('next', '1'));
        SELECT vtq.ack_with_result('next', msg_id, read_ct, '7') FROM vtq.read('next')",
    )
    .await;

    s.run("SELECT vtq.rename_queue('q', 'old'); SELECT vtq.rename_queue('next', 'q')").await;

    let states =
        "SELECT r.state FROM unnest('{q,old,next}'::text[]) AS q, vtq.watch_results(q, '{1}', '1 s') AS r";
    assert_eq!(s.values::<String>(states).await, ["unknown", "pending", "done"]);
}
