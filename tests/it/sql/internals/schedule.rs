//! The private functions with which workers send scheduled runs.

use serde_json::{Value, json};

use crate::sql::session::Session;

/// A session in a database with queue `q` and schedule `s`, whose next tick is past by a second.
async fn with_schedule() -> Session {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.schedule_add('s', '0 * * * *', 'q', '{"n": 1}', headers => '{"h": true}')"#).await;
    plan(&s, "now() - interval '1 s'").await;
    s
}

/// Sets the next tick.
async fn plan(s: &Session, at: &str) {
    s.run(&format!("UPDATE vtq._schedule SET next_at = {at}, due_at = {at}")).await;
}

async fn listed(s: &Session) -> Value {
    s.row("SELECT * FROM vtq.schedule_list()").await
}

/// The call that fires the tick that is next, as a worker makes it that has just looked.
async fn fire_call(s: &Session) -> String {
    s.value(
        "SELECT format('SELECT msg_id FROM vtq._fire(%L, %L, %L, ARRAY[%L]::timestamptz[], %L, 0)',
            name, revision, next_at, next_at, next_at + interval '1 h') FROM vtq._due_in(NULL, 1, NULL)",
    )
    .await
}

#[tokio::test]
async fn new_schedule_waits_for_a_worker_to_compute_its_next_run() {
    let s = Session::with_queue("{}").await;

    assert!(s.value::<bool>("SELECT vtq.schedule_add('s', '0 3 * * *', 'q', '1', 'Europe/Berlin')").await);

    let listed = listed(&s).await;
    assert_eq!((&listed["state"], &listed["next_at"]), (&json!("new"), &Value::Null));
    assert_eq!((&listed["timezone"], &listed["missed"]), (&json!("Europe/Berlin"), &json!("once")));
    let due = s.row("SELECT name, due_in <= '0' AS is_due, next_at FROM vtq._due_in(NULL, 1, NULL)").await;
    assert_eq!(due, json!({"name": "s", "is_due": true, "next_at": null}));
    let plan = "SELECT count(*) FROM vtq._fire('s', (SELECT revision FROM vtq._schedule), NULL, '{}', '2100-01-01', 0)";
    assert_eq!(s.value::<i64>(plan).await, 0);
    assert!(
        s.value::<bool>("SELECT next_at = '2100-01-01' AND state = 'active' FROM vtq.schedule_list()").await
    );
}

#[tokio::test]
async fn scheduled_run_sends_one_message_that_names_its_schedule() {
    let s = with_schedule().await;
    let tick: String = s.value("SELECT vtq._iso(next_at) FROM vtq._schedule").await;

    assert_eq!(s.values::<i64>(&fire_call(&s).await).await, [1]);

    let message = s.row("SELECT headers, message FROM vtq.peek('q')").await;
    let headers = json!({"h": true, "vtq_schedule": {"name": "s", "tick": tick}});
    assert_eq!(message, json!({"headers": headers, "message": {"n": 1}}));
    let listed = listed(&s).await;
    assert_eq!((&listed["last_msg_id"], &listed["sent_ct"]), (&json!(1), &json!(1)));
    assert!(s.value::<bool>("SELECT last_tick_at + interval '1 h' = next_at FROM vtq._schedule").await);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq._tick").await, [1]);
}

/// Makes a call three times, as a worker may that has lost the answer. Returns how many messages were sent.
async fn fire_three_times(session: Session, call: String) -> usize {
    let mut sent = 0;
    for _ in 0..3 {
        sent += session.values::<i64>(&call).await.len();
    }
    sent
}

#[tokio::test(flavor = "multi_thread")]
async fn eight_concurrent_sessions_send_a_scheduled_run_once() {
    let s = with_schedule().await;
    for round in 1..=20 {
        let call = fire_call(&s).await;
        let mut sessions = Vec::new();
        for _ in 0..8 {
            sessions.push((s.another().await, call.clone()));
        }

        let tasks: Vec<_> = sessions
            .into_iter()
            .map(|(session, call)| tokio::spawn(fire_three_times(session, call)))
            .collect();
        let mut sent = 0;
        for task in tasks {
            sent += task.await.unwrap();
        }

        assert_eq!((sent, s.count("vtq.q").await), (1, round));
        plan(&s, &format!("now() - interval '{round} min'")).await;
    }
}

#[tokio::test]
async fn scheduled_run_is_not_sent_again_when_next_at_is_reset() {
    let s = with_schedule().await;
    let tick: String = s.value("SELECT next_at::text FROM vtq._schedule").await;
    s.run(&fire_call(&s).await).await;
    plan(&s, &format!("'{tick}'")).await;

    assert_eq!(s.values::<i64>(&fire_call(&s).await).await, Vec::<i64>::new());

    assert_eq!((s.count("vtq.q").await, s.count("vtq._tick").await), (1, 1));
    assert!(s.value::<bool>("SELECT next_at > now() AND sent_ct = 1 FROM vtq._schedule").await);
}

#[tokio::test]
async fn rollback_leaves_neither_the_message_nor_the_record_of_the_run() {
    let s = with_schedule().await;
    let call = fire_call(&s).await;
    s.run(&format!("BEGIN; {call}; ROLLBACK")).await;
    assert_eq!((s.count("vtq.q").await, s.count("vtq._tick").await), (0, 0));

    assert_eq!(s.values::<i64>(&call).await.len(), 1);
}

