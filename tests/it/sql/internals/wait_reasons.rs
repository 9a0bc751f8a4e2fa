//! `explain`, the lists, the filters and the counts give a message the same reason for not running.

use crate::sql::session::Session;

/// Returns each message's reason, after checking that every function agrees on it.
async fn reasons(s: &Session) -> Vec<String> {
    let disagreements: Vec<String> = s
        .values(
            "WITH listed AS (SELECT * FROM vtq.wait_reasons('q', ARRAY(SELECT msg_id FROM vtq.q)))
            SELECT 'explain ' || msg_id FROM listed
            WHERE wait_reason IS DISTINCT FROM vtq.explain('q', msg_id) ->> 'wait_reason'
                OR step IS DISTINCT FROM vtq.explain('q', msg_id) #>> '{waits_for,name}'
            UNION ALL
            SELECT r FROM unnest(vtq._wait_reason_names()) AS r, jsonb_build_object('wait_reason', r) AS f,
                LATERAL (SELECT ARRAY(SELECT msg_id FROM listed WHERE wait_reason = r ORDER BY 1)) AS l (ids)
            WHERE ids <> ARRAY(SELECT msg_id FROM vtq.find('q', f) ORDER BY 1)
                OR cardinality(ids) <> vtq.count('q', f)
                OR cardinality(ids) <> (SELECT coalesce(sum(message_ct), 0) FROM vtq.wait_counts('q') WHERE wait_reason = r)",
        )
        .await;
    assert_eq!(disagreements, [""; 0]);
    s.values("SELECT concat_ws(' ', wait_reason, step) FROM vtq.wait_reasons('q', ARRAY(SELECT msg_id FROM vtq.q))").await
}

#[tokio::test]
async fn each_reason_of_a_message_is_the_same_everywhere() {
    let s = Session::with_queue(r#"{"key_rate": {"limit": 1, "interval": "1 h"}}"#).await;
    s.run(
        "SELECT vtq.send('q', '1'), vtq.send('q', '2'), vtq.send('q', '3'), vtq.send('q', '4', group_key => 'g');
        SELECT vtq.send('q', '5', exclusive_key => 'x'), vtq.send('q', '6', exclusive_key => 'y');
        SELECT vtq.read('q', '1 h', 10);
        SELECT vtq.suspend('q', 1, 1, 'either', 'any', among => '{a,b}'), vtq.fail('q', 2, 1, '\"no\"', '1 h');
        SELECT vtq.suspend('q', 4, 1, 'nap', 'sleep', '1 min'), vtq.ack('q', '{5,6}', '{1,1}');
        SELECT vtq.send('q', '7', group_key => 'g'), vtq.send('q', '8', exclusive_key => 'x'), vtq.read('q');
        SELECT vtq.send('q', '9', exclusive_key => 'y'), vtq.send('q', '10', delay => '1 h');
        SELECT vtq.send('q', '11', group_key => 'g', delay => '1 h'), vtq.send('q', '12', group_key => 'free');
        SELECT vtq.send('q', '13'); UPDATE vtq.q SET expires_at = now() WHERE message = '13'",
    )
    .await;

    let expected = [
        "suspended either",
        "retrying",
        "",
        "suspended nap",
        "key",
        "key_rate",
        "key_rate",
        "delayed",
        "delayed",
        "worker",
        "sweep",
    ];
    assert_eq!(reasons(&s).await, expected);
    assert_eq!(s.value::<Vec<String>>("SELECT vtq._wait_reason_names()").await, vtq::admin::WAIT_REASONS);
}

#[tokio::test]
async fn what_holds_back_a_queue_is_the_reason_of_its_ready_messages() {
    for (options, change, reason) in [
        ("{}", "SELECT vtq.pause('q')", "paused"),
        (r#"{"max_in_flight": 1}"#, "", "max_in_flight"),
        (r#"{"rate": {"limit": 1, "interval": "1 h"}}"#, "", "rate"),
        (
            "{}",
            "SELECT vtq._worker_heartbeat('w', 'host', 1, '0.1.0', '{q}', '0', 0);
            UPDATE vtq._worker SET open_breakers = jsonb_build_object('q', now())",
            "breaker_open",
        ),
    ] {
        let s = Session::with_queue(options).await;
        s.run(&format!("SELECT vtq.send_batch('q', '{{1,2}}'); SELECT vtq.read('q', '1 h'); {change}")).await;

        assert_eq!(reasons(&s).await, ["", reason]);
    }
}

#[tokio::test]
async fn few_suspended_jobs_in_a_large_queue_are_counted_exactly_and_cancelled_by_step() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send('q', '1', jsonb_build_object('vtq_kind', k)) FROM unnest('{order,order,order,refund}'::text[]) AS k;
        SELECT vtq.suspend('q', msg_id, read_ct, CASE msg_id WHEN 3 THEN 'paid' ELSE 'ok' END) FROM vtq.read('q', qty => 4);
        SELECT vtq.send_batch('q', array_fill(to_jsonb(repeat('x', 1000)), '{6000}'), delay => '1 h')",
    )
    .await;

    let counts: Vec<String> = s
        .values(
            "SELECT concat_ws(' ', wait_reason, kind, step, CASE WHEN NOT is_estimated THEN message_ct END) FROM vtq.wait_counts('q')",
        )
        .await;

    assert_eq!(
        counts,
        ["delayed", "suspended order ok 2", "suspended order paid 1", "suspended refund ok 1"]
    );
    assert_eq!(s.value::<i64>(r#"SELECT cancelled FROM vtq.cancel_all('q', '{"step": "ok"}')"#).await, 3);
    assert_eq!(s.count("vtq.q").await, 6001);
}

#[tokio::test]
async fn unknown_reason_is_rejected() {
    let s = Session::with_queue("{}").await;

    for value in [r#""asleep""#, "null", r#"["key"]"#] {
        let refusal = s.refusal(&format!(r#"SELECT vtq.count('q', '{{"wait_reason": {value}}}')"#)).await;
        assert!(refusal.starts_with("22023") && refusal.contains("one of suspended, delayed"), "{refusal}");
    }
}

#[tokio::test]
async fn more_suspended_jobs_than_a_list_of_candidates_holds_are_paged() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', array_fill('1'::jsonb, '{6000}'))").await;
    for _ in 0..6 {
        s.run("SELECT vtq.suspend('q', msg_id, read_ct, 'approved') FROM vtq.read('q', '1 h', 850)").await;
    }

    for (before, page) in [("NULL", [5100, 5099]), ("5099", [5098, 5097])] {
        let find = format!(r#"SELECT msg_id FROM vtq.find('q', '{{"step": "approved"}}', 2, {before})"#);
        assert_eq!(s.values::<i64>(&find).await, page);
    }
}
