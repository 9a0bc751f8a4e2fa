//! A message keeps its position in its group through row locks, redrives, moves and undo.

use serde_json::json;

use crate::sql::history::{DEAD_LETTER_NEXT, READ, UNDO_LAST, after, drain};

const FOUR: &str = "SELECT vtq.send_batch('q', '{1,2,3,4}', group_keys => '{g,g,g,g}')";
/// Admits the group without using an attempt.
const ADMIT: &str = "SELECT vtq.release('q', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('q')";
const REDRIVE: &str = "SELECT vtq.redrive('q', 1)";
const PAUSE: &str = r#"{"group_on_dead": "pause"}"#;

fn cancel(msg_ids: &str) -> String {
    format!(r#"SELECT vtq.cancel_all('q', '{{"msg_id": {msg_ids}}}')"#)
}

#[tokio::test]
async fn a_locked_message_delays_its_group() {
    for before in [vec![FOUR], vec![FOUR, ADMIT, &cancel("1"), UNDO_LAST]] {
        let s = after("{}", &before).await;
        let locker = s.another().await;
        locker.run("BEGIN; SELECT FROM vtq.q WHERE msg_id = 1 FOR UPDATE").await;

        assert_eq!(drain(&s, "q").await, "");
        locker.run("COMMIT").await;

        assert_eq!(drain(&s, "q").await, "1 2 3 4");
    }
}

#[tokio::test]
async fn a_locked_message_is_not_overtaken_by_a_lower_id_that_joined_later() {
    let delayed = "SELECT vtq.send('q', '1', group_key => 'g', delay => '1 h')";
    let two = "SELECT vtq.send_batch('q', '{2,3}', group_keys => '{g,g}')";
    let s = after("{}", &[delayed, two, "SELECT vtq.run_now('q', 1)"]).await;
    let locker = s.another().await;
    locker.run("BEGIN; SELECT FROM vtq.q WHERE msg_id = 3 FOR UPDATE").await;

    assert_eq!(drain(&s, "q").await, "2");
    locker.run("COMMIT").await;

    assert_eq!(drain(&s, "q").await, "3 1");
}

#[tokio::test]
async fn a_batch_keeps_its_order_when_one_of_its_keys_is_released_during_the_send() {
    let s = after("{}", &["SELECT vtq.send('q', '0', unique_key => 'k', unique_until => 'started')"]).await;
    s.run(&format!("BEGIN; {READ}")).await;
    let batch = "SELECT count(*) FROM vtq.send_batch('q', '{1,2}', unique_keys => '{k,NULL}',
        on_conflict => 'replace', group_keys => '{g,g}')";

    let sending = super::races::spawn_blocked(&s, batch).await;
    s.run("COMMIT").await;

    assert_eq!(sending.await.unwrap(), json!([{"count": 2}]));
    s.run("SELECT vtq.ack_one('q', 1, 1)").await;
    assert_eq!(drain(&s, "q").await, "1 2");
}

#[tokio::test]
async fn undo_returns_messages_to_their_positions() {
    for msg_ids in ["1", "2", "[1, 3]", "4"] {
        let cancel = cancel(msg_ids);
        for steps in [[FOUR, ADMIT, &cancel, UNDO_LAST], [FOUR, &cancel, ADMIT, UNDO_LAST]] {
            assert_eq!(drain(&after("{}", &steps).await, "q").await, "1 2 3 4", "{steps:?}");
        }
    }
}

#[tokio::test]
async fn a_restored_message_is_next_when_the_running_one_ends() {
    let s = after("{}", &[FOUR, &cancel("1"), READ, UNDO_LAST, "SELECT vtq.ack_one('q', 2, 1)"]).await;

    assert_eq!(drain(&s, "q").await, "1 3 4");
}

#[tokio::test]
async fn a_restored_head_keeps_its_delay_and_its_group_waits() {
    let defer = "SELECT vtq.defer('q', msg_id, read_ct, '1 h') FROM vtq.read('q')";
    let s = after("{}", &[FOUR, defer, &cancel("1"), UNDO_LAST]).await;

    assert_eq!(drain(&s, "q").await, "");
    assert!(s.value::<bool>("SELECT vtq.run_now('q', 1)").await);

    assert_eq!(drain(&s, "q").await, "1 2 3 4");
}

#[tokio::test]
async fn undo_in_small_batches_starts_with_the_front_of_the_group() {
    let s = after("{}", &[FOUR, DEAD_LETTER_NEXT, REDRIVE, &cancel("[1, 2, 3, 4]")]).await;
    let mut order = Vec::new();

    for _ in 0..4 {
        s.run("SELECT vtq.undo('q', act, 1) FROM vtq.acts('q')").await;
        order.push(drain(&s, "q").await);
    }

    assert_eq!(order, ["2", "3", "4", "1"]);
}

