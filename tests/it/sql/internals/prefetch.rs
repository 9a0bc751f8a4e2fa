//! Where a worker's read ends: see `sql/core/prefetch.sql`.

use crate::sql::session::Session;

const FUNCTIONS: [&str; 2] = ["claim", "claim_quickly"];

/// Sends one message for each of these limits.
async fn send(s: &Session, attempts: &str, arguments: &str) {
    s.run(&format!(
        "SELECT vtq.send('q', '1', max_attempts => attempts{arguments})
        FROM unnest('{{{attempts}}}'::integer[]) WITH ORDINALITY AS u (attempts, n)"
    ))
    .await;
}

/// Reads up to ten messages with `free_slots`, `near_qty` and `max_unstarted`. The one that ends the read has a `!`.
async fn claim(s: &Session, function: &str, terms: &str) -> String {
    s.value(&format!(
        r#"SELECT coalesce(string_agg(msg_id || CASE WHEN ends_claim THEN '!' ELSE '' END, ' '), '')
        FROM vtq."_q.{function}"('1 h', 10, '{{}}', '{{}}', 7, {terms}, '{{}}', false)"#
    ))
    .await
}

#[tokio::test]
async fn read_ends_with_the_first_message_that_must_not_wait() {
    let s = Session::with_queue("{}").await;
    for (attempts, terms, expected) in [
        ("5, 3, 5, 3", "0, 0, 5", "1 2 3 4"),
        ("5, 5, 5, 1, 1", "2, NULL, 5", "1 2 3 4!"),
        ("1, 5, 5, 5", "2, NULL, 5", "1 2 3 4"),
        ("1, 1, 1, 1", "2, NULL, 5", "1 2!"),
        ("1, 1, 1, 1", "0, NULL, 5", "1!"),
        ("1, 1, 1, 1", "NULL, NULL, 5", "1 2 3 4"),
        ("2, 2, 2, 2", "1, NULL, 5", "1 2 3 4"),
        ("2, 2, 2, 2", "1, 3, 5", "1 2 3!"),
        ("2, 1, 2, 2", "1, 3, 5", "1 2!"),
        ("5, 5, 5, 5", "2, NULL, 1", "1 2!"),
        ("5, 5, 5, 5", "1, 1, 2", "1 2 3 4"),
    ] {
        for function in FUNCTIONS {
            s.run("TRUNCATE vtq.q; SELECT setval('vtq._q_seq', 1, false)").await;
            send(&s, attempts, "").await;

            assert_eq!(claim(&s, function, terms).await, expected, "{function}({terms}) of {attempts}");

            let leased: usize = expected.split(' ').count();
            assert_eq!(s.value::<i64>("SELECT sum(read_ct) FROM vtq.q").await, leased as i64);
        }
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn places_count_across_priorities_and_keys() {
    let arguments = [
        ", priority => (n <= 2)::integer",
        ", group_key => n::text",
        ", exclusive_key => n::text",
        ", unique_key => n::text, unique_until => 'started'",
    ];
    for (function, arguments) in FUNCTIONS.into_iter().flat_map(|one| arguments.map(|other| (one, other))) {
        let s = Session::with_queue(r#"{"priorities": [1, 0]}"#).await;
        send(&s, "5, 1, 1, 1, 5", arguments).await;

        assert_eq!(claim(&s, function, "4, NULL, 5").await, "1 2 3 4!", "{function}{arguments}");
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn aged_last_attempt_ends_the_read_before_a_higher_priority() {
    for function in FUNCTIONS {
        let s = Session::with_queue(r#"{"priorities": [1, 0], "aging": "1 min"}"#).await;
        s.lead_with_aged().await;
        send(&s, "1, 1, 5", ", priority => (n = 3)::integer").await;
        s.run("UPDATE vtq.q SET ready_at = ready_at - interval '1 h', vt = vt - interval '1 h' WHERE priority = 0").await;

        assert_eq!(claim(&s, function, "0, NULL, 5").await, "1!", "{function}");
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn last_retries_and_suspects_end_the_read_with_any_number_of_attempts() {
    let retry = "SELECT vtq.fail('q', msg_id, read_ct, 'declined', '0 s') FROM vtq.read('q', qty => 9)";
    let crash = "SELECT vtq.read('q', '1 ms', 9); SELECT pg_sleep(0.002)";
    let released_suspect = format!(
        "{crash}; SELECT vtq.release('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('q', qty => 9)"
    );
    for (attempts, history) in
        [("2, 2, 2, 2", retry), ("9, 9, 9, 9", crash), ("9, 9, 9, 9", &released_suspect)]
    {
        for function in FUNCTIONS {
            let s = Session::with_queue("{}").await;
            send(&s, attempts, "").await;
            s.run(history).await;

            assert_eq!(claim(&s, function, "2, NULL, 5").await, "1 2!", "{function} after {history}");
        }
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn messages_after_the_end_use_no_token_and_get_no_history() {
    let s = Session::with_queue("{}").await;
    send(&s, "5, 5, 5, 5", "").await;
    s.run("SELECT vtq.read('q', '1 ms', 9); SELECT pg_sleep(0.002)").await;
    s.run(r#"SELECT vtq.set_queue('q', '{"rate": {"limit": 3, "interval": "1 day"}}')"#).await;

    assert_eq!(claim(&s, "claim", "1, NULL, 5").await, "1!");

    assert_eq!(s.count("vtq.q_attempts").await, 1);
    assert_eq!(claim(&s, "claim", "NULL, NULL, 5").await, "2 3");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn read_after_an_early_end_leaves_no_gap() {
    let s = Session::with_queue("{}").await;
    send(&s, "5, 5, 1, 1, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5, 5", "").await;
    // This locks ten rows, so a quick claim cannot lease seven of them in its first pass.
    assert_eq!(claim(&s, "claim", "0, NULL, 5").await, "1 2 3!");

    assert_eq!(claim(&s, "claim_quickly", "2, NULL, 5").await, "4 5 6 7 8 9 10 11 12 13");
}
