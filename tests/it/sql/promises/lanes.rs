//! Groups and exclusive keys: what waits its turn, and who ends the wait.

use serde_json::json;

use crate::sql::session::Session;

/// Queue `q` with `options`, and messages of the groups or keys named.
async fn with_lanes(options: &str, argument: &str, keys: &str) -> Session {
    let s = Session::with_queue(options).await;
    s.run(&format!(
        "SELECT vtq.send_batch('q', array_agg(to_jsonb(n)), {argument} => '{keys}')
        FROM generate_series(1, cardinality('{keys}'::text[])) AS n"
    ))
    .await;
    s
}

async fn with_groups(keys: &str) -> Session {
    with_lanes("{}", "group_keys", keys).await
}

#[tokio::test]
async fn only_the_first_message_of_each_group_is_delivered() {
    let s = with_groups("{a,a,b,NULL,b,a}").await;

    assert_eq!(s.read(10).await, [4, 1, 3]);
    assert_eq!(s.read(10).await, Vec::<i64>::new());

    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1,3}', '{1,1}')").await, [1, 3]);
    assert_eq!(s.read(10).await, [2, 5]);
}

/// Elsewhere a freed lock lets a newer job run while the older one waits for its retry.
#[tokio::test]
async fn message_in_backoff_blocks_only_its_group() {
    let s = with_groups("{a,a,b,b}").await;
    s.read(10).await;

    s.run("SELECT vtq.fail('q', 1, 1, '\"x\"', '1 h'); SELECT vtq.ack('q', '{3}', '{1}')").await;

    assert_eq!(s.read(10).await, [4]);
    s.run("SELECT vtq.run_now('q', 1)").await;
    assert_eq!(s.read(10).await, [1]);
}

/// In peers each look at a lock that is taken is a try: it counts as an attempt, and the next failure waits as long as if
/// the job had failed before. After enough of them the job dies without having run.
#[tokio::test]
async fn waiting_in_a_group_does_not_advance_the_backoff() {
    let options =
        r#"{"backoff": {"kind": "list", "delays": [60, 86400], "jitter": "none"}, "max_attempts": 3}"#;
    for argument in ["group_keys", "exclusive_keys"] {
        let s = with_lanes(options, argument, "{a,a}").await;
        s.read(1).await;
        for _ in 0..9 {
            assert_eq!(s.read(5).await, Vec::<i64>::new());
        }
        s.run("SELECT vtq.ack('q', '{1}', '{1}')").await;
        assert_eq!(s.read(5).await, [2]);

        let wait = s
            .value::<f64>(
                "SELECT extract(epoch FROM vt - clock_timestamp())::float8 FROM vtq.fail('q', 2, 1)",
            )
            .await;

        assert!((50.0..=60.0).contains(&wait), "{argument}: the wait after a first failure");
    }
}

#[tokio::test]
async fn waiting_in_a_group_uses_no_attempt() {
    let s = with_groups("{a,a}").await;
    s.read(1).await;
    for _ in 0..3 {
        assert_eq!(s.read(5).await, Vec::<i64>::new());
    }

    s.run("SELECT vtq.ack('q', '{1}', '{1}')").await;

    let second = s.row("SELECT msg_id, read_ct, attempt FROM vtq.read('q')").await;
    assert_eq!(second, json!({"msg_id": 2, "read_ct": 1, "attempt": 1}));
}

