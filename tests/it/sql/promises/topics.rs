//! Publish and subscribe.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::races::{spawn_blocked, spawn_blocked_in};
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Queue `q` subscribes to `order.*` and `order.#`, and queue `r` to `#.paid`.
async fn with_subscribers() -> Session {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.create_queue('r');
        SELECT vtq.subscribe('q', 'order.*'), vtq.subscribe('q', 'order.#'), vtq.subscribe('r', '#.paid')",
    )
    .await;
    s
}

async fn publish(s: &Session, topic: &str) -> Vec<String> {
    s.values(&format!("SELECT queue || '/' || msg_id FROM vtq.publish('{topic}', '1')")).await
}

#[tokio::test]
async fn each_subscribed_queue_gets_one_copy_with_the_topic() {
    let s = with_subscribers().await;

    let sent =
        s.rows(r#"SELECT * FROM vtq.publish('order.paid', '{"n": 7}', '{"h": 1, "vtq_kind": "k"}')"#).await;

    assert_eq!(sent, json!([{"queue": "q", "msg_id": 1}, {"queue": "r", "msg_id": 1}]));
    let copy =
        json!([{"message": {"n": 7}, "headers": {"h": 1, "vtq_kind": "k", "vtq_topic": "order.paid"}}]);
    for queue in ["q", "r"] {
        assert_eq!(
            s.rows(&format!("SELECT message, headers FROM vtq.read('{queue}', qty => 9)")).await,
            copy
        );
    }
    assert_eq!(publish(&s, "order.a.b").await, ["q/2"]);
    assert_eq!(publish(&s, "order").await, [] as [&str; 0]);
    assert!(s.value::<bool>("SELECT vtq.unsubscribe('r', '#.paid')").await);
    assert!(!s.value::<bool>("SELECT vtq.unsubscribe('r', '#.paid')").await);
    assert_eq!(publish(&s, "order.paid").await, ["q/3"]);
}

#[tokio::test]
async fn copies_are_sent_atomically_in_the_callers_transaction() {
    let s = with_subscribers().await;
    let other = s.another().await;

    s.run("BEGIN; SELECT vtq.publish('order.paid', '1')").await;
    assert_eq!(other.count("vtq.q").await + other.count("vtq.r").await, 0);
    s.run("ROLLBACK; ALTER TABLE vtq.r ADD CHECK (message <> '2')").await;
    assert_eq!(s.code("SELECT vtq.publish_batch('order.paid', '{1,2}')").await, "23514");

    assert_eq!(s.count("vtq.q").await + s.count("vtq.r").await, 0);
}

#[tokio::test]
async fn each_kind_of_a_queue_gets_a_copy_with_its_options() {
    let s = Session::with_queue(r#"{"priorities": [5, 0]}"#).await;
    assert!(s.value::<bool>("SELECT vtq.subscribe('q', 'a', 'mail', max_attempts => 9)").await);
    assert!(
        !s.value::<bool>(r#"SELECT vtq.subscribe('q', 'a', 'mail', 5, policy => '{"timeout": 3}')"#).await
    );
    s.run("SELECT vtq.subscribe('q', '*', 'sms', max_attempts => 2); SELECT vtq.subscribe('q', '#', 'sms')")
        .await;

    s.run(r#"SELECT vtq.publish('a', '1', '{"vtq_kind": "published"}')"#).await;

    let copies =
        "SELECT headers ->> 'vtq_kind' AS kind, priority, max_attempts, policy FROM vtq.q ORDER BY msg_id";
    assert_eq!(
        s.rows(copies).await,
        json!([
            {"kind": "mail", "priority": 5, "max_attempts": null, "policy": {"timeout": 3}},
            {"kind": "sms", "priority": 0, "max_attempts": 2, "policy": null}
        ])
    );
    s.run(r#"SELECT vtq.cancel_all('q', '{}'); SELECT vtq.set_queue('q', '{"priorities": [0]}')"#).await;
    assert_eq!(publish(&s, "a").await, ["q/3", "q/4"], "a dropped priority does not block publishers");
}

#[tokio::test]
async fn delays_and_groups_apply_in_each_queue() {
    let s = with_subscribers().await;

    s.run("SELECT vtq.publish_batch('order.paid', '{1,2,3}', group_keys => '{g,g,NULL}')").await;
    s.run("SELECT vtq.publish('order.paid', '4', delay => '1 h')").await;

    for queue in ["q", "r"] {
        let read = format!("SELECT message::integer FROM vtq.read('{queue}', qty => 9) ORDER BY 1");
        assert_eq!(s.values::<i32>(&read).await, [1, 3]);
    }
}

#[tokio::test]
async fn invalid_arguments_are_rejected_even_without_a_subscriber() {
    let s = Session::with_queue("{}").await;

    for (call, expected) in [
        ("publish(NULL, '1')", "22023 topic null is not allowed: it must have 1 to 255"),
        ("publish(repeat('a', 256), '1')", "it must have 1 to 255 characters"),
        ("publish('a.*', '1')", "only the pattern of a subscription can have wildcards"),
        ("publish('a b', '1')", "22023 topic \"a b\" is not allowed: its words must consist of"),
        ("publish('a', NULL)", "22023 message is null"),
        (r#"publish('a', '1', '{"vtq_x": 1}')"#, "are reserved"),
        (r#"publish('a', '1', '{"vtq_topic": 1}')"#, "must be a string"),
        ("publish('a', '1', delay => '-1 s')", "22023 delay"),
        ("publish('a', '1', expires_at => '2020-01-01')", "it could never run"),
        ("publish('a', '1', group_key => '')", "22023 group_key must not be empty"),
        ("publish_batch('a', '{1,NULL}')", "22023 message 2 is SQL NULL"),
        ("subscribe('q', '.a')", "22023 pattern \".a\" is not allowed: each dot must be between two words"),
        ("subscribe('q', 'a.**')", "wildcards must not be adjacent"),
        ("subscribe('q', '(a)')", "its words must consist of"),
        ("subscribe('q', 'a', '')", "22023 kind \"\" is not allowed"),
        ("subscribe('q', 'a', priority => 3)", "22023 priority 3 is not a level"),
        ("subscribe('missing', 'a')", "VT001"),
    ] {
        let refusal = s.refusal(&format!("SELECT vtq.{call}")).await;
        assert!(refusal.contains(expected), "{call}: {refusal}");
    }
    assert_eq!(s.count("vtq.subscriptions()").await, 0);
}

fn is_match(pattern: &[&str], topic: &[&str]) -> bool {
    match (pattern, topic) {
        (["#", rest @ ..], [_, words @ ..]) => is_match(rest, words) || is_match(pattern, words),
        ([first, rest @ ..], [word, words @ ..]) => (*first == "*" || first == word) && is_match(rest, words),
        _ => pattern.is_empty() && topic.is_empty(),
    }
}

#[tokio::test]
async fn patterns_match_word_by_word() {
    let s = Session::with_queue("{}").await;
    let mut rng = StdRng::seed_from_u64(1);
    let mut words = |choices: &[&'static str]| -> Vec<&'static str> {
        (0..rng.random_range(1..=4)).map(|_| *choices.choose(&mut rng).unwrap()).collect()
    };
    let mut patterns: Vec<_> = (0..60).map(|_| words(&["a", "ab", "A", "*", "#"])).collect();
    patterns.sort_by_key(|pattern| pattern.join("."));
    patterns.dedup();
    let calls: Vec<_> =
        patterns.iter().map(|p| format!("SELECT vtq.subscribe('q', '{}');", p.join("."))).collect();
    s.run(&calls.concat()).await;

    for _ in 0..60 {
        let topic = words(&["a", "ab", "A"]);
        let expected: Vec<_> = patterns.iter().filter(|p| is_match(p, &topic)).map(|p| p.join(".")).collect();
        let sql = format!("SELECT pattern FROM vtq.subscriptions('{}')", topic.join("."));
        assert_eq!(s.values::<String>(&sql).await, expected, "{topic:?}");
    }
}

/// A matcher that backtracks would try more than 2^100 ways to divide these topics.
#[tokio::test]
async fn patterns_with_many_wildcards_do_not_backtrack() {
    let s = Session::with_queue("{}").await;
    s.run("SET statement_timeout = '5 min'").await;
    s.run("SELECT vtq.subscribe('q', repeat('#.', 64) || 'b'), vtq.subscribe('q', repeat('#a', 100) || 'b')")
        .await;

    assert_eq!(publish(&s, &format!("{}c", "a.".repeat(127))).await.len(), 0);
    assert_eq!(publish(&s, &"a".repeat(255)).await.len(), 0);
    assert_eq!(publish(&s, &format!("{}b", "a.".repeat(127))).await.len(), 1);
}

#[tokio::test]
async fn subscriptions_follow_a_rename_and_are_dropped_with_their_queue() {
    let s = with_subscribers().await;

    s.run(
        "SELECT vtq.rename_queue('q', 'renamed'); SELECT vtq.drop_queue('r'); SELECT vtq.create_queue('r')",
    )
    .await;

    assert_eq!(publish(&s, "order.paid").await, ["renamed/1"]);
}

#[tokio::test]
async fn a_publish_that_waits_for_a_drop_or_a_rename_reaches_the_remaining_subscribers() {
    let s = with_subscribers().await;
    let role = Role::create(&s, "publisher").await;
    s.run(&format!("SELECT vtq.grant('q', '{0}', 'send'), vtq.grant_topic('#', '{0}')", role.name())).await;
    // The publisher waits for the first change. The second is for a queue that it has already reached.
    for (first, second, expected) in [
        ("vtq.rename_queue('r', 't')", "vtq.rename_queue('q', 'p')", vec!["p/1", "t/1"]),
        ("vtq.rename_queue('t', 'u'), vtq.create_queue('t')", "", vec!["p/2", "u/2"]),
        ("vtq.drop_queue('u')", "", vec!["p/3"]),
    ] {
        let publisher = s.another().await;
        publisher.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
        s.run(&format!("BEGIN; SELECT {first}")).await;
        let published = spawn_blocked_in(publisher, async |s| publish(&s, "order.paid").await).await;

        s.run(&format!("SELECT {second}; COMMIT")).await;

        assert_eq!(published.await.unwrap(), expected, "{first}");
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn pgmq_topics_also_wait_for_a_drop_or_a_rename() {
    let s = with_subscribers().await;
    s.run(&vtq::Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('bound'), pgmq.bind_topic('#', 'bound')").await;
    s.run("BEGIN; SELECT pgmq.drop_queue('bound'), vtq.rename_queue('r', 't')").await;
    let sent = spawn_blocked(&s, "SELECT pgmq.send_topic('order.paid', '1') AS n").await;
    let bind = async |s: Session| s.code("SELECT pgmq.bind_topic('late', 'bound')").await;
    let bound = spawn_blocked_in(s.another().await, bind).await;

    s.run("COMMIT").await;

    assert_eq!((sent.await.unwrap(), bound.await.unwrap().as_str()), (json!([{"n": 2}]), "P0001"));
    assert_eq!((s.count("vtq.q").await, s.count("vtq.t").await), (1, 1));
}

#[tokio::test]
async fn a_snapshot_skips_a_dropped_subscriber_and_fails_for_a_renamed_one() {
    let s = with_subscribers().await;
    let sessions = [s.another().await, s.another().await, s.another().await];
    for old in &sessions {
        old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    }

    s.run("SELECT vtq.drop_queue('r'); SELECT vtq.create_queue('r')").await;
    assert_eq!(publish(&sessions[0], "order.paid").await, ["q/1"]);
    sessions[0].run("COMMIT").await;
    assert_eq!(sessions[1].code("SELECT vtq.subscribe('r', 'late')").await, "40001");
    s.run("SELECT vtq.rename_queue('q', 'p')").await;
    assert_eq!(sessions[2].code("SELECT vtq.publish('order.paid', '1')").await, "40001");
}
