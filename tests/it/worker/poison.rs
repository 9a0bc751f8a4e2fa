//! A message that crashes its worker late in its attempt does not dead-letter other messages.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::worker::{Capsule, Condition, Handler, Location, WorkerEvent, handler_fn};
use vtq::{Message, QueueOptions};

use super::{Fixture, LONG_LEASE, Running, gated, until};

/// Longer than the brief isolation of a suspect.
const SLOW: Duration = Duration::from_secs(6);

/// Returns a queue whose messages 1 to `count` were in flight when their worker crashed.
async fn after_a_crash(max_attempts: u16, count: usize) -> Fixture {
    let options = QueueOptions::new().visibility_timeout(Duration::from_secs(1)).max_attempts(max_attempts);
    let fixture = Fixture::new(options).await;
    fixture.send_all(0..count).await;
    fixture.number("SELECT count(*) FROM vtq.read('q', '1 ms', 100)").await;
    fixture.client.batch_execute("SELECT pg_sleep(0.002)").await.unwrap();
    fixture
}

fn started(worker: &Running) -> usize {
    worker.events.count(|event| matches!(event, WorkerEvent::RunStarted { .. }))
}

fn isolated(worker: &Running) -> usize {
    worker.events.count(|event| matches!(event, WorkerEvent::RunsAlone { .. }))
}