#[tokio::test]
async fn a_move_keeps_the_order_in_batches_of_any_size() {
    for qty in 1..=4 {
        for admit in ["SELECT", ADMIT] {
            let s = after("{}", &[FOUR, DEAD_LETTER_NEXT, REDRIVE, admit]).await;
            let mut cursor = json!(null);
            loop {
                let batch = s
                    .row(&format!("SELECT * FROM vtq.move_all('q', 'other', '{{}}', {qty}, {cursor})"))
                    .await;
                assert!(batch["moved"].as_i64().unwrap() <= qty && batch["taken"] == 0, "{batch}");
                cursor = batch["last_msg_id"].clone();
                if cursor.is_null() {
                    break;
                }
            }

            assert_eq!(drain(&s, "other").await, "2 3 4 1", "{qty}, {admit}");
        }
    }
}

#[tokio::test]
async fn removing_a_retried_dead_letter_resumes_its_paused_group() {
    for remove in ["SELECT vtq.cancel('q', 1)", r#"SELECT vtq.move_all('q', 'other', '{"msg_id": 1}')"#] {
        let s = after(PAUSE, &[FOUR, DEAD_LETTER_NEXT, REDRIVE, remove]).await;

        // A read would repair a stalled group, so look before it.
        assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.peek('q', 9)").await, [2], "{remove}");
        assert_eq!(drain(&s, "q").await, "2 3 4");
    }
}

#[tokio::test]
async fn a_restored_dead_letter_pauses_its_group_once_the_running_message_ends() {
    let purge = "SELECT vtq.dlq_purge_all('q', '{}')";
    let s = after(PAUSE, &[FOUR, DEAD_LETTER_NEXT, purge, READ, UNDO_LAST, "SELECT vtq.ack_one('q', 2, 1)"])
        .await;

    assert_eq!(drain(&s, "q").await, "");
    s.run(REDRIVE).await;

    assert_eq!(drain(&s, "q").await, "1 3 4");
}

#[tokio::test]
async fn a_send_does_not_overtake_earlier_ones_after_the_clock_was_set_back() {
    let earlier = "UPDATE vtq.q SET enqueued_at = enqueued_at - interval '1 h', arrives_at = arrives_at - interval '1 h' WHERE msg_id = 5";
    for admit in ["SELECT", ADMIT] {
        let s = after("{}", &[FOUR, admit, "SELECT vtq.send('q', '5', group_key => 'g')", earlier]).await;

        assert_eq!(drain(&s, "q").await, "1 2 3 4 5", "{admit}");
    }
}

#[tokio::test]
async fn inspection_agrees_with_the_first_read_of_keyed_messages() {
    let exclusive = "SELECT vtq.send_batch('q', '{5,6,7}', exclusive_keys => '{x,x,x}')";
    let s = after(r#"{"exclusive_limit": 2}"#, &[FOUR, exclusive, "SELECT vtq.send('q', '8')"]).await;

    let reported = s
        .row(
            r#"SELECT m.ready, m.waiting, vtq.count('q', '{"state": "ready"}'), vtq.explain('q', 1) ->> 'state' AS state,
                ARRAY(SELECT msg_id FROM vtq.peek('q', 9)) AS peeked,
                ARRAY(SELECT msg_id FROM vtq.find('q') WHERE state = 'ready') AS found
            FROM vtq.metrics('q') AS m"#,
        )
        .await;

    assert_eq!(
        reported,
        json!({"ready": 4, "waiting": 4, "count": 4, "state": "ready", "peeked": [8, 1, 5, 6], "found": [8, 6, 5, 1]})
    );
    assert_eq!(s.read(9).await, [8, 1, 5, 6]);
}

#[tokio::test]
async fn a_batch_keeps_its_order_when_it_debounces_a_message() {
    let queued = "SELECT vtq.send('q', '1', unique_key => 'k', group_key => 'g', delay => '1 h');";
    for (before, messages, keys, groups) in
        [("", "1,2,3", "k,k,NULL", "g,g,g"), (queued, "2,3", "k,NULL", "g,g")]
    {
        let batch = format!(
            "{before} SELECT vtq.send_batch('q', '{{{messages}}}', unique_keys => '{{{keys}}}',
                group_keys => '{{{groups}}}', delay => '1 ms', on_conflict => 'replace')"
        );
        let s = after("{}", &[&batch, "SELECT pg_sleep(0.01)"]).await;

        assert_eq!(drain(&s, "q").await, "2 3", "{batch}");
    }
}