#[tokio::test]
async fn every_removal_of_the_head_unblocks_the_next_message() {
    let ends = [
        ("an ack", "SELECT vtq.ack('q', '{1}', '{1}')"),
        ("a last failure", "SELECT vtq.fail('q', 1, 1)"),
        ("a permanent failure", "SELECT vtq.dead_letter('q', 1, 1)"),
        ("a cancellation", "SELECT vtq.cancel('q', 1), vtq.release('q', '{1}', '{1}')"),
    ];
    for (end, sql) in ends {
        for (argument, on_ack) in [("group_keys", "archive"), ("exclusive_keys", "delete")] {
            let options = format!(r#"{{"max_attempts": 1, "on_ack": "{on_ack}"}}"#);
            let s = with_lanes(&options, argument, "{a,a}").await;
            assert_eq!(s.read(10).await, [1], "{end}");

            s.run(sql).await;

            assert_eq!(s.read(10).await, [2], "{end}, {argument}");
        }
    }
}

#[tokio::test]
async fn expired_lease_is_redelivered_before_the_next_message_of_its_group() {
    let s = with_groups("{a,a}").await;
    s.run("SELECT vtq.read('q', '1 ms')").await;
    s.run("SELECT pg_sleep(0.01)").await;

    assert_eq!(s.read(10).await, [1]);
}

#[tokio::test]
async fn dead_lettered_head_pauses_its_group_until_it_is_redriven_or_purged() {
    let options = r#"{"max_attempts": 1, "group_on_dead": "pause"}"#;
    for way_out in ["SELECT vtq.redrive('q', 1)", "SELECT vtq.dlq_purge('q', 1)"] {
        let s = with_lanes(options, "group_keys", "{a,a,b}").await;
        assert_eq!(s.read(10).await, [1, 3]);
        s.run("SELECT vtq.fail('q', 1, 1)").await;
        s.run("SELECT vtq.send('q', '4', group_key => 'a')").await;
        assert_eq!(s.read(10).await, Vec::<i64>::new(), "{way_out}");

        s.run(way_out).await;

        if way_out.contains("redrive") {
            assert_eq!(s.read(10).await, [1]);
            s.run("SELECT vtq.ack('q', '{1}', '{2}')").await;
        }
        assert_eq!(s.read(10).await, [2], "{way_out}");
        s.run("SELECT vtq.ack('q', '{2}', '{1}')").await;
        assert_eq!(s.read(10).await, [4], "{way_out}");
    }
}

#[tokio::test]
async fn redriven_message_goes_to_the_end_of_its_group() {
    let s = with_lanes(r#"{"max_attempts": 1}"#, "group_keys", "{a,a,a}").await;
    s.read(1).await;
    s.run("SELECT vtq.fail('q', 1, 1)").await;
    assert_eq!(s.read(10).await, [2]);

    s.run("SELECT vtq.redrive('q', 1); SELECT vtq.read('q'); SELECT vtq.ack('q', '{2}', '{1}')").await;

    assert_eq!(s.read(10).await, [3]);
    s.run("SELECT vtq.ack('q', '{3}', '{1}')").await;
    assert_eq!(s.read(10).await, [1]);
}

/// The message that commits late was sent first, so it runs as soon as the running one has ended.
#[tokio::test]
async fn late_commit_is_neither_lost_nor_run_concurrently_with_its_group() {
    let s = Session::with_queue("{}").await;
    let late = s.another().await;
    late.run("BEGIN; SELECT vtq.send('q', '1', group_key => 'a')").await;
    s.run("SELECT vtq.send('q', '2', group_key => 'a'); SELECT vtq.send('q', '3', group_key => 'a')").await;
    assert_eq!(s.read(10).await, [2]);

    late.run("COMMIT").await;

    assert_eq!(s.read(10).await, Vec::<i64>::new());
    s.run("SELECT vtq.ack('q', '{2}', '{1}')").await;
    assert_eq!(s.read(10).await, [1]);
    s.run("SELECT vtq.ack('q', '{1}', '{1}')").await;
    assert_eq!(s.read(10).await, [3]);
}

/// The ack has looked for a successor before there was one to see; the admission must not take the group for busy.
#[tokio::test]
async fn a_message_that_arrives_while_its_head_is_being_acked_is_not_stranded() {
    for argument in ["group_key", "exclusive_key"] {
        let s = Session::with_queue("{}").await;
        s.run(&format!("SELECT vtq.send('q', '1', {argument} => 'a')")).await;
        assert_eq!(s.read(1).await, [1]);
        let acker = s.another().await;
        acker.run("BEGIN; SELECT vtq.ack('q', '{1}', '{1}')").await;

        s.run(&format!("SELECT vtq.send('q', '2', {argument} => 'a')")).await;
        assert_eq!(s.read(10).await, Vec::<i64>::new(), "{argument}: the ack has not committed");
        acker.run("COMMIT").await;

        assert_eq!(s.read(10).await, [2], "{argument}");
    }
}

#[tokio::test]
async fn an_admission_that_is_rolled_back_leaves_nothing_behind() {
    let s = with_groups("{a,a}").await;
    s.run("BEGIN; SELECT vtq.read('q', qty => 10); ROLLBACK").await;

    assert_eq!(s.read(10).await, [1]);
}

#[tokio::test]
async fn delayed_messages_do_not_block_due_messages_of_their_group() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', delay => '1 h', group_key => 'a'); SELECT vtq.send('q', '2', group_key => 'a')")
        .await;

    assert_eq!(s.read(10).await, [2]);
}

#[tokio::test]
async fn exclusive_limit_bounds_concurrent_messages_per_key() {
    let s = with_lanes(r#"{"exclusive_limit": 2}"#, "exclusive_keys", "{a,a,a,b,a}").await;

    assert_eq!(s.read(10).await, [1, 2, 4]);
    s.run("SELECT vtq.ack('q', '{2}', '{1}')").await;
    assert_eq!(s.read(10).await, [3]);
    assert_eq!(s.read(10).await, Vec::<i64>::new());
}

/// A message in backoff runs nothing, and so holds no slot; when it is due it waits for one like any other.
#[tokio::test]
async fn failed_message_frees_its_slot_and_returns_without_losing_an_attempt() {
    let s = with_lanes("{}", "exclusive_keys", "{a,a}").await;
    assert_eq!(s.read(10).await, [1]);

    s.run("SELECT vtq.fail('q', 1, 1, '\"x\"', '0')").await;

    assert_eq!(s.read(10).await, [2]);
    assert_eq!(s.read(10).await, Vec::<i64>::new());
    s.run("SELECT vtq.ack('q', '{2}', '{1}')").await;
    let again = s.row("SELECT msg_id, attempt FROM vtq.read('q')").await;
    assert_eq!(again, json!({"msg_id": 1, "attempt": 2}));
}

#[tokio::test]
async fn a_waiting_message_is_counted_and_explained() {
    let s = with_groups("{a,a}").await;
    s.read(10).await;

    let metrics = s.row("SELECT ready, in_flight, waiting FROM vtq.metrics('q')").await;
    assert_eq!(metrics, json!({"ready": 0, "in_flight": 1, "waiting": 1}));
    let why = s.row("SELECT e ->> 'state' AS state, e ->> 'why' AS why FROM vtq.explain('q', 2) AS e").await;
    assert_eq!(
        why,
        json!({"state": "waiting", "why": "waiting in group \"a\" behind message 1, which is in flight"})
    );
}

#[tokio::test]
async fn invalid_keys_are_rejected_with_an_explanation() {
    let s = Session::with_queue("{}").await;

    for (args, refusal) in [
        ("group_key => ''", "group_key must not be empty or longer than 1024 bytes"),
        (
            "group_key => 'a', exclusive_key => 'b'",
            "group_key and exclusive_key are mutually exclusive: a group already runs one message at a time",
        ),
        ("max_wait => '1 s'", "unique_until, unique_for, on_conflict and max_wait require a unique_key"),
    ] {
        let said = s.refusal(&format!("SELECT vtq.send('q', '1', {args})")).await;
        assert_eq!(said, format!("22023 {refusal}"));
    }
    let said = s.refusal("SELECT vtq.send_batch('q', '{1,2}', group_keys => '{a}')").await;
    assert_eq!(said, "22023 group_keys has 1 elements, but must have one for each of the 2 messages");
    let said = s.refusal("SELECT vtq.send_batch('q', '{1,2}', unique_keys => '{{a,b}}')").await;
    assert_eq!(said, "22023 unique_keys has 2 dimensions, but must be a one-dimensional array");
}

/// Queue `q` with so many messages of one group, none of which has been admitted.
async fn with_a_hot_group(count: i32) -> Session {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "SELECT vtq.send_batch('q', array_agg(to_jsonb(n)), group_keys => array_agg('hot'::text))
        FROM generate_series(1, {count}) AS n"
    ))
    .await;
    s
}

