//! Options for all queues lie between those that are built in and a queue's own.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::Session;

const ATTEMPTS: &str = "SELECT max_attempts FROM vtq._queue WHERE queue = 'q'";

#[tokio::test]
async fn defaults_apply_to_queues_that_do_not_override_them() {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run("SELECT vtq.create_queue('old')").await;

    s.run(r#"SELECT vtq.set_defaults('{"max_attempts": 9, "timeout": null, "backoff": {"base": 1}}')"#).await;
    s.run("SELECT vtq.create_queue('new')").await;

    let rows =
        "SELECT queue, max_attempts, timeout, backoff -> 'base' AS base FROM vtq._queue ORDER BY queue";
    let row =
        |queue: &str, max: i32| json!({"queue": queue, "max_attempts": max, "timeout": null, "base": 1});
    assert_eq!(s.rows(rows).await, json!([row("new", 9), row("old", 9), row("q", 2)]));
    let sources = "SELECT string_agg(option || ' ' || source, ', ' ORDER BY option) FROM vtq.settings('q') WHERE source <> 'built-in'";
    assert_eq!(
        s.value::<String>(sources).await,
        "backoff all queues, max_attempts queue, timeout all queues"
    );
    s.run("SELECT vtq.send('old', '1')").await;
    let layer = "SELECT vtq.explain('old', 1) #> '{policy,max_attempts}' AS of";
    assert_eq!(s.row(layer).await, json!({"of": {"value": 9, "from": "all queues"}}));
}

#[tokio::test]
async fn resetting_a_value_falls_back_one_layer() {
    let s = Session::with_queue(r#"{"max_attempts": 2, "timeout": "1 min"}"#).await;
    s.run(r#"SELECT vtq.set_defaults('{"max_attempts": 9, "timeout": "2 min"}')"#).await;
    let timeout = "SELECT extract(epoch FROM timeout)::integer FROM vtq._queue WHERE queue = 'q'";

    s.run(r#"SELECT vtq.set_queue('q', '{"max_attempts": null, "timeout": "default"}')"#).await;
    assert_eq!((s.value::<i16>(ATTEMPTS).await, s.value::<i32>(timeout).await), (9, 120));
    s.run(r#"SELECT vtq.set_defaults('{"max_attempts": null, "timeout": "default"}')"#).await;
    assert_eq!((s.value::<i16>(ATTEMPTS).await, s.value::<i32>(timeout).await), (10, 900));
    let own = "SELECT count(*) FROM vtq.defaults() WHERE source <> 'built-in'";
    assert_eq!(s.value::<i64>(own).await, 0);
}

#[tokio::test]
async fn default_that_is_invalid_for_any_queue_is_rejected_and_changes_nothing() {
    let s = Session::with_queue(r#"{"backoff": {"base": 100}}"#).await;
    let before = s.rows("SELECT to_jsonb(q) AS q FROM vtq._queue AS q").await;

    for (options, refusal) in [
        (r#"{"unlogged": true}"#, "22023 option unlogged cannot be set for all queues"),
        (r#"{"on_dead": "q"}"#, "22023 option on_dead cannot be set for all queues"),
        (r#"{"max_attempts": 0}"#, "22023 option max_attempts is 0"),
        (r#"{"max_attempt": "default"}"#, "22023 option \"max_attempt\" is not known"),
        ("[]", "22023 options [] are not allowed"),
    ] {
        let said = s.refusal(&format!("SELECT vtq.set_defaults('{options}')")).await;
        assert!(said.starts_with(refusal), "{said}");
    }
    assert_eq!(s.rows("SELECT to_jsonb(q) AS q FROM vtq._queue AS q").await, before);
    assert_eq!(s.count("vtq._default").await, 0);
}

#[tokio::test]
async fn read_grant_can_see_defaults_but_not_change_them() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "reader").await;
    s.run(&format!("SELECT vtq.grant('q', '{}', 'read')", role.name())).await;
    let reader = s.another().await;
    reader.run(&format!("SET ROLE {}", role.name())).await;

    assert_eq!(reader.value::<i64>("SELECT count(*) FROM vtq.settings('q')").await, 22);
    assert_eq!(reader.code(r#"SELECT vtq.set_defaults('{"max_attempts": 9}')"#).await, "42501");
    drop(reader);
    role.drop(&s).await;
}
