//! How many run at once, and how many in a length of time.

use std::time::Duration;

use serde_json::json;
use vtq_tests::wait_until;

use crate::sql::role::Role;
use crate::sql::session::Session;

async fn with_limits(options: &str, count: i32) -> Session {
    let s = Session::with_queue(options).await;
    s.run(&format!(
        "SELECT vtq.send_batch('q', array_agg(to_jsonb(n))) FROM generate_series(1, {count}) AS n"
    ))
    .await;
    s
}

#[tokio::test]
async fn max_in_flight_bounds_the_number_of_leases() {
    let s = with_limits(r#"{"max_in_flight": 3}"#, 5).await;

    assert_eq!(s.read(2).await, [1, 2]);
    assert_eq!(s.read(10).await, [3]);
    assert_eq!(s.read(10).await, Vec::<i64>::new());
    s.run("SELECT vtq.ack('q', '{2}', '{1}')").await;
    assert_eq!(s.read(10).await, [4]);
}

#[tokio::test]
async fn expired_lease_frees_its_slot() {
    let s = with_limits(r#"{"max_in_flight": 1}"#, 2).await;
    s.run("SELECT vtq.read('q', '1 ms')").await;
    s.run("SELECT pg_sleep(0.01)").await;

    assert_eq!(s.read(10).await, [1]);
}

/// What the other hands out is not there to be counted before it commits.
#[tokio::test]
async fn read_during_an_uncommitted_read_returns_nothing_and_uses_no_token() {
    let s = with_limits(r#"{"max_in_flight": 2}"#, 3).await;
    let other = s.another().await;
    other.run("BEGIN; SELECT vtq.read('q')").await;

    assert_eq!(s.read(10).await, Vec::<i64>::new());
    other.run("COMMIT").await;

    assert_eq!(s.read(10).await, [2]);
    assert_eq!(s.value::<i32>("SELECT max(read_ct) FROM vtq.q").await, 1);
}

#[tokio::test]
async fn rate_limit_delivers_its_burst_and_then_waits_for_tokens() {
    let s = with_limits(r#"{"rate": {"limit": 3, "interval": "1 h"}}"#, 5).await;

    assert_eq!(s.read(2).await, [1, 2]);
    assert_eq!(s.read(10).await, [3]);
    assert_eq!(s.read(10).await, Vec::<i64>::new());
    // A third of the interval later there is one token.
    s.run("UPDATE vtq._rate SET used_until = used_until - interval '20 min'").await;
    assert_eq!(s.read(10).await, [4]);
    assert_eq!(s.read(10).await, Vec::<i64>::new());
}

#[tokio::test]
async fn explain_names_the_limit_that_delays_a_message() {
    let s = with_limits(r#"{"max_in_flight": 1}"#, 2).await;
    let why = async || s.value::<String>("SELECT vtq.explain('q', 2) ->> 'why'").await;
    assert_eq!(why().await, "ready; the next read that reaches it will deliver it");

    s.read(1).await;
    assert_eq!(why().await, "ready, but its queue has reached its limit of 1 in flight (max_in_flight)");

    let rate = r#"{"max_in_flight": null, "rate": {"limit": 1, "interval": "1 h"}}"#;
    s.run(&format!("SELECT vtq.set_queue('q', '{rate}'); SELECT vtq.ack('q', '{{1}}', '{{1}}')")).await;
    s.run("SELECT vtq.send('q', '3'); SELECT vtq.read('q')").await;
    let third = s
        .row("SELECT e ->> 'why' AS why, (e ->> 'next_at')::timestamptz > now() AS is_known FROM vtq.explain('q', 3) AS e")
        .await;
    let said = third["why"].as_str().unwrap();
    assert!(
        said.starts_with(
            "ready, but its queue is limited to 1 per 1 h (rate); the next delivery is allowed at "
        ),
        "{said}"
    );
    assert_eq!(third["is_known"], json!(true));
}

#[tokio::test]
async fn key_rate_delays_only_messages_of_the_same_key() {
    let options = r#"{"key_rate": {"limit": 2, "interval": "1 h"}, "exclusive_limit": 10}"#;
    let s = Session::with_queue(options).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3,4,5}', exclusive_keys => '{a,a,a,b,NULL}')").await;

    let mut now = s.read(10).await;
    now.sort_unstable();

    assert_eq!(now, [1, 2, 4, 5]);
    let third = s.row("SELECT e ->> 'state' AS state FROM vtq.explain('q', 3) AS e").await;
    assert_eq!(third, json!({"state": "delayed"}));
    let due = "SELECT ready_at - clock_timestamp() BETWEEN '29 min' AND '30 min' FROM vtq.q WHERE msg_id = 3";
    assert!(s.value::<bool>(due).await);
}

#[tokio::test]
async fn invalid_limits_are_rejected_with_an_explanation() {
    let s = Session::new().await;

    for (option, rule) in [
        (
            r#"{"max_in_flight": 0}"#,
            "max_in_flight is 0, but must be null or a whole number from 1 to 1000000",
        ),
        (
            r#"{"rate": {"limit": 3}}"#,
            "rate is {\"limit\": 3}, but must be null or {\"limit\": from 1 to 1000000",
        ),
        (r#"{"exclusive_limit": 1.5}"#, "exclusive_limit is 1.5, but must be a whole number from 1 to 10000"),
        (r#"{"group_on_dead": "stop"}"#, "group_on_dead is \"stop\", but must be \"continue\" or \"pause\""),
    ] {
        let said = s.refusal(&format!("SELECT vtq.create_queue('q', '{option}')")).await;
        assert!(said.starts_with(&format!("22023 option {rule}")), "{said}");
    }
}

/// The bucket was emptied for days to come.
#[tokio::test]
async fn raised_rate_applies_immediately() {
    let s = with_limits(r#"{"rate": {"limit": 1, "interval": "10 days"}}"#, 2).await;
    assert_eq!(s.read(10).await, [1]);
    assert_eq!(s.read(10).await, Vec::<i64>::new());

    s.run(r#"SELECT vtq.set_queue('q', '{"rate": {"limit": 100, "interval": "1 s"}}')"#).await;

    wait_until(Duration::from_secs(10), "a token", async || s.read(10).await == [2]).await;
}

#[tokio::test]
async fn changed_key_rate_applies_to_waiting_and_future_messages() {
    for (changed, longest) in [(r#"{"limit": 100, "interval": "1 min"}"#, "1 min"), ("null", "0")] {
        for argument in ["group_keys", "exclusive_keys"] {
            let s = Session::with_queue(r#"{"key_rate": {"limit": 1, "interval": "10 days"}}"#).await;
            s.run(&format!("SELECT vtq.send_batch('q', '{{1,2,3}}', {argument} => '{{a,a,a}}')")).await;
            assert_eq!(s.read(10).await, [1]);
            s.run("SELECT vtq.ack('q', '{1}', '{1}'); SELECT vtq.send('q', '4', delay => '5 days')").await;
            let is_soon = async |id: i64| {
                s.value::<bool>(&format!(
                    "SELECT ready_at <= clock_timestamp() + interval '{longest}' + interval '10 s' FROM vtq.q WHERE msg_id = {id}"
                ))
                .await
            };
            assert!(!is_soon(2).await, "{argument}: it waits for a token");

            s.run(&format!(r#"SELECT vtq.set_queue('q', '{{"key_rate": {changed}}}')"#)).await;

            assert!(is_soon(2).await, "{argument}, {changed}");
            assert!(!is_soon(4).await, "its own delay stays");
            s.run("SELECT vtq.cancel('q', 2)").await;
            assert!(is_soon(3).await, "{argument}, {changed}: the next one");
        }
    }
}

/// Such a reader does not see what others were sent and given since its transaction began.
#[tokio::test]
async fn stale_reader_does_not_exceed_a_limit() {
    for (limit, level) in [
        (r#""max_in_flight": 1"#, "REPEATABLE READ"),
        (r#""rate": {"limit": 1, "interval": "1 h"}"#, "SERIALIZABLE"),
    ] {
        let s = with_limits(&format!(r#"{{"priorities": [1, 0], {limit}}}"#), 1).await;
        let stale = s.another().await;
        stale.run(&format!("BEGIN ISOLATION LEVEL {level}; SELECT 1")).await;
        s.run("SELECT vtq.send('q', '2', priority => 1)").await;
        assert_eq!(s.read(1).await, [2]);

        assert_eq!(stale.code("SELECT * FROM vtq.read('q')").await, "40001", "{limit}");
        stale.run("ROLLBACK").await;

        assert_eq!(stale.read(2).await, Vec::<i64>::new(), "{limit}");
    }
}

#[tokio::test]
async fn max_in_flight_counts_leases_behind_any_number_of_ready_messages() {
    let s = with_limits(r#"{"max_in_flight": 2}"#, 1).await;
    assert_eq!(s.read(1).await, [1]);
    s.run(
        "INSERT INTO vtq.q (message, ready_at, vt)
        SELECT '1', '2001-01-01', '2001-01-01' FROM generate_series(1, 10001)",
    )
    .await;

    assert_eq!(s.read(10).await, [2]);
}

#[tokio::test]
async fn extended_lease_counts_again_after_it_has_expired() {
    let s = with_limits(r#"{"max_in_flight": 2, "priorities": [1, 0]}"#, 2).await;
    s.run("SELECT vtq.read('q', '1 ms'); SELECT pg_sleep(0.01); SELECT vtq.send('q', '3', priority => 1)")
        .await;
    assert_eq!(s.read(1).await, [3]);

    s.run("SELECT vtq.extend('q', '{1}', '{1}', '1 h')").await;

    assert_eq!(s.read(10).await, Vec::<i64>::new());
}

#[tokio::test]
async fn max_in_flight_counts_leases_taken_while_it_was_off() {
    let s = with_limits(r#"{"max_in_flight": 3}"#, 5).await;
    s.read(1).await;

    s.run(
        r#"SELECT vtq.set_queue('q', '{"max_in_flight": null}'); SELECT vtq.read('q');
        SELECT vtq.set_queue('q', '{"max_in_flight": 3}')"#,
    )
    .await;

    assert_eq!(s.read(10).await, [3]);
}

#[tokio::test]
async fn max_in_flight_counts_the_leases_of_a_role_that_cannot_record_them() {
    let s = with_limits(r#"{"max_in_flight": 3}"#, 5).await;
    let role = Role::create(&s, "reader").await;
    let name = role.name();
    s.run(&format!("SELECT vtq.grant('q', '{name}', 'work'); REVOKE ALL ON vtq._rate FROM {name}")).await;
    s.read(1).await;

    s.run(&format!("SET ROLE {name}; SELECT vtq.read('q'); RESET ROLE")).await;

    assert_eq!(s.read(10).await, [3]);
    role.drop(&s).await;
}

#[tokio::test]
async fn read_under_max_in_flight_does_not_scan_the_backlog() {
    let s = with_limits(r#"{"max_in_flight": 100}"#, 5000).await;
    let count = "SELECT pg_stat_get_xact_tuples_returned('vtq._q_line'::regclass)";
    // A worker's read never sweeps after a full batch.
    let read = "SELECT vtq.read('q', '1 h', 10, holder => 1)";
    s.run(&format!("BEGIN; {read}")).await;
    // Keeps the next search, which is due once per second, out of the count.
    s.rewrite("_take_quota", "interval '1 s'", "interval '1 h'").await;
    let before: i64 = s.value(count).await;

    s.run(read).await;

    let scanned = s.value::<i64>(count).await - before;
    assert!((10..100).contains(&scanned), "{scanned} index entries");
}

#[tokio::test]
async fn inspection_shows_the_messages_that_key_rate_holds_back() {
    let s =
        Session::with_queue(r#"{"key_rate": {"limit": 2, "interval": "1 h"}, "exclusive_limit": 3}"#).await;
    s.run(
        "SELECT vtq.send_batch('q', '{1,2}', group_keys => '{g,g}');
        SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q');
        SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q');
        SELECT vtq.send('q', '3', group_key => 'g');
        SELECT vtq.send_batch('q', '{4,5,6}', exclusive_keys => '{x,x,x}')",
    )
    .await;
    let held = "SELECT m.msg_id FROM vtq.q AS m, vtq.explain('q', m.msg_id) AS e
        WHERE e ->> 'why' LIKE '% is limited to 2 per 1 h (key_rate); %' AND e ->> 'state' <> 'ready'
            AND (e ->> 'next_at')::timestamptz - now() BETWEEN '25 min' AND '31 min'
        ORDER BY 1";

    assert_eq!(s.values::<i64>(held).await, [3, 6]);
    for ready in ["vtq.peek('q', 9)", r#"vtq.find('q', '{"state": "ready"}')"#] {
        assert_eq!(
            s.values::<i64>(&format!("SELECT msg_id FROM {ready} ORDER BY 1")).await,
            [4, 5],
            "{ready}"
        );
    }
    assert_eq!(s.value::<i64>("SELECT ready FROM vtq.metrics('q')").await, 2);

    assert_eq!(s.read(9).await, [4, 5]);
    assert_eq!(s.values::<i64>(held).await, [3, 6], "the read has admitted them");
}

/// A crash, a failover and the suspension of a serverless database all empty unlogged tables.
#[tokio::test]
async fn rate_with_a_long_interval_survives_the_loss_of_unlogged_tables() {
    for option in ["rate", "key_rate"] {
        let s = Session::with_queue(&format!(r#"{{"{option}": {{"limit": 3, "interval": "24 h"}}}}"#)).await;
        s.run("SELECT vtq.send('q', '1', group_key => 'a') FROM generate_series(1, 6)").await;

        for _ in 0..6 {
            s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;
            s.run("TRUNCATE vtq._rate; SELECT vtq.maintain('q')").await;
        }

        assert_eq!(s.count("vtq.q_archive").await, 3, "{option}");
    }
}