#[tokio::test]
async fn large_group_does_not_slow_down_other_groups() {
    let s = with_a_hot_group(3000).await;
    s.run("SELECT vtq.send('q', '1', group_key => 'cold')").await;
    for _ in 0..20 {
        s.run("SELECT vtq.read('q', '1 h', 10)").await;
    }

    let heads = s.values::<i64>("SELECT msg_id FROM vtq.q WHERE read_ct > 0 ORDER BY 1").await;

    assert_eq!(heads, [1, 3001]);
    assert_eq!(s.count("vtq.q WHERE arrives_at IS NOT NULL").await, 0);
}

#[tokio::test]
async fn group_sent_after_a_huge_group_is_not_delayed() {
    let s = with_a_hot_group(20000).await;
    s.run("SELECT vtq.read('q', '1 h', 10)").await;
    s.run("SELECT vtq.send('q', '1', group_key => 'after'), vtq.send('q', '1', group_key => 'zero')").await;
    s.run("SELECT vtq.send('q', '1', group_key => 'a')").await;

    let read = s.values::<i64>("SELECT msg_id FROM vtq.read('q', '1 h', 10) ORDER BY 1").await;

    assert_eq!(read, [20001, 20002, 20003]);
    assert!(s.count("vtq.q WHERE arrives_at IS NOT NULL").await > 15_000);
}

