//! PGMQ's topic bindings are vtq's subscriptions.

use std::time::Duration;

use serde_json::json;
use vtq::Vtq;
use vtq_tests::wait_until;

use super::with_queue;
use crate::sql::role::Role;

#[tokio::test]
async fn both_apis_publish_to_the_subscribers_of_both() {
    let s = with_queue().await;
    s.run(
        "SELECT vtq.create_queue('native'), vtq.subscribe('native', 'a.*', 'k'), pgmq.bind_topic('a.#', 'Q')",
    )
    .await;

    assert_eq!(s.value::<i32>("SELECT pgmq.send_topic('a.b', '1')").await, 2);
    assert_eq!(s.count("pgmq.send_batch_topic('a.b', '{NULL}'::jsonb[])").await, 2);
    assert_eq!(s.values::<String>("SELECT queue FROM vtq.publish('a.b', '3')").await, ["native", "q"]);

    assert_eq!(
        s.rows("SELECT message, headers FROM pgmq.read('q', 30, 9) ORDER BY msg_id").await,
        json!([
            {"message": 1, "headers": null}, {"message": null, "headers": null},
            {"message": 3, "headers": {"vtq_topic": "a.b"}}
        ])
    );
    assert_eq!(s.count(r#"vtq.native WHERE headers = '{"vtq_kind": "k", "vtq_topic": "a.b"}'"#).await, 3);
    assert_eq!(
        s.values::<String>("SELECT queue_name FROM pgmq.topic_bindings ORDER BY pattern = 'a.*'").await,
        ["Q", "native"]
    );
    assert!(
        s.value::<bool>("SELECT vtq.unsubscribe('q', 'a.#') AND pgmq.unbind_topic('a.*', 'native')").await
    );
    assert_eq!(s.count("vtq.subscriptions()").await, 0);
}

#[tokio::test]
async fn a_role_with_only_pgmq_grants_uses_the_functions_and_the_table() {
    let s = with_queue().await;
    let app = Role::create(&s, "app").await;
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq, vtq TO {0}; GRANT SELECT ON vtq._sleeper TO {0};
        GRANT ALL ON ALL TABLES IN SCHEMA pgmq TO {0}; SET SESSION AUTHORIZATION {0}",
        app.name()
    ))
    .await;

    s.run(
        "SELECT pgmq.bind_topic('a', 'q'); INSERT INTO pgmq.topic_bindings (pattern, queue_name) VALUES ('b', 'q'), ('c', 'q');
        UPDATE pgmq.topic_bindings SET pattern = 'd.*' WHERE pattern = 'b'; DELETE FROM pgmq.topic_bindings WHERE pattern = 'c'",
    )
    .await;

    for (key, count) in [("a", 1), ("b", 0), ("c", 0), ("d.x", 1)] {
        assert_eq!(s.value::<i32>(&format!("SELECT pgmq.send_topic('{key}', '1')")).await, count, "{key}");
    }
    assert_eq!(
        s.code("INSERT INTO pgmq.topic_bindings (pattern, queue_name) VALUES ('(', 'q')").await,
        "23514"
    );
    app.drop(&s).await;
}

/// `library::released` also migrates a dump that has a binding.
#[tokio::test]
async fn migration_locks_the_view_of_an_earlier_release_only_after_it_has_prepared_the_queues() {
    let s = with_queue().await;
    s.run(
        "CREATE OR REPLACE VIEW pgmq.topic_bindings AS
        SELECT pattern, queue AS queue_name, subscribed_at AS bound_at, regex AS compiled_regex FROM vtq._subscription;
        UPDATE vtq._migration SET checksum = 'older' WHERE name IN ('functions', 'pgmq');
        SELECT pg_advisory_lock(hashtextextended('vtq.defaults', 0))",
    )
    .await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let migration = tokio::spawn(async move { vtq.migrate().await });

    // It returns a row only while the migration waits in vtq._prepare_queues.
    let locks =
        "SELECT bool_or(mode = 'AccessExclusiveLock' AND relation = 'pgmq.topic_bindings'::regclass) IS TRUE
        FROM pg_locks WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
        HAVING bool_or(locktype = 'advisory' AND NOT granted)";
    let mut is_locked = Vec::new();
    wait_until(Duration::from_secs(120), "the migration to prepare the queues", async || {
        is_locked = s.values::<bool>(locks).await;
        !is_locked.is_empty()
    })
    .await;
    s.run("SELECT pg_advisory_unlock_all()").await;
    migration.await.unwrap().unwrap();

    assert_eq!(is_locked, [false]);
    assert!(s.value::<bool>("SELECT pg_get_viewdef('pgmq.topic_bindings') ~ 'held_since'").await);
}

#[tokio::test]
async fn migration_keeps_the_rows_grants_and_views_of_the_former_table() {
    let s = with_queue().await;
    let app = Role::create(&s, "app").await;
    s.run(&format!(
        r"SELECT pgmq.create('My.Queue'); DROP VIEW pgmq.topic_bindings;
        CREATE TABLE pgmq.topic_bindings (pattern text, queue_name text, bound_at timestamptz, compiled_regex text);
        INSERT INTO pgmq.topic_bindings VALUES ('a.*', 'My.Queue', '2020-01-01', '^a\.[^.]+$'), ('#', 'q', '2021-01-01', '^.*$');
        CREATE VIEW public.mine AS SELECT * FROM pgmq.topic_bindings; GRANT SELECT ON pgmq.topic_bindings TO {};
        UPDATE vtq._migration SET checksum = 'older' WHERE name = 'pgmq';
        ALTER TABLE pgmq.topic_bindings ENABLE ROW LEVEL SECURITY",
        app.name()
    ))
    .await;
    let bindings = "SELECT * FROM public.mine ORDER BY bound_at";
    let before = s.rows(bindings).await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let error = vtq.migrate().await.unwrap_err();
    assert!(error.to_string().contains("has row-level security"), "{error}");
    s.run("ALTER TABLE pgmq.topic_bindings DISABLE ROW LEVEL SECURITY").await;

    vtq.migrate().await.unwrap();

    assert_eq!(s.rows(bindings).await, before);
    assert_eq!(s.value::<i32>("SELECT pgmq.send_topic('a.b', '1')").await, 2);
    assert_eq!(s.count("vtq.publish('a.b', '1')").await, 2);
    let privileges = format!(
        "SELECT has_table_privilege('{}', 'pgmq.topic_bindings', unnest('{{SELECT,DELETE}}'::text[]))",
        app.name()
    );
    assert_eq!(s.values::<bool>(&privileges).await, [true, false]);
    s.run("SELECT pgmq.unbind_topic('#', 'q')").await;
    assert_eq!(s.count("public.mine").await, 1);
    app.drop(&s).await;
}