#[tokio::test]
async fn concurrent_sender_of_a_scheduled_run_does_not_wait() {
    let a = with_schedule().await;
    let b = a.another().await;
    let call = fire_call(&a).await;
    a.run(&format!("BEGIN; {call}")).await;

    b.run("SET statement_timeout = '20 s'").await;
    assert_eq!(b.values::<i64>(&call).await.len(), 0);
    a.run("COMMIT").await;

    assert_eq!(b.values::<i64>(&call).await.len(), 0);
    assert_eq!(a.count("vtq.q").await, 1);
}

#[tokio::test]
async fn changed_schedule_is_not_sent_with_its_old_definition() {
    let changes = [
        "SELECT vtq.schedule_add('s', '0 * * * *', 'q', '2')",
        "SELECT vtq.schedule_pause('s')",
        "SELECT vtq.schedule_remove('s')",
        "SELECT vtq.schedule_remove('s'); SELECT vtq.schedule_add('s', '0 * * * *', 'q', '2')",
    ];
    for change in changes {
        let s = with_schedule().await;
        let call = fire_call(&s).await;
        s.run(change).await;

        assert_eq!(s.values::<i64>(&call).await.len(), 0, "{change}");
        assert_eq!(s.count("vtq.q").await, 0, "{change}");
    }
}

#[tokio::test]
async fn paused_schedule_is_not_due_and_keeps_its_next_run() {
    let s = with_schedule().await;

    assert!(s.value::<bool>("SELECT vtq.schedule_pause('s', 'moving house')").await);
    assert!(!s.value::<bool>("SELECT vtq.schedule_pause('s', 'still')").await);

    let paused = listed(&s).await;
    assert_eq!((&paused["state"], &paused["pause_reason"]), (&json!("paused"), &json!("still")));
    assert_eq!(s.count("vtq._due_in(NULL, 9, NULL)").await, 0);
    assert!(s.value::<bool>("SELECT vtq.schedule_resume('s')").await);
    assert!(!s.value::<bool>("SELECT vtq.schedule_resume('s')").await);
    assert!(s.value::<bool>("SELECT due_in < '0' FROM vtq._due_in(NULL, 9, NULL)").await);
}

#[tokio::test]
async fn schedule_with_a_timed_pause_is_due_when_the_pause_expires() {
    let s = with_schedule().await;

    s.run("SELECT vtq.schedule_pause('s', until => now() + interval '1 h')").await;

    assert!(
        s.value::<bool>("SELECT due_in BETWEEN '59 min' AND '1 h' FROM vtq._due_in(NULL, 9, NULL)").await
    );
    assert_eq!(
        s.refusal("SELECT vtq.schedule_pause('s', until => '2001-01-01 00:00:00+00')").await[..31],
        *"22023 until 2001-01-01 00:00:00"
    );
}

#[tokio::test]
async fn schedule_without_its_queue_fails_and_keeps_its_run() {
    let s = with_schedule().await;
    let call = fire_call(&s).await;
    s.run("SELECT vtq.drop_queue('q')").await;

    assert_eq!(s.code(&call).await, "VT001");
    s.run("SELECT vtq._schedule_failed('s', (SELECT revision FROM vtq._schedule), 'queue is gone', '10 s')")
        .await;

    let failing = listed(&s).await;
    assert_eq!((&failing["state"], &failing["error"]), (&json!("failing"), &json!("queue is gone")));
    assert!(s.value::<bool>("SELECT due_in > '0' FROM vtq._due_in(NULL, 9, NULL)").await);
    s.run("SELECT vtq.create_queue('q')").await;
    assert_eq!(s.values::<i64>(&call).await, [1]);
    assert_eq!(s.value::<String>("SELECT state FROM vtq.schedule_list()").await, "active");
}

#[tokio::test]
async fn records_of_scheduled_runs_are_removed_after_a_day() {
    let s = with_schedule().await;
    s.run(
        "INSERT INTO vtq._tick (name, tick_at, queue, msg_id, sent_at)
        SELECT 's', now() - age - n * interval '1 s', 'q', 0, now()
        FROM unnest('{23 h,25 h,40 days}'::interval[]) AS age, generate_series(1, 30) AS n",
    )
    .await;

    s.run(&fire_call(&s).await).await;

    assert_eq!(s.count("vtq._tick").await, 31);
    s.run("SELECT vtq.schedule_remove('s')").await;
    assert_eq!(s.count("vtq._tick").await, 0);
}

#[tokio::test]
async fn search_for_due_schedules_uses_the_index() {
    let s = Session::with_queue("{}").await;
    s.run(
        "INSERT INTO vtq._schedule (name, cron, timezone, queue, message, missed, missed_cap, grace, next_at, due_at)
        SELECT n, '0 * * * *', 'UTC', 'q', '1', 'skip', 1, '1 min', now() + n * interval '1 h',
            CASE WHEN n % 2 = 0 THEN 'infinity' ELSE now() + n * interval '1 h' END
        FROM generate_series(1, 20000) AS n; ANALYZE vtq._schedule",
    )
    .await;

    let body = "SELECT s.name FROM vtq._schedule AS s WHERE s.due_at < 'infinity' ORDER BY s.due_at, s.name LIMIT 100";
    let plan = vtq_tests::explain(&s.client, body, &[]).await;

    assert_eq!(vtq_tests::seq_scans(&plan), Vec::<String>::new(), "{plan:#}");
    assert!(plan.to_string().contains("_schedule_due"), "{plan:#}");
    assert!(!plan.to_string().contains("Sort Key"), "{plan:#}");
    assert_eq!(s.value::<String>("SELECT name FROM vtq._due_in(NULL, 1, NULL)").await, "1");
}