#[tokio::test]
async fn a_delayed_message_with_a_key_can_be_made_due_now() {
    for argument in ["group_key", "exclusive_key"] {
        let s = Session::with_queue("{}").await;
        s.run(&format!("SELECT vtq.send('q', '1', delay => '1 h', {argument} => 'a')")).await;
        assert_eq!(s.read(10).await, Vec::<i64>::new());

        assert!(s.value::<bool>("SELECT vtq.run_now('q', 1)").await, "{argument}");

        assert_eq!(s.read(10).await, [1], "{argument}");
        assert!(!s.value::<bool>("SELECT vtq.run_now('q', 1)").await, "{argument}: it is in flight");
    }
}

/// Messages that come late get places past their ids, so the id of a later one may be a place that is taken.
#[tokio::test]
async fn send_order_is_kept_behind_messages_that_arrived_late() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2}', group_keys => '{g,g}', delay => '1 h')").await;
    s.run("SELECT vtq.send('q', '3', group_key => 'g')").await;
    assert_eq!(s.read(1).await, [3]);
    for late in [1, 2] {
        s.run(&format!("SELECT vtq.run_now('q', {late})")).await;
        s.read(1).await;
    }

    s.run("SELECT vtq.send_batch('q', '{4,5}', group_keys => '{g,g}')").await;
    s.read(1).await;

    for (done, next) in [(3, 1), (1, 2), (2, 4), (4, 5)] {
        s.run(&format!("SELECT vtq.ack_one('q', {done}, 1)")).await;
        assert_eq!(s.read(9).await, [next]);
    }
}

#[tokio::test]
async fn purging_a_dead_letter_of_a_running_group_keeps_its_order() {
    let s = with_groups("{g,g,g,g}").await;
    s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')").await;
    s.run(r#"SELECT vtq.set_queue('q', '{"group_on_dead": "pause"}')"#).await;
    assert_eq!(s.read(9).await, [2]);

    s.run("SELECT vtq.dlq_purge('q', 1); SELECT vtq.ack_one('q', 2, 1)").await;

    assert_eq!(s.read(9).await, [3]);
}

#[tokio::test]
async fn purging_a_dead_letter_leaves_a_redriven_one_next_in_its_group() {
    let s = with_groups("{g,g,g,g}").await;
    for _ in 0..2 {
        s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')").await;
    }
    s.run(r#"SELECT vtq.set_queue('q', '{"group_on_dead": "pause"}')"#).await;
    assert_eq!(s.read(9).await, [3]);
    s.run("SELECT vtq.redrive('q', 1)").await;
    s.read(9).await;

    s.run("SELECT vtq.dlq_purge('q', 2); SELECT vtq.ack_one('q', 3, 1)").await;

    assert_eq!(s.read(9).await, [1]);
}
