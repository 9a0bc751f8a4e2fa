//! Roles with the grants that PGMQ needs, and policies on a queue.

use super::{send, with_queue};
use crate::sql::role::Role;

#[tokio::test]
async fn policies_apply_to_readers_and_senders() {
    let s = with_queue().await;
    let app = Role::create(&s, "app").await;
    let name = app.name();
    send(&s, 2).await;
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq TO {name};
        GRANT SELECT, INSERT, UPDATE, DELETE ON pgmq.q_q TO {name}; GRANT SELECT, INSERT ON pgmq.a_q TO {name};
        ALTER TABLE pgmq.q_q ENABLE ROW LEVEL SECURITY;
        SET SESSION AUTHORIZATION {name}"
    ))
    .await;

    assert_eq!(s.count("pgmq.read('q', 0, 9)").await, 0);
    assert_eq!(s.code("SELECT pgmq.send('q', '3')").await, "42501");
    s.run(&format!(
        "RESET SESSION AUTHORIZATION; CREATE POLICY odd ON pgmq.q_q TO {name} USING (message::integer % 2 = 1);
        SET SESSION AUTHORIZATION {name}"
    ))
    .await;

    assert_eq!(s.value::<i64>("SELECT pgmq.send('q', '3')").await, 3);
    assert_eq!(s.code("SELECT pgmq.send('q', '4')").await, "42501");
    assert_eq!(s.code("INSERT INTO pgmq.q_q (message) VALUES ('4')").await, "42501");
    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.read('q', 0, 9)").await, [1, 3]);
    assert!(!s.value::<bool>("SELECT pgmq.delete('q', 2)").await);
    assert!(s.value::<bool>("SELECT pgmq.archive('q', 1)").await);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.pop('q', 9)").await, [3]);

    app.drop(&s).await;
    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.q_q").await, [2]);
}

#[tokio::test]
async fn error_names_the_privilege_that_a_sender_lacks() {
    let s = with_queue().await;
    let app = Role::create(&s, "app").await;
    let name = app.name();
    s.run(&format!("GRANT USAGE ON SCHEMA pgmq TO {name}")).await;
    s.run(&format!("SET SESSION AUTHORIZATION {name}")).await;

    let error = s.client.query("SELECT pgmq.send('q', '1')", &[]).await.unwrap_err();
    let hint = error.as_db_error().and_then(|answer| answer.hint()).unwrap().to_owned();
    s.run("RESET SESSION AUTHORIZATION").await;
    s.run(hint.strip_prefix("Grant the privileges to send: ").unwrap()).await;
    s.run(&format!("SET SESSION AUTHORIZATION {name}")).await;

    s.run("SELECT pgmq.send('q', '1')").await;
    app.drop(&s).await;
}

/// The trigger that notifies clients then runs with the rights of the owner.
#[tokio::test]
async fn worker_sends_schedules_to_a_queue_that_notifies_clients() {
    let s = with_queue().await;
    let role = Role::create(&s, "worker").await;
    s.run(&format!("SELECT vtq.grant('q', '{}', 'work')", role.name())).await;
    s.run("SELECT pgmq.enable_notify_insert('q', 1000)").await;
    let worker = s.another().await;
    worker.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;

    worker.run("SELECT vtq._maintain_tables_as_owner('q')").await;
    s.run("CREATE FUNCTION pg_temp.mine() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
        .await;
    s.run("CREATE TRIGGER mine AFTER UPDATE ON pgmq.notify_insert_throttle EXECUTE FUNCTION pg_temp.mine()")
        .await;

    let refusal = worker.refusal("SELECT vtq._maintain_tables_as_owner('q')").await;
    assert!(refusal.contains("table pgmq.notify_insert_throttle has trigger mine"), "{refusal}");
    role.drop(&s).await;
}

/// A grouped read locks only the first message of each group, and waits for a reader that has locked a later one.
#[tokio::test]
async fn grouped_read_omits_messages_that_a_concurrent_reader_has_leased() {
    let s = with_queue().await;
    let app = Role::create(&s, "app").await;
    let name = app.name();
    send(&s, 2).await;
    s.run(&format!("GRANT USAGE ON SCHEMA pgmq, vtq TO {name}; GRANT SELECT ON vtq._sleeper TO {name}"))
        .await;
    s.run(&format!("GRANT SELECT, UPDATE ON pgmq.q_q TO {name}; SET SESSION AUTHORIZATION {name}")).await;
    let (other, watcher) = (s.another().await, s.another().await);
    other.run("BEGIN; SELECT pgmq.set_vt('q', 2, 30)").await;

    let commit = async {
        let waiting = "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        let limit = std::time::Duration::from_secs(30);
        vtq_tests::wait_until(limit, "the read to wait", async || watcher.count(waiting).await == 1).await;
        other.run("COMMIT").await;
    };
    let (read, ()) =
        tokio::join!(s.values::<i64>("SELECT msg_id FROM pgmq.read_grouped('q', 30, 9)"), commit);

    assert_eq!(read, [1]);
    app.drop(&s).await;
}

#[tokio::test]
async fn role_with_only_pgmq_grants_purges_a_queue_unless_it_has_batch_members() {
    let s = with_queue().await;
    let role = Role::create(&s, "app").await;
    let name = role.name();
    s.run(&format!("GRANT USAGE ON SCHEMA pgmq, vtq TO {name}; GRANT SELECT, DELETE ON pgmq.q_q TO {name}"))
        .await;
    let app = s.another().await;
    app.run(&format!("SET SESSION AUTHORIZATION {name}")).await;
    let purge = "SELECT pgmq.purge_queue('q')";

    send(&s, 2).await;
    assert_eq!(app.value::<i64>(purge).await, 2);

    s.run("SELECT vtq.fan_out('q', '{1}')").await;
    assert!(app.refusal(purge).await.contains("members of batches"));
    assert_eq!(s.count("vtq.q").await, 1);
    role.drop(&s).await;
}

#[tokio::test]
async fn role_without_update_purges_a_queue_that_has_no_batch_members() {
    let s = with_queue().await;
    let role = Role::create(&s, "app").await;
    let name = role.name();
    send(&s, 2).await;
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq, vtq TO {name}; GRANT SELECT ON vtq._queue TO {name};
        GRANT SELECT, DELETE ON pgmq.q_q, vtq.q TO {name};
        SET SESSION AUTHORIZATION {name}"
    ))
    .await;

    assert_eq!(s.value::<i64>("SELECT pgmq.purge_queue('q')").await, 2);
    role.drop(&s).await;
}

