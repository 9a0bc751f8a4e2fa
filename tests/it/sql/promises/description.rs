//! `vtq.enqueue`: messages that are described as JSON.

use serde_json::{Value, json};

use crate::sql::role::Role;
use crate::sql::session::Session;

const STORED: &str = "SELECT headers, message, priority, max_attempts, policy, expires_at, retry_until, unique_until, unique_for,
    debounce_until - enqueued_at AS max_wait, coalesce(arrives_at, ready_at) - enqueued_at AS delay, group_key, exclusive_key,
    is_awaited FROM vtq.q";

async fn enqueue(s: &Session, messages: &Value) -> Value {
    s.rows(&format!("SELECT * FROM vtq.enqueue('{messages}')")).await
}

#[tokio::test]
async fn description_stores_the_same_message_as_the_arguments_of_a_send() {
    let s = Session::with_queue(r#"{"priorities": [0, 1]}"#).await;
    let batch: i64 = s.value("SELECT vtq.batch_create()").await;
    let cases = [
        (json!({}), String::new()),
        (json!({"kind": null, "headers": null, "delay": null, "timeout": null, "unique_key": null, "keep_result": false}), String::new()),
        (json!({"kind": "k", "headers": {"a": null}}), r#", '{"vtq_kind": "k", "a": null}'"#.into()),
        (json!({"batch_id": batch.to_string()}), format!(r#", '{{"vtq_batch_id": {batch}}}'"#)),
        (json!({"delay": "1h30m", "priority": 1, "max_attempts": 2.0}), ", delay => '90 min', priority => 1, max_attempts => 2".into()),
        (json!({"backoff": {"base": 3}, "timeout": "none"}), r#", policy => '{"backoff": {"base": 3}, "timeout": null}'"#.into()),
        (
            json!({"expires_at": "2090-01-01T02:00:00.5+02:00", "retry_until": "2080-01-01 00:00Z", "exclusive_key": "x"}),
            ", expires_at => '2090-01-01 00:00:00.5+00', retry_until => '2080-01-01 00:00+00', exclusive_key => 'x'".into(),
        ),
        (
            json!({"unique_key": "u", "unique_until": "done", "unique_for": 1.5, "on_conflict": "replace", "delay": 60, "max_wait": "1h", "group_key": "g"}),
            ", unique_key => 'u', unique_until => 'done', unique_for => '1.5 s', on_conflict => 'replace', delay => '1 min', max_wait => '1 h', group_key => 'g'".into(),
        ),
    ];

    for (keys, arguments) in cases {
        let calls = [
            format!("vtq.send('q', '7'{arguments})"),
            format!(r#"vtq.enqueue('{{"queue": "q", "payload": 7}}'::jsonb || '{keys}')"#),
            format!(r#"vtq.enqueue('[{{"queue": "q", "payload": 7}}]', '{keys}')"#),
            // A payload among the defaults selects the code for several messages.
            format!(r#"vtq.enqueue('[{keys}]', '{{"queue": "q", "payload": 7}}')"#),
        ];
        let mut stored = Vec::new();
        for call in calls {
            s.run(&format!("BEGIN; SELECT {call}")).await;
            stored.push(s.row(STORED).await);
            s.run("ROLLBACK").await;
        }
        assert!(stored.iter().all(|row| *row == stored[0]), "{keys}: {stored:#?}");
    }
}

#[tokio::test]
async fn payloads_and_headers_keep_their_digits_and_their_nulls() {
    let s = Session::with_queue("{}").await;
    let values =
        ["null", "1.10", "1.1", "12345678901234567890123456789.000000000000000000001", "[null]", "\"null\""];
    let descriptions =
        values.map(|value| format!(r#"{{"queue": "q", "payload": {value}, "headers": {{"n": {value}}}}}"#));

    for description in &descriptions {
        s.run(&format!("SELECT vtq.enqueue('{description}')")).await;
    }
    s.run(&format!("SELECT vtq.enqueue('[{}]')", descriptions.join(","))).await;

    for column in ["message", "headers -> 'n'"] {
        let stored: Vec<String> =
            s.values(&format!("SELECT ({column})::text FROM vtq.q ORDER BY msg_id")).await;
        assert_eq!(stored, [values, values].concat(), "{column}");
    }
}

#[tokio::test]
async fn ids_and_outcomes_follow_the_input_across_queues_and_options() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('other')").await;
    let messages = json!([
        {"queue": "q", "payload": 1},
        {"queue": "q", "payload": 2, "unique_key": "a"},
        {"queue": "other", "payload": 3, "unique_key": "a"},
        {"queue": "q", "payload": 4, "unique_key": "a", "keep_result": "1h"},
        {"queue": "q", "payload": 5, "unique_key": "a", "on_conflict": "replace"},
        {"queue": "q", "payload": 6, "keep_result": true},
    ]);

    let rows = enqueue(&s, &messages).await;

    let column = |name| rows.as_array().unwrap().iter().map(|row| row[name].clone()).collect::<Value>();
    assert_eq!(column("place"), json!([1, 2, 3, 4, 5, 6]));
    assert_eq!(column("outcome"), json!(["sent", "sent", "sent", "skipped", "replaced", "sent"]));
    let ids = column("msg_id");
    assert_eq!(
        s.rows("SELECT msg_id, message, (vtq.results('q', ARRAY[msg_id])).state FROM vtq.q ORDER BY msg_id")
            .await,
        json!([
            {"msg_id": ids[0], "message": 1, "state": "unknown"},
            {"msg_id": ids[1], "message": 5, "state": "pending"},
            {"msg_id": ids[5], "message": 6, "state": "pending"},
        ])
    );
    assert_eq!([&ids[3], &ids[4]], [&ids[1]; 2]);
    assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.enqueue('[]')").await, 0);
}

#[tokio::test]
async fn description_overrides_the_defaults() {
    let s = Session::with_queue("{}").await;

    s.run(
        r#"SELECT vtq.enqueue('[{"payload": 1}, {"payload": 2, "kind": "b", "max_attempts": null}]',
            '{"queue": "q", "kind": "a", "max_attempts": 2}')"#,
    )
    .await;

    assert_eq!(
        s.rows("SELECT headers ->> 'vtq_kind' AS kind, max_attempts FROM vtq.q ORDER BY msg_id").await,
        json!([{"kind": "a", "max_attempts": 2}, {"kind": "b", "max_attempts": null}])
    );
}

#[tokio::test]
async fn invalid_description_names_its_key_and_position_and_sends_nothing() {
    let s = Session::with_queue("{}").await;
    let cases = [
        (json!({"dealy": null}), r#"key "dealy" of @ is not known: the valid keys are queue, payload"#),
        (json!({"queue": null}), r#"@ has no key "queue""#),
        (json!({"queue": 7}), r#"key "queue" of @ is 7, but must be a string"#),
        (json!({"kind": ""}), r#"key "kind" of @ is "", but must be a string of 1 to 200 characters"#),
        (json!({"headers": [1], "kind": "a"}), r#"key "headers" of @ is [1], but must be an object"#),
        (json!({"unique_key": 7}), r#"key "unique_key" of @ is 7, but must be a string"#),
        (json!({"group_key": {}}), r#"key "group_key" of @ is {}, but must be a string"#),
        (json!({"priority": "1"}), r#"key "priority" of @ is "1", but must be an integer"#),
        (json!({"max_attempts": 1e30}), "but must be an integer"),
        (json!({"delay": "1M"}), r#"key "delay" of @ is "1M", but must be a number of seconds"#),
        (json!({"delay": 1e300}), "is not allowed: it must be from"),
        (json!({"keep_result": "yes"}), r#"key "keep_result" of @ is "yes""#),
        (json!({"visible_at": "2030-01-01 09:00"}), "with an offset"),
        (json!({"expires_at": "2030-13-01T09:00Z"}), r#"key "expires_at" of @ is "2030-13-01T09:00Z""#),
        (json!({"batch_id": 1.5}), r#"key "batch_id" of @ is 1.5, but must be the ID of a batch"#),
        (json!({"on_conflict": "error"}), "require a unique_key"),
    ];

    for (keys, expected) in cases {
        let invalid = format!(r#"'{{"queue": "q", "payload": 1}}'::jsonb || '{keys}'"#);
        let second = format!(r#"'[{{"queue": "q", "payload": 1}}]'::jsonb || ({invalid})"#);
        for (messages, subject) in [(invalid, "the message"), (second, "message 2")] {
            let sql = format!("SELECT vtq.enqueue({messages})");
            let refusal = s.refusal(&sql).await;
            assert!(refusal.contains(&expected.replace('@', subject)), "{refusal}");
            assert_eq!(s.code(&sql).await, "22023", "{refusal}");
        }
    }
    for arguments in ["NULL", "'null'", "'\"[]\"'", "'[[]]'", "'[null]'", r#"'{"queue": "q"}'"#, "'[]', '[]'"]
    {
        assert_eq!(s.code(&format!("SELECT vtq.enqueue({arguments})")).await, "22023", "{arguments}");
    }
    assert_eq!(s.count("vtq.q").await, 0);
}

#[tokio::test]
async fn errors_of_a_later_send_have_the_position_in_the_call() {
    let s = Session::with_queue("{}").await;
    let call = |third: Value| {
        let messages = json!([{"delay": 1, "unique_key": "a"}, {}, third]);
        format!(
            r#"SELECT vtq.enqueue('{messages}', '{{"queue": "q", "payload": 1, "on_conflict": "error"}}')"#
        )
    };

    let taken = s.client.batch_execute(&call(json!({"unique_key": "a"}))).await.unwrap_err();
    let reserved = s.refusal(&call(json!({"headers": {"vtq_x": 1}}))).await;

    let taken = taken.as_db_error().unwrap();
    assert_eq!((taken.code().code(), taken.column()), ("VT007", Some("messages[3]")));
    assert!(reserved.contains(r#"header "vtq_x" of message 3"#), "{reserved}");
    assert_eq!(s.count("vtq.q").await, 0);
}

#[tokio::test]
async fn grant_send_is_enough_for_plain_messages() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "producer").await;
    s.run(&format!("SELECT vtq.grant('q', '{0}', 'send'); SET SESSION AUTHORIZATION {0}", role.name())).await;
    let plain = json!({"queue": "q", "kind": "a", "payload": 1});
    let delayed = json!({"queue": "q", "payload": 1, "delay": 5, "timeout": 9, "unique_key": null});

    for messages in [plain.clone(), delayed.clone(), json!([plain, plain, delayed])] {
        enqueue(&s, &messages).await;
    }

    assert_eq!(
        s.code(r#"SELECT vtq.enqueue('{"queue": "q", "payload": 1, "unique_key": "a"}')"#).await,
        "42501"
    );
    s.run("RESET SESSION AUTHORIZATION").await;
    assert_eq!(s.count("vtq.q").await, 5);
    role.drop(&s).await;
}

#[tokio::test]
async fn follow_up_is_a_description_or_has_the_arguments_of_a_send() {
    let s = Session::with_queue("{}").await;
    let described =
        json!({"queue": "q", "payload": null, "kind": "a", "max_attempts": 2, "timeout": 9, "delay": null});
    let released = json!({"queue": "q", "message": null, "headers": {"vtq_kind": "a"}, "max_attempts": 2, "policy": {"timeout": 9}});

    s.run(&format!(
        "SELECT vtq.batch_seal(vtq.batch_create(on_end => '{described}', on_success => '{released}'))"
    ))
    .await;

    let stored = s.rows(STORED).await;
    assert_eq!(stored[0], stored[1]);
    assert_eq!(
        (&stored[0]["headers"]["vtq_kind"], &stored[0]["policy"]),
        (&json!("a"), &json!({"timeout": 9}))
    );
    for keys in [json!({"delay": 1}), json!({"message": 1}), json!({"policy": {}})] {
        let sql = format!("SELECT vtq.batch_create(on_end => '{described}'::jsonb || '{keys}')");
        assert!(s.refusal(&sql).await.contains("of on_end is not known"), "{keys}");
    }
}

#[tokio::test]
async fn options_of_unique_keys_need_one_keyed_message_in_the_call() {
    let s = Session::with_queue("{}").await;
    let enqueue = |messages: Value| {
        let defaults = json!({"queue": "q", "payload": 1, "on_conflict": "replace", "unique_for": 60});
        format!("SELECT count(*) FROM vtq.enqueue('{messages}', '{defaults}')")
    };
    let keyed = json!({"unique_key": "a"});

    for keyless in [json!({}), json!({"delay": 5}), json!({"priority": 0, "unique_key": null})] {
        for messages in
            [json!([keyed, keyless]), json!([keyless, keyed]), json!([keyless, {"delay": 9}, keyed])]
        {
            assert!(s.value::<i64>(&enqueue(messages)).await >= 2);
        }
        assert!(s.refusal(&enqueue(json!([{}, keyless]))).await.ends_with("require a unique_key"));
    }
}
