//! A group stays in the order of its sends when the clock is set back.

use crate::sql::history::{after, drain};
use crate::sql::session::Session;

/// Admits the group without using an attempt.
const ADMIT: &str = "SELECT vtq.release('q', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('q')";

/// Sends the payloads `first` to `last` to one group, one millisecond apart, while the clock is off by this much.
fn send(first: i32, last: i32, offset: &str) -> String {
    format!(
        "SELECT vtq.send('q', to_jsonb(n), group_key => 'g') FROM generate_series({first}, {last}) AS n;
        UPDATE vtq.q SET (enqueued_at, arrives_at) = (SELECT t, t FROM (
            SELECT now() + '{offset}' + (message::int - {last}) * interval '1 ms'
        ) AS sent (t))
        WHERE message::int BETWEEN {first} AND {last}"
    )
}

async fn assert_in_order(s: &Session, last: i32, case: &str) {
    let expected: Vec<String> = (1..=last).map(|n| n.to_string()).collect();
    assert_eq!(drain(s, "q").await, expected.join(" "), "{case}");
}

#[tokio::test]
async fn later_sends_do_not_overtake_pending_ones() {
    // The earlier sends are not due yet, or the clock has caught up with some or all of them.
    let cases =
        [(1, 2, "1 h", "0"), (1, 350, "1 h", "0"), (1, 350, "0", "-1 h"), (250, 500, "-1 s", "-1.1 s")];
    for (earlier_ct, last, earlier, later) in cases {
        let s = after("{}", &[&send(1, earlier_ct, earlier), &send(earlier_ct + 1, last, later)]).await;

        assert_in_order(&s, last, &format!("{earlier_ct} at {earlier}, then {later}")).await;
    }
}

#[tokio::test]
async fn delayed_messages_do_not_hide_a_pending_send() {
    let delayed =
        "SELECT vtq.send('q', '0', group_key => 'g', delay => '30 min') FROM generate_series(1, 50)";
    let s = after("{}", &[&send(1, 1, "0"), ADMIT, delayed, &send(2, 2, "1 h"), &send(3, 3, "0")]).await;

    assert_in_order(&s, 3, "").await;
}

#[tokio::test]
async fn a_locked_pending_send_delays_its_group() {
    let s = after("{}", &[&send(1, 1, "1 h"), &send(2, 2, "0")]).await;
    let locker = s.another().await;
    locker.run("BEGIN; SELECT FROM vtq.q WHERE msg_id = 1 FOR UPDATE").await;

    assert_eq!(drain(&s, "q").await, "");
    locker.run("COMMIT").await;

    assert_in_order(&s, 2, "").await;
}

#[tokio::test]
async fn a_send_that_commits_late_does_not_overtake_an_earlier_one() {
    let s = after("{}", &[&send(1, 2, "-1 s"), ADMIT]).await;
    let sender = s.another().await;
    sender.run(&format!("BEGIN; {}", send(3, 3, "-1 h"))).await;
    s.run(&send(4, 4, "0")).await;
    s.run(ADMIT).await;

    sender.run("COMMIT").await;

    assert_in_order(&s, 4, "").await;
}

#[tokio::test]
async fn a_send_that_commits_late_stays_before_a_delayed_message_that_joined_later() {
    let delayed = "SELECT vtq.send('q', '4', group_key => 'g', delay => '1 h')";
    let s = after("{}", &[delayed, &send(1, 1, "0"), ADMIT]).await;
    let sender = s.another().await;
    sender.run(&format!("BEGIN; {}", send(2, 2, "0"))).await;
    for step in [&send(3, 3, "0"), "SELECT vtq.run_now('q', 1)", ADMIT, &send(5, 5, "0"), ADMIT] {
        s.run(step).await;
    }

    sender.run("COMMIT").await;

    assert_in_order(&s, 5, "").await;
}

#[cfg(feature = "all-tests")]
#[tokio::test]
async fn the_order_survives_two_steps() {
    let s =
        after("{}", &[&send(1, 250, "1 min"), &send(251, 300, "-1 min"), &send(301, 700, "-2 min")]).await;

    assert_in_order(&s, 700, "").await;
}