/// Adds a permit to `crash` after `SLOW`, and never finishes. Suspects start in any order, so the poison message is
/// whichever starts first.
fn slow_poison(crash: Arc<Semaphore>) -> impl Handler {
    handler_fn(move |_, _| {
        let crash = crash.clone();
        async move {
            tokio::time::sleep(SLOW).await;
            crash.add_permits(1);
            std::future::pending::<()>().await;
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_poison_message_is_the_only_dead_letter() {
    let fixture = after_a_crash(2, 3).await;
    fixture.client.batch_execute("SELECT vtq.create_queue('other')").await.unwrap();
    let crash = Arc::new(Semaphore::new(0));
    let other = Capsule::new(["other"], handler_fn(|_, _| async {}));
    let worker = fixture
        .start(slow_poison(crash.clone()), |builder| builder.capsule(other).visibility_timeout(LONG_LEASE));
    until("the poison message to start", async || started(&worker) == 1).await;
    fixture.number("SELECT vtq.send('other', '1')").await;

    until("the crash", async || crash.available_permits() == 1).await;
    assert_eq!((started(&worker), worker.health.condition()), (1, Condition::Working));
    worker.kill();
    let poison = fixture.number("UPDATE vtq.q SET vt = now() WHERE vt > now() RETURNING msg_id").await;

    let heir = fixture.start(handler_fn(|_, _| async {}), |builder| builder.visibility_timeout(LONG_LEASE));
    until("the queue to be empty", async || fixture.live().await == 0).await;
    heir.stop().await;
    let dead =
        "SELECT string_agg(msg_id || ' ' || (headers #>> '{vtq_dead_letter,reason}'), ', ') FROM vtq.q_dlq";
    assert_eq!(fixture.text(dead).await, format!("{poison} worker_died"));
    assert_eq!(fixture.archived().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn third_crash_makes_the_isolation_complete_even_if_no_start_was_recorded() {
    let fixture = after_a_crash(10, 2).await;
    let unstarted = "SELECT count(*) FROM vtq.read('q', '1 ms', 100, holder => 99); SELECT pg_sleep(0.002);";
    fixture.client.batch_execute(&unstarted.repeat(2)).await.unwrap();
    let crash = Arc::new(Semaphore::new(0));

    let worker = fixture.start(slow_poison(crash.clone()), |builder| builder.visibility_timeout(LONG_LEASE));
    until("the crash", async || crash.available_permits() == 1).await;

    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q WHERE vt > now()").await, 1);
    assert_eq!(isolated(&worker), 1);
    worker.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn last_attempt_waits_unleased_for_a_suspect_whose_isolation_has_ended() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let blocked_process = "SELECT vtq.send('q', '1'); SELECT vtq.read('q');
        SELECT vtq._release_suspects('q', '{1}', '{1}', NULL, NULL)";
    fixture.client.batch_execute(blocked_process).await.unwrap();
    let gate = Arc::new(Semaphore::new(0));
    let worker = fixture.start(gated(gate.clone()), |builder| builder.visibility_timeout(LONG_LEASE));
    until("the suspect to start", async || started(&worker) == 1).await;

    fixture.number("SELECT vtq.send('q', '1', max_attempts => 1)").await;

    let released = "SELECT count(*) FROM vtq.q_attempts WHERE msg_id = 2 AND outcome = 'released'";
    until("the message to be released", async || fixture.number(released).await == 1).await;
    let names_suspect = |event: &WorkerEvent| matches!(event, WorkerEvent::AwaitsIsolation { id: 2, running, .. } if running.iter().map(|one| one.1).eq([1]));
    until("the reason to be logged", async || worker.events.count(names_suspect) == 1).await;
    assert_eq!(started(&worker), 1);
    gate.add_permits(2);
    until("both to succeed", async || fixture.archived().await == 2).await;
    assert_eq!(fixture.number(released).await, 1);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_releases_an_isolated_message() {
    let fixture = after_a_crash(2, 2).await;
    let worker = fixture.start(gated(Arc::new(Semaphore::new(0))), |builder| {
        builder.visibility_timeout(LONG_LEASE).drain_timeout(Duration::ZERO).grace(Duration::ZERO)
    });
    until("a suspect to start", async || started(&worker) == 1).await;

    assert_eq!(worker.stop().await.interrupted, 1);

    assert_eq!(fixture.number("SELECT count(*) FROM vtq.read('q', qty => 2) WHERE attempt = 2").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_does_not_dead_letter_last_attempts_that_never_started() {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
    // Fast messages make the worker prefetch. The poison message precedes the messages that have a single attempt.
    fixture.send_all(1..=1000).await;
    fixture.number("SELECT count(vtq.send('q', '0', max_attempts => 1)) FROM generate_series(1, 50)").await;
    let handler = handler_fn(|message: Message, _| async move {
        if message.id() == 1000 {
            std::future::pending::<()>().await;
        }
    });
    let worker = fixture.start_with(handler, 1, |builder| builder);
    until("the poison message to start", async || started(&worker) == 1000).await;

    let leased = "SELECT count(*) FROM vtq.q WHERE vt <> ready_at";
    until("only the poison message to be leased", async || fixture.number(leased).await == 1).await;
    worker.kill();

    fixture
        .client
        .batch_execute("UPDATE vtq.q SET vt = now() WHERE vt <> ready_at; SELECT vtq.sweep('q')")
        .await
        .unwrap();
    assert_eq!(fixture.dead().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_dead_letters_at_most_one_job_that_had_no_slot() {
    for (max_attempts, max_unstarted) in [(1, 5), (5, 1)] {
        let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
        let prepare = format!(
            "SELECT vtq.create_queue('slow', '{{\"max_attempts\": {max_attempts}, \"max_unstarted\": {max_unstarted}}}');
            SELECT vtq.send_batch('slow', array_fill('0'::jsonb, '{{200}}'))"
        );
        fixture.client.batch_execute(&prepare).await.unwrap();
        // The fast messages of the first queue make the worker prefetch.
        fixture.send_all(1..=1000).await;
        let handler = handler_fn(|message: Message, _| async move {
            if message.decode::<i32>().unwrap() == 0 {
                std::future::pending::<()>().await;
            }
        });
        let worker = fixture
            .start_custom(|builder| builder.capsule(Capsule::new(["q", "slow"], handler).concurrency(4)));
        until("four slow jobs to start", async || started(&worker) == 1004).await;

        worker.kill();

        let read_ct = fixture.number("SELECT count(*) FROM vtq.slow WHERE read_ct > 0").await;
        assert!((4..=5).contains(&read_ct), "{read_ct} were leased");
    }
}

#[tokio::test]
async fn dead_letter_says_never_started_only_if_a_start_would_have_been_recorded() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture
        .number("SELECT count(vtq.send('q', '1', max_attempts => n)) FROM generate_series(1, 2) AS n")
        .await;

    for _ in 0..3 {
        let crash = "SELECT count(*) FROM vtq.read('q', '1 ms', 9, holder => 99); SELECT pg_sleep(0.002)";
        fixture.client.batch_execute(crash).await.unwrap();
    }

    let dead = "SELECT string_agg(concat_ws(' ', b ->> 'reason', b ->> 'attempts'), ', ' ORDER BY msg_id)
        FROM vtq.q_dlq, jsonb_extract_path(headers, 'vtq_dead_letter') AS b";
    assert_eq!(fixture.text(dead).await, "worker_died 1, never_started 0");
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_of_a_lost_worker_run_beside_each_other() {
    let fixture = after_a_crash(3, 3).await;

    let worker =
        fixture.start(gated(Arc::new(Semaphore::new(0))), |builder| builder.visibility_timeout(LONG_LEASE));

    until("all to start", async || started(&worker) == 3).await;
    assert_eq!(isolated(&worker), 0);
    worker.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_do_not_end_the_isolation_of_a_last_attempt() {
    let fixture = after_a_crash(2, 1).await;
    let release =
        "SELECT vtq.release('q', '{1}', ARRAY[read_ct], holder => 99) FROM vtq.read('q', holder => 99);";
    fixture.client.batch_execute(&release.repeat(3)).await.unwrap();
    let capsule = Capsule::new(["q"], handler_fn(|_, _| async {})).location(Location::Supervised);

    let worker = fixture.start_custom(|builder| builder.capsule(capsule).visibility_timeout(LONG_LEASE));

    until("it to complete", async || fixture.archived().await == 1).await;
    assert_eq!(isolated(&worker), 1);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_workers_keeps_reading_while_suspects_are_isolated() {
    let fixture = after_a_crash(2, 4).await;
    fixture.client.batch_execute("SELECT vtq.create_queue('other')").await.unwrap();
    let gate = Arc::new(Semaphore::new(0));
    let other = Capsule::new(["other"], handler_fn(|_, _| async {}));
    let start = |()| {
        fixture.start(gated(gate.clone()), |builder| {
            builder.capsule(other.clone()).visibility_timeout(LONG_LEASE)
        })
    };
    let workers = [(); 3].map(start);
    let isolated_ct = || workers.iter().map(isolated).sum::<usize>();
    until("two isolations", async || isolated_ct() == 2).await;
    let refused = "SELECT count(*) FROM vtq.q_attempts
        WHERE reason LIKE 'too many other workers%'";
    until("a worker to be refused", async || fixture.number(refused).await > 0).await;

    fixture.number("SELECT vtq.send('other', '1')").await;

    until("the other job", async || fixture.number("SELECT count(*) FROM vtq.other_archive").await == 1)
        .await;
    assert_eq!(isolated_ct(), 2);
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q WHERE ready_at = enqueued_at").await, 4);
    gate.add_permits(4);
    until("every suspect", async || fixture.archived().await == 4).await;
    assert_eq!(isolated_ct(), 4);
    for worker in workers {
        worker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn isolation_of_a_crashed_worker_counts_for_at_most_one_lease() {
    let fixture = after_a_crash(2, 1).await;
    let worker = fixture.start(gated(Arc::new(Semaphore::new(0))), |builder| builder);
    until("the suspect to run in isolation", async || isolated(&worker) == 1).await;

    let brief = "SELECT count(*) FROM vtq._worker WHERE isolating_until <= clock_timestamp() + '1 s'";
    assert_eq!(fixture.number(brief).await, 1);
    worker.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_two_crashes_suspects_run_one_by_one_beside_other_jobs() {
    let fixture = after_a_crash(5, 3).await;
    fixture.client.batch_execute("SELECT vtq.read('q', '1 ms', 9); SELECT pg_sleep(0.002)").await.unwrap();
    let gate = Arc::new(Semaphore::new(0));
    let for_suspects = gate.clone();
    let handler = handler_fn(move |message: Message, _| {
        let gate = for_suspects.clone();
        async move {
            if message.is_suspect {
                gate.acquire().await.unwrap().forget();
            }
        }
    });
    let worker = fixture.start(handler, |builder| builder.visibility_timeout(LONG_LEASE));

    for suspect in 1..=3 {
        let running =
            "SELECT coalesce(string_agg(msg_id::text, ' '), '') FROM vtq.q WHERE is_suspect AND vt > now()";
        until("the next suspect", async || fixture.text(running).await == suspect.to_string()).await;
        fixture.send_all(0..20).await;
        until("the other jobs", async || fixture.live().await == 4 - suspect).await;
        assert_eq!(fixture.text(running).await, suspect.to_string());
        gate.add_permits(1);
    }

    until("the last suspect", async || fixture.live().await == 0).await;
    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_archive").await, 3);
    assert_eq!(isolated(&worker), 0);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_two_crashes_each_worker_takes_one_suspect() {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
    let gate = Arc::new(Semaphore::new(0));
    let workers = [(); 3].map(|()| fixture.start(gated(gate.clone()), |builder| builder));
    until("the workers to listen", async || fixture.number("SELECT count(*) FROM vtq._sleeper").await == 3)
        .await;

    let two_crashes = "SELECT vtq.send_batch('q', '{1,2,3,4,5}');
        SELECT vtq.read('q', '1 ms', 9); SELECT pg_sleep(0.002); SELECT vtq.read('q', '1 s', 9)";
    fixture.client.batch_execute(two_crashes).await.unwrap();

    until("each to have one", async || workers.iter().all(|worker| started(worker) == 1)).await;
    gate.add_permits(5);
    until("every suspect", async || fixture.archived().await == 5).await;
    for worker in workers {
        worker.stop().await;
    }
}
