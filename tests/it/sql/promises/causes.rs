//! What dead letters died of, and filters that find them.

use serde_json::{Value, json};

use crate::sql::session::Session;

/// Makes a dead letter of a message that fails once, with this error.
async fn dead_letter_with(s: &Session, message: &str, error: &str) {
    s.run(&format!(
        "SELECT vtq.send('q', '{message}', headers => '{{\"tenant\": \"acme\"}}');
        SELECT vtq.fail('q', r.msg_id, r.read_ct, $${error}$$::jsonb) FROM vtq.read('q') AS r"
    ))
    .await;
}

/// The cause that a dead letter gets for an error with this message.
async fn cause(s: &Session, message: &str) -> String {
    dead_letter_with(s, "1", &json!({"class": "E", "message": message}).to_string()).await;
    s.value("SELECT headers #>> '{vtq_dead_letter,cause}' FROM vtq.q_dlq ORDER BY msg_id DESC LIMIT 1").await
}

#[tokio::test]
async fn errors_that_differ_in_numbers_ids_and_addresses_have_one_cause() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    let alike = [
        ["no answer in 10 s", "no answer in 7 s"],
        ["order 17 of ann@a.example is gone", "order 4711 of bob.b+x@b.example is gone"],
        ["connect to 10.0.0.1:5432: refused", "connect to 192.168.7.31:6000: refused"],
        [
            "run 7f9c24e8-3b12-4f6a-9b1a-0c5d8e9f1a2b failed",
            "run 00000000-1111-2222-3333-444444444444 failed",
        ],
        ["at 2026-12-21T20:00:01.123Z: late", "at 2027-01-01 00:00:00+01: late"],
        ["no charge ch_1Nabc23", "no charge ch_99zz"],
        ["barcode 4006381333931 is not known", "barcode 77 is not known"],
        ["discount code SAVE10 is over", "discount code WINTER2026 is over"],
        ["the first line\nat file:1", "the first line\nat another:2"],
    ];
    let apart = [
        ["HTTP 503", "HTTP 404"],
        ["HTTP/1.1 404", "HTTP/1.1 503"],
        [r#"{"status": 404}"#, r#"{"status": 503}"#],
        ["status code 500", "status code 429"],
        ["exit status: 1", "exit status: 2"],
        ["card declined", "card expired"],
        ["", "x"],
    ];

    for [one, other] in alike {
        assert_eq!(cause(&s, one).await, cause(&s, other).await, "{one:?} and {other:?}");
    }
    for [one, other] in apart {
        assert_ne!(cause(&s, one).await, cause(&s, other).await, "{one:?} and {other:?}");
    }
}