#[tokio::test]
async fn grant_of_vtq_takes_nothing_from_a_role_with_pgmq_grants() {
    let s = with_queue().await;
    let role = Role::create(&s, "app").await;
    let name = role.name();
    s.run(&format!("GRANT USAGE ON SCHEMA pgmq TO {name}; GRANT ALL ON pgmq.q_q, pgmq.a_q TO {name}")).await;
    s.run("SELECT vtq.create_queue('other')").await;
    let app = s.another().await;
    app.run(&format!("SET SESSION AUTHORIZATION {name}")).await;

    for (id, (queue, purpose)) in (1..).zip([("other", "send"), ("q", "read"), ("q", "send"), ("q", "work")])
    {
        s.run(&format!("SELECT vtq.grant('{queue}', '{name}', '{purpose}')")).await;
        for call in ["send('q', '1')", "read('q', 30, 1)", &format!("set_vt('q', {id}, 0)"), "pop('q')"] {
            assert_eq!(app.count(&format!("pgmq.{call}")).await, 1, "{call} after {purpose} on {queue}");
        }
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn grants_of_vtq_allow_pop_and_metrics() {
    let s = with_queue().await;
    let role = Role::create(&s, "app").await;
    let name = role.name();
    send(&s, 2).await;
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq TO {name}; SELECT vtq.grant('q', '{name}', 'work'), vtq.grant('q', '{name}', 'read');
        SET SESSION AUTHORIZATION {name}"
    ))
    .await;

    assert_eq!(s.value::<i64>("SELECT msg_id FROM pgmq.pop('q')").await, 1);
    assert_eq!(
        s.value::<Vec<i64>>("SELECT ARRAY[queue_length, total_messages] FROM pgmq.metrics_all()").await,
        [1, 2]
    );
    assert_eq!(s.count("pgmq.list_queues()").await, 1);
    role.drop(&s).await;
}

#[tokio::test]
async fn grant_work_allows_every_kind_of_read() {
    let s = with_queue().await;
    let role = Role::create(&s, "app").await;
    let name = role.name();
    send(&s, 1).await;
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq TO {name}; SELECT vtq.grant('q', '{name}', 'work'); SET SESSION AUTHORIZATION {name}"
    ))
    .await;

    for read in ["read", "read_grouped", "read_grouped_rr", "read_grouped_head"] {
        for function in [read.to_owned(), format!("{read}_with_poll")] {
            assert_eq!(s.count(&format!("pgmq.{function}('q', 30, 9)")).await, 1, "{function}");
            assert_eq!(s.count("pgmq.set_vt('q', 1, 0)").await, 1);
        }
    }
    assert_eq!(s.count("pgmq.read('q', 30, 9, '1')").await, 1);
    assert!(s.value::<bool>("SELECT pgmq.delete('q', 1)").await);
    role.drop(&s).await;
}

#[tokio::test]
async fn monitor_reads_metrics_and_no_payload() {
    let s = with_queue().await;
    send(&s, 2).await;

    s.run("SET ROLE pg_monitor").await;

    assert_eq!(s.value::<i64>("SELECT queue_length FROM pgmq.metrics_all()").await, 2);
    assert_eq!(s.code("SELECT message FROM pgmq.q_q").await, "42501");
}

#[tokio::test]
async fn worker_that_sends_with_pgmq_grants_still_observes_a_pause() {
    let s = with_queue().await;
    let role = Role::create(&s, "app").await;
    let name = role.name();
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq TO {name}; GRANT ALL ON pgmq.q_q TO {name};
        SELECT vtq.grant('q', '{name}', 'work'), vtq.pause('q'); SET SESSION AUTHORIZATION {name}"
    ))
    .await;

    send(&s, 1).await;

    assert_eq!(s.count("pgmq.read('q', 30, 1)").await, 0);
    role.drop(&s).await;
}
