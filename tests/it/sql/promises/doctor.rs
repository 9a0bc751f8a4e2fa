//! `vtq.doctor` on queues and workers: each trouble is brought about, found, and gone once its remedy has run.

use vtq_tests::wait_until;

use crate::sql::findings::{LIMIT, found, is_reported, only, remedy};
use crate::sql::session::Session;

/// A sign of life of a worker on `q`; `changes` are columns that differ from those of a healthy one.
async fn worker(s: &Session, id: &str, changes: &str) {
    s.run(&format!(
        "INSERT INTO vtq._worker (worker_id, host, pid, version, queues, last_claim_at, wake_up, started_at)
        VALUES ('{id}', 'h', 1, '99.0.0', '{{q}}', now(), 'listening', now() - interval '1 day');
        UPDATE vtq._worker SET {changes} WHERE worker_id = '{id}'"
    ))
    .await;
}

#[tokio::test]
async fn healthy_queue_has_no_findings() {
    let s = Session::with_queue("{}").await;
    worker(&s, "w", "in_flight = 1").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}'); SELECT vtq.read('q', qty => 2); SELECT vtq.ack('q', '{1}', '{1}')")
        .await;

    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn remedy_recreates_missing_tables() {
    let s = Session::with_queue("{}").await;
    for (table, what) in [
        ("q", "Messages cannot be sent or read"),
        ("q_dlq", "messages that should be dead-lettered stay in the queue"),
        ("q_attempts", "messages cannot be read"),
        ("q_archive", "successful messages run again"),
    ] {
        s.run(&format!("DROP TABLE vtq.{table}")).await;

        let found_now = found(&s).await;
        let line = only(&found_now);

        assert!(
            line.starts_with(&format!("error table vtq.{table}: it is missing")) && line.contains(what),
            "{line}"
        );
        s.run(remedy(line)).await;
        assert_eq!(found(&s).await, Vec::<String>::new());
    }
}