#[tokio::test]
async fn causes_have_a_count_and_an_example() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    for id in 1..=3 {
        dead_letter_with(&s, "1", &format!(r#"{{"class": "Timeout", "message": "no answer in {id} s"}}"#))
            .await;
    }
    dead_letter_with(&s, "1", r#"{"class": "Declined", "code": "51", "message": "card declined"}"#).await;
    // An older vtq wrote no cause into the block.
    s.run("UPDATE vtq.q_dlq SET headers = headers #- '{vtq_dead_letter,cause}' WHERE msg_id = 2").await;

    let causes = s
        .rows(
            "SELECT c.letter_ct, c.msg_id, c.reason, c.error_class, c.error_code, c.error_message,
                c.first_dead_at < c.last_dead_at AS is_span FROM vtq.dlq_causes('q') AS c",
        )
        .await;

    assert_eq!(
        causes,
        json!([
            {"letter_ct": 3, "msg_id": 3, "reason": "attempts_exhausted", "error_class": "Timeout", "error_code": null,
                "error_message": "no answer in 3 s", "is_span": true},
            {"letter_ct": 1, "msg_id": 4, "reason": "attempts_exhausted", "error_class": "Declined", "error_code": "51",
                "error_message": "card declined", "is_span": false},
        ])
    );
}

#[tokio::test]
async fn worker_crash_is_the_cause_regardless_of_earlier_errors() {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run("SELECT vtq.send_batch('q', '{1,2}'); SELECT vtq.read('q', qty => 2)").await;
    s.run("SELECT vtq.fail('q', 1, 1, 'one', '0'), vtq.fail('q', 2, 1, 'another', '0')").await;
    assert_eq!(s.read(2).await, [1, 2]);
    s.make_visible(1).await;
    s.make_visible(2).await;

    s.run("SELECT vtq.sweep('q')").await;

    let causes = s.rows("SELECT reason, letter_ct FROM vtq.dlq_causes('q')").await;
    assert_eq!(causes, json!([{"reason": "worker_died", "letter_ct": 2}]));
}

#[tokio::test]
async fn all_dead_letter_functions_accept_the_same_filter() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    dead_letter_with(&s, r#"{"customer": 7, "cents": 1}"#, r#""no answer in 1 s""#).await;
    dead_letter_with(&s, r#"{"customer": 8}"#, r#""no answer in 2 s""#).await;
    dead_letter_with(&s, r#"{"customer": 7}"#, r#""card declined""#).await;
    let declined: String =
        s.value("SELECT c.cause FROM vtq.dlq_causes('q') AS c WHERE error_message = 'card declined'").await;

    for (filter, expected) in [
        (json!({}), vec![3, 2, 1]),
        (json!({"cause": declined}), vec![3]),
        (json!({"message": {"customer": 7}}), vec![3, 1]),
        (json!({"msg_id": 2}), vec![2]),
        (json!({"msg_id": [1, 2, 9], "message": {"customer": 7}}), vec![1]),
        (json!({"message": {"customer": 7}, "cause": declined}), vec![3]),
        (json!({"headers": {"tenant": "acme"}}), vec![3, 2, 1]),
        (json!({"headers": {"tenant": "other"}}), vec![]),
    ] {
        let found = format!("SELECT f.msg_id FROM vtq.dlq_find('q', '{filter}') AS f");
        assert_eq!(s.values::<i64>(&found).await, expected, "{filter}");
        let count = format!("SELECT vtq.dlq_count('q', '{filter}')");
        assert_eq!(s.value::<i64>(&count).await, expected.len() as i64, "{filter}");
    }
    let filter = json!({"message": {"customer": 7}});
    assert_eq!(s.value::<i64>(&format!("SELECT vtq.redrive_all('q', 10, '{filter}')")).await, 2);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_dlq").await, [2]);
    assert_eq!(s.value::<i64>(&format!("SELECT vtq.dlq_purge_all('q', '{filter}')")).await, 0);
    let filter = json!({"message": {"customer": 8}});
    assert_eq!(s.value::<i64>(&format!("SELECT vtq.dlq_purge_all('q', '{filter}')")).await, 1);
    assert_eq!(s.value::<i64>("SELECT vtq.dlq_count('q')").await, 0);
}

#[tokio::test]
async fn purge_removes_the_oldest_first_up_to_its_limit() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    for _ in 0..3 {
        dead_letter_with(&s, "1", r#""x""#).await;
    }

    assert_eq!(s.value::<i64>("SELECT vtq.dlq_purge_all('q', '{}', 2)").await, 2);

    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q_dlq").await, [3]);
    let refusal = s.refusal("SELECT vtq.dlq_purge_all('q', NULL)").await;
    assert_eq!(
        refusal,
        "22023 filter null is not allowed: give an object such as {\"reason\": \"worker_died\"}"
    );
}

#[tokio::test]
async fn list_continues_after_the_last_row_of_a_page() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    for _ in 0..3 {
        dead_letter_with(&s, "1", r#""x""#).await;
    }

    let page = "SELECT f.msg_id FROM vtq.dlq_find('q', '{}', 1,
        (SELECT dead_lettered_at FROM vtq.q_dlq WHERE msg_id = 3), 3) AS f";

    assert_eq!(s.values::<i64>(page).await, [2]);
}

#[tokio::test]
async fn invalid_filter_is_rejected() {
    let s = Session::with_queue("{}").await;
    let known = "the valid keys are reason, error_class, error_code, error_contains, cause, msg_id, batch_id, headers, message, dead_before, dead_after, \
        min_attempts, unique_key, group_key, exclusive_key, search";

    for (filter, refusal) in [
        (json!({"body": 1}), format!("22023 filter key \"body\" is not known: {known}")),
        (
            json!({"cause": "Timeout"}),
            "22023 filter key \"cause\" is \"Timeout\", but must be a cause that vtq.dlq_causes returns, such as \"3fa9c21b\""
                .into(),
        ),
        (
            json!({"cause": Value::Null}),
            "22023 filter key \"cause\" is null, but must be a cause that vtq.dlq_causes returns, such as \"3fa9c21b\"".into(),
        ),
        (
            json!({"msg_id": [1, "2"]}),
            "22023 filter key \"msg_id\" is [1, \"2\"], but must be a message ID, or an array of them".into(),
        ),
        (
            json!({"headers": "acme"}),
            "22023 filter key \"headers\" is \"acme\", but must be an object such as {\"tenant\": \"acme\"}".into(),
        ),
    ] {
        assert_eq!(s.refusal(&format!("SELECT vtq.dlq_count('q', '{filter}')")).await, refusal);
    }
}

#[tokio::test]
async fn dead_letters_are_grouped_and_searched_in_parallel() {
    let (s, mut heard) = Session::with_queue("{}").await.overheard().await;
    s.run(
        "INSERT INTO vtq.q_dlq (msg_id, dead_lettered_at, enqueued_at, read_ct, refunded_ct, priority, headers, message)
        SELECT n, now(), now(), 1, 0, 0,
            jsonb_build_object('vtq_dead_letter', jsonb_build_object('cause', '0000000a', 'error_message', n)), '1'
        FROM generate_series(1, 20000) AS n;
        ANALYZE vtq.q_dlq;
        SET min_parallel_table_scan_size = 0; SET min_parallel_index_scan_size = 0;
        LOAD 'auto_explain';
        SET auto_explain.log_nested_statements = on; SET auto_explain.log_level = notice; SET auto_explain.log_min_duration = 0",
    )
    .await;
    let mut plans = async |call: &str| {
        s.run(&format!("SELECT FROM vtq.{call}")).await;
        format!("{:?}", std::iter::from_fn(|| heard.try_recv().ok()).collect::<Vec<_>>())
    };

    assert!(plans("dlq_causes('q')").await.contains("Partial HashAggregate"));
    assert!(plans(r#"dlq_find('q', '{"error_class": "Rare"}')"#).await.contains("Gather"));
    assert!(!plans("dlq_find('q', '{}')").await.contains("Gather"));
}
