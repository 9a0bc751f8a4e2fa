//! What a backlog consists of, and what is shown of a message wherever it is stored.

use serde_json::{Value, json};

use crate::sql::session::Session;

#[tokio::test]
async fn each_frequent_value_has_the_filter_that_selects_its_messages() {
    let s = Session::with_queue("{}").await;
    s.run(
        r#"SELECT vtq.send('q', jsonb_build_object('n', n, 'v', 1, 'kwargs', jsonb_build_object('te"nant', t), 'args', jsonb_build_array(t, t)),
            jsonb_build_object('vtq_kind', 'import', 'source', t), group_key => CASE WHEN n <= 3 THEN 'g' END)
        FROM generate_series(1, 10) AS n, LATERAL (SELECT CASE WHEN n <= 8 THEN 'acme' ELSE 'other' || n END) AS c (t);
        SELECT vtq.send('q', '"not an object"', delay => '1 h')"#,
    )
    .await;

    let rows: Vec<String> = s
        .values(r#"SELECT concat_ws(' ', part, key, value, message_ct, vtq.count('q', match || '{"is_due": true}'), is_estimated)
            FROM vtq.backlog('q', '{"is_due": true}')"#)
        .await;

    let expected = [
        "total 10 10 f",
        r#"kind "import" 10 10 f"#,
        r#"group_key "g" 3 3 f"#,
        r#"message args "acme" 8 8 f"#,
        r#"message kwargs.te"nant "acme" 8 8 f"#,
        "message v 1 10 10 f",
        r#"headers source "acme" 8 8 f"#,
    ];
    assert_eq!(rows, expected);
    assert_eq!(s.code(r#"SELECT vtq.backlog('q', '{"state": "done"}')"#).await, "22023");
}

#[tokio::test]
async fn value_that_all_messages_have_is_not_displaced_by_others() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', jsonb_build_object('tenant', 'acme', 'shelf', n % 20)) FROM generate_series(1, 100) AS n").await;

    assert_eq!(
        s.values::<String>("SELECT key FROM vtq.backlog('q') WHERE part = 'message' LIMIT 2").await,
        ["tenant", "shelf"]
    );
}

#[tokio::test]
async fn large_backlog_is_sampled_throughout_and_a_rare_match_is_counted_exactly() {
    let s = Session::with_queue("{}").await;
    s.run(
        "INSERT INTO vtq.q (message) SELECT jsonb_build_object('n', n, 'tenant', CASE WHEN n BETWEEN 2001 AND 17000 THEN 'acme' ELSE n::text END,
            'padding', repeat('x', 400)) FROM generate_series(1, 20000) AS n",
    )
    .await;

    let rows = s.rows("SELECT value, message_ct, is_estimated FROM vtq.backlog('q')").await;

    for (row, expected) in [(&rows[0], 20_000), (&rows[1], 15_000)] {
        assert!(
            row["is_estimated"] == true && row["message_ct"].as_i64().unwrap().abs_diff(expected) < 2000,
            "{rows}"
        );
    }
    assert_eq!(rows[1]["value"], "acme");
    s.read(3).await;
    assert_eq!(
        s.row("SELECT in_flight, estimated FROM vtq.metrics('q')").await,
        json!({"in_flight": 3, "estimated": true})
    );
    let rare =
        s.rows(r#"SELECT message_ct, is_estimated FROM vtq.backlog('q', '{"message": {"n": 7}}')"#).await;
    assert_eq!(rare, json!([{"message_ct": 1, "is_estimated": false}]));
}

#[tokio::test]
async fn flood_is_found_behind_newer_messages_and_behind_its_own_delayed_ones() {
    let s = Session::with_queue("{}").await;
    let send = |payload: &str, delay: &str| {
        format!(
            "SELECT count(*) FROM vtq.send_batch('q', array_fill('{payload}'::jsonb, '{{5100}}'), delay => '{delay}');"
        )
    };
    let flood = r#"{"tenant": "acme"}"#;
    let newest =
        format!(r#"SELECT msg_id FROM vtq.find('q', '{{"state": "ready", "message": {flood}}}', 2)"#);

    s.run(&(send(flood, "0") + &send("1", "0"))).await;
    assert_eq!(s.values::<i64>(&newest).await, [5100, 5099]);
    s.run(&send(flood, "1 h")).await;
    assert_eq!(s.values::<i64>(&newest).await, [5100, 5099]);
}

#[tokio::test]
async fn message_has_the_same_fields_wherever_it_is_stored() {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.create_queue('other'); SELECT vtq.send('q', '7', '{"vtq_kind": "k"}', unique_key => 'u', group_key => 'g')"#).await;
    let fields = async || {
        let facts: Value = s.value("SELECT vtq.explain('q', 1) || jsonb_build_object('payload', (SELECT message FROM vtq.show('q', 1)))").await;
        let why = facts["why"].as_str().unwrap().to_owned();
        (
            why,
            ["kind", "unique_key", "group_key", "priority", "enqueued_at", "payload"]
                .map(|key| facts[key].clone()),
        )
    };
    let (_, queued) = fields().await;
    assert!(!queued.contains(&Value::Null), "{queued:?}");
    let undo = "SELECT vtq.undo('q', act) FROM vtq.acts('q');";

    for (change, begins) in [
        ("SELECT vtq.cancel_all('q', '{}')".to_owned(), "cancelled at"),
        (format!("{undo} SELECT vtq.move_all('q', 'other', '{{}}')"), "moved to other/1 at"),
        (
            format!("{undo} SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')"),
            "dead-lettered at",
        ),
        ("SELECT vtq.dlq_purge_all('q', '{}')".to_owned(), "purged at"),
        (
            format!(
                "{undo} SELECT vtq.redrive('q', 1); SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')"
            ),
            "completed at",
        ),
    ] {
        s.run(&change).await;
        let (why, stored) = fields().await;
        assert!(why.starts_with(begins), "{why}");
        assert_eq!(stored, queued, "{why}");
    }
}