#[tokio::test]
async fn remedy_recreates_missing_functions_and_sequences() {
    let s = Session::with_queue("{}").await;
    s.run("DROP FUNCTION vtq.\"_q.ack\"; DROP SEQUENCE vtq._q_front").await;

    let found_now = found(&s).await;
    let line = only(&found_now);

    assert!(line.starts_with("error queue q: it lacks vtq.\"_q.ack\", vtq._q_front"), "{line}");
    s.run(remedy(line)).await;
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn remedy_recreates_a_missing_index_identically() {
    let s = Session::with_queue("{}").await;
    let all =
        "SELECT indexdef FROM pg_indexes WHERE schemaname = 'vtq' AND tablename ~ '^q' ORDER BY indexname";
    let before: Vec<String> = s.values(all).await;
    let secondary = "SELECT indexname::text FROM pg_indexes
        WHERE schemaname = 'vtq' AND tablename ~ '^q' AND indexname !~ '_pkey$'";
    let indexes: Vec<String> = s.values(secondary).await;
    assert_eq!(indexes.len(), 12);

    for index in indexes {
        s.run(&format!("DROP INDEX vtq.{index}")).await;
        let found_now = found(&s).await;
        let line = only(&found_now);
        assert!(line.starts_with(&format!("warning index vtq.{index}: it is missing")), "{line}");
        s.run(remedy(line)).await;
    }

    assert_eq!(s.values::<String>(all).await, before);
}

#[tokio::test]
async fn index_of_an_interrupted_build_is_rebuilt_or_dropped() {
    let s = Session::with_queue("{}").await;
    s.run(
        "CREATE INDEX _q_line_ccnew ON vtq.q (ready_at);
        UPDATE pg_index SET indisvalid = false WHERE indexrelid IN ('vtq._q_line'::regclass, 'vtq._q_line_ccnew'::regclass)",
    )
    .await;

    let mut remedies: Vec<String> = found(&s).await.iter().map(|line| remedy(line).to_owned()).collect();
    remedies.sort();

    assert_eq!(
        remedies,
        ["DROP INDEX CONCURRENTLY vtq._q_line_ccnew;", "REINDEX INDEX CONCURRENTLY vtq._q_line;"]
    );
    for remedy in remedies {
        s.run(&remedy).await;
    }
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn index_that_is_being_built_is_not_reported() {
    let s = Session::with_queue("{}").await;
    let (writer, builder) = (s.another().await, s.another().await);
    writer.run("BEGIN; SELECT vtq.send('q', '1')").await;
    let building =
        tokio::spawn(async move { builder.run("CREATE INDEX CONCURRENTLY extra ON vtq.q (ready_at)").await });
    let exists = "SELECT to_regclass('vtq.extra') IS NOT NULL";
    wait_until(LIMIT, "the build to begin", async || s.value(exists).await).await;

    let found = found(&s).await;

    assert!(!found.iter().any(|line| line.contains("index vtq.extra")), "{found:?}");
    writer.run("COMMIT").await;
    building.await.unwrap();
}

#[tokio::test]
async fn pause_is_a_note_until_messages_are_ready() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.pause('q', 'the bank is closed')").await;
    let idle = found(&s).await;
    s.send().await;

    let busy = found(&s).await;

    assert!(only(&idle).starts_with("note queue q: paused since "), "{idle:?}");
    assert!(only(&busy).starts_with("warning queue q: paused since "), "{busy:?}");
    assert!(busy[0].contains("with the reason 'the bank is closed'. It has 1 message ready"), "{busy:?}");
    s.run(&format!("{} DELETE FROM vtq.q", remedy(&busy[0]))).await;
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn ready_messages_without_a_worker_are_an_error_after_a_minute() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2}')").await;

    let early = found(&s).await;
    s.run("UPDATE vtq.q SET ready_at = now() - interval '2 min', vt = now() - interval '2 min'").await;
    let late = found(&s).await;

    let sentence = "queue q: no worker is running, and it has 2 messages ready";
    assert!(only(&early).starts_with(&format!("warning {sentence}")), "{early:?}");
    assert!(only(&late).starts_with(&format!("error {sentence}")), "{late:?}");
    // Somebody reads it, with SQL.
    s.read(1).await;
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn old_backlog_despite_workers_is_reported() {
    let s = Session::with_queue(r#"{"max_in_flight": 1}"#).await;
    worker(&s, "w", "in_flight = 1").await;
    s.run("SELECT vtq.send_batch('q', '{1,2}')").await;
    s.run("UPDATE vtq.q SET ready_at = now() - interval '1 h', vt = now() - interval '1 h'").await;

    let few = found(&s).await;
    s.read(1).await;
    let limited = found(&s).await;

    assert!(only(&few).starts_with("warning queue q: falling behind since "), "{few:?}");
    assert!(
        few[0].contains("2 messages ready (the oldest for 1 h") && few[0].contains("too few workers"),
        "{few:?}"
    );
    assert!(only(&limited).contains("Its limit of 1 in flight is reached | "), "{limited:?}");
}

#[tokio::test]
async fn unswept_expired_messages_are_reported() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    s.run("UPDATE vtq.q SET expires_at = now()").await;

    let found_now = found(&s).await;
    let line = found_now.iter().find(|line| line.contains("no worker is dead-lettering")).unwrap();

    s.run(remedy(line)).await;
    let left = found(&s).await;
    assert_eq!(left.len(), 2, "{left:?}");
    assert!(left[0].starts_with("warning queue q: messages are expiring: 1 message expired"), "{left:?}");
    assert!(left[1].starts_with("note queue q: 1 message dead-lettered in the last hour"), "{left:?}");
}

#[tokio::test]
async fn failures_and_dead_letters_are_reported_with_their_cause() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', array_agg('1'::jsonb)) FROM generate_series(1, 110)").await;
    s.run("SELECT vtq.fail('q', msg_id, 1, '{\"class\": \"Timeout\"}') FROM vtq.read('q', qty => 100)").await;
    s.run("SELECT vtq.dead_letter('q', msg_id, 1, 'permanent_failure', '{\"class\": \"Boom\"}') FROM vtq.read('q', qty => 10)")
        .await;

    let found = found(&s).await;

    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].starts_with("warning queue q: failing since "));
    assert!(
        found[1].starts_with(
            "warning queue q: 10 messages dead-lettered in the last hour, 10 in total. The most common cause is Boom"
        ),
        "{found:?}"
    );
}

#[tokio::test]
async fn many_dead_letters_without_retention_are_reported() {
    let s = Session::with_queue("{}").await;
    s.run(
        "INSERT INTO vtq.q_dlq (msg_id, dead_lettered_at, enqueued_at, read_ct, refunded_ct, priority, headers, message)
        SELECT n, now() - interval '1 day', now(), 1, 0, 0, '{}', '1' FROM generate_series(1, 10000) AS n;
        ANALYZE vtq.q_dlq; SELECT setval('vtq._q_seq', 10000)",
    )
    .await;

    let found_now = found(&s).await;
    let line = only(&found_now);

    assert!(is_reported(&s, "table.no_retention").await);
    assert!(line.starts_with("warning table vtq.q_dlq: it has 10000 rows in "), "{line}");
    assert!(
        line.contains("keeps them indefinitely, because dlq_retention is none. Set a retention"),
        "{line}"
    );
    s.run(remedy(line)).await;
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn unmaintained_queue_is_reported() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', delay => '1 h'); UPDATE vtq._queue SET created_at = now() - interval '3 days'").await;

    let found_now = found(&s).await;

    assert!(
        only(&found_now).starts_with("warning queue q: maintenance has not run for 3 days"),
        "{found_now:?}"
    );
    s.run("SELECT vtq.maintain('q')").await;
    assert_eq!(found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn unvacuumed_dead_rows_are_reported() {
    let s = Session::with_queue("{}").await;
    s.run(
        "ALTER TABLE vtq.q SET (autovacuum_vacuum_threshold = 1000000);
        UPDATE vtq._queue SET created_at = now() - interval '1 h'",
    )
    .await;
    s.run("INSERT INTO vtq.q (message) SELECT '1' FROM generate_series(1, 50000)").await;
    s.run("DELETE FROM vtq.q").await;
    // A session publishes its statistics with a delay.
    let is_counted = async || is_reported(&s, "table.not_vacuumed").await;
    wait_until(LIMIT, "the dead rows to be counted", is_counted).await;

    let found_now = found(&s).await;
    let line = only(&found_now);

    assert!(line.starts_with("warning table vtq.q: it has 50000 dead rows and 0 live rows in "), "{line}");
    s.run(remedy(line)).await;
    wait_until(LIMIT, "the vacuum to be counted", async || found(&s).await.is_empty()).await;
}

#[tokio::test]
async fn lint_warnings_are_reported() {
    let s = Session::with_queue(r#"{"timeout": null}"#).await;

    let found_now = found(&s).await;

    assert!(
        only(&found_now).starts_with("warning queue q: timeout is none and visibility_timeout is"),
        "{found_now:?}"
    );
}

#[tokio::test]
async fn schedule_without_its_queue_is_reported_before_its_next_run() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.schedule_add('nightly', '0 3 * * *', 'q', '1'), vtq.drop_queue('q')").await;

    let found = found(&s).await;

    let line = only(&found);
    assert!(
        line.starts_with("warning schedule nightly: it sends to queue \"q\", which does not exist"),
        "{line}"
    );
    s.run(remedy(line)).await;
    assert_eq!(self::found(&s).await, Vec::<String>::new());
}

#[tokio::test]
async fn failing_and_overdue_schedules_are_reported() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.schedule_add(name, '0 * * * *', 'q', '1') FROM unnest('{broken,fine,late,new,newest}'::text[]) AS name").await;
    s.run(
        "UPDATE vtq._schedule SET next_at = now() + interval '1 h', due_at = now() + interval '1 h' WHERE name !~ 'new';
        UPDATE vtq._schedule SET added_at = now() - interval '1 h' WHERE name <> 'newest';
        UPDATE vtq._schedule SET error = 'permission denied', error_at = now() WHERE name = 'broken';
        UPDATE vtq._schedule SET next_at = now() - interval '1 h', due_at = now() - interval '1 h' WHERE name = 'late'",
    )
    .await;

    let found = found(&s).await;

    assert_eq!(found.len(), 3, "{found:?}");
    assert!(
        found[0].starts_with("warning schedule broken: it cannot send since ")
            && found[0].contains("permission denied")
    );
    assert!(found[1].starts_with("warning schedule late: it has been overdue since "), "{found:?}");
    assert!(found[2].starts_with("warning schedule new: no worker has picked it up since "), "{found:?}");
}

#[tokio::test]
async fn each_worker_problem_is_reported_once() {
    let s = Session::with_queue("{}").await;
    for (id, changes) in [
        ("busy", "in_flight = 2, last_claim_at = now() - interval '9 min'"),
        ("deaf", "wake_up = 'deaf'"),
        ("gone1", "heartbeat_at = now() - interval '5 min'"),
        ("gone2", "heartbeat_at = now() - interval '7 min'"),
        ("old", "version = '0.0.1'"),
        ("silent", "last_claim_at = now() - interval '9 min'"),
        ("replaced", "heartbeat_at = now() - interval '5 min'"),
        ("well", "in_flight = 3, started_at = now()"),
    ] {
        worker(&s, id, changes).await;
    }

    // Nobody else serves what these did.
    s.run("SELECT vtq.create_queue('mails')").await;
    s.run("UPDATE vtq._worker SET queues = '{q,mails}' WHERE worker_id ~ '^gone'").await;

    let found = found(&s).await;

    let starts = [
        "warning worker gone1 and 1 more: no heartbeat for 5 min",
        "warning worker deaf: it is not receiving notifications",
        "warning worker old: runs vtq 0.0.1, and the database has vtq ",
        "warning worker silent: it is idle and has not fetched messages for 9 min",
        "note worker busy: it has not fetched messages for 9 min",
    ];
    assert_eq!(found.len(), starts.len(), "{found:#?}");
    for (line, start) in found.iter().zip(starts) {
        assert!(line.starts_with(start), "{line}");
    }
}

#[tokio::test]
async fn only_the_named_queues_are_checked() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('other'); DROP TABLE vtq.other_dlq").await;
    let of = async |queues: &str| {
        s.value::<i64>(&format!("SELECT count(*) FROM vtq.doctor('{{{queues}}}') WHERE object ~ 'other'"))
            .await
    };

    assert_eq!((of("q").await, of("q,other").await), (0, 1));
    assert_eq!(s.code("SELECT vtq.doctor('{q,nobody}')").await, "VT001");
}
