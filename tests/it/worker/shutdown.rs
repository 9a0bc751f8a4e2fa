//! How a worker ends: nothing lost, nothing run twice, nothing counted that did not run.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::worker::{Condition, WakeUp, WorkerEvent, handler_fn};
use vtq::{ErrorKind, QueueOptions, Vtq, Worker};
use vtq_tests::TestDb;

use super::{Fixture, gated, until};

async fn with_messages(count: usize) -> Fixture {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(Duration::from_secs(3))).await;
    fixture.send_all(0..count).await;
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn running_handlers_finish_and_other_messages_are_released() {
    let fixture = with_messages(10).await;
    let gate = Arc::new(Semaphore::new(0));
    let mut worker = fixture.start(gated(gate.clone()), |b| b);
    let events = worker.events.clone();
    until("four to run", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 4).await;

    worker.begin_stop();
    until("the stop to begin", async || events.count(|e| matches!(e, WorkerEvent::Stopping { .. })) == 1)
        .await;
    let lapse_at = fixture.text("SELECT max(vt)::text FROM vtq.q").await;
    let lengthened = format!("SELECT count(*) FROM vtq.q WHERE vt > '{lapse_at}'");
    until("the heartbeat to go on", async || fixture.number(&lengthened).await == 4).await;
    gate.add_permits(4);
    let stopped = worker.ended().await;

    assert_eq!((stopped.done, stopped.interrupted), (4, 0));
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q WHERE vt <= clock_timestamp()").await, 6);
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct <> refunded_ct").await, 0);
    assert_eq!(fixture.number("SELECT count(*) FROM vtq._worker").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_still_running_at_the_drain_timeout_are_released() {
    let fixture = with_messages(2).await;
    let setup = |builder: vtq::worker::WorkerBuilder| {
        builder.drain_timeout(Duration::from_millis(200)).grace(Duration::from_millis(100))
    };
    let worker = fixture.start(handler_fn(|_, _| std::future::pending::<()>()), setup);
    let events = worker.events.clone();
    until("both to run", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 2).await;

    let stopped = worker.stop().await;

    assert_eq!((stopped.interrupted, stopped.given_back, stopped.done), (2, 2, 0));
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q WHERE vt = ready_at AND refunded_ct = 1").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_that_blocks_its_thread_does_not_delay_the_shutdown() {
    let fixture = with_messages(1).await;
    let (end, blocked) = std::sync::mpsc::channel::<()>();
    let blocked = Arc::new(Mutex::new(blocked));
    let handler = handler_fn(move |_, _| {
        let blocked = blocked.clone();
        async move {
            let _ = blocked.lock().unwrap().recv();
        }
    });
    let setup = |builder: vtq::worker::WorkerBuilder| {
        builder.drain_timeout(Duration::from_millis(200)).grace(Duration::from_millis(100))
    };
    let worker = fixture.start(handler, setup);
    let events = worker.events.clone();
    until("it to run", async || events.count(|e| matches!(e, WorkerEvent::RunStarted { .. })) == 1).await;

    let stopped = worker.stop().await;

    assert_eq!((stopped.interrupted, stopped.given_back, stopped.done), (1, 1, 0));
    drop(end);
}

#[tokio::test]
async fn worker_does_not_start_without_its_queue() {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let capsule = vtq::worker::Capsule::new(["nope"], handler_fn(|_, _| async {}));

    let worker = Worker::builder(&vtq).capsule(capsule).build().unwrap();
    let error = worker.run(std::future::pending()).await.unwrap_err();

    assert_eq!(
        (error.kind(), error.to_string().as_str()),
        (ErrorKind::QueueNotFound, "queue \"nope\" does not exist")
    );
    assert!(vtq.workers().await.unwrap().is_empty(), "it is listed as a worker");
}

#[tokio::test]
async fn worker_does_not_start_on_a_database_without_vtq() {
    let db = TestDb::empty().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let capsule = vtq::worker::Capsule::new(["q"], handler_fn(|_, _| async {}));

    let worker = Worker::builder(&vtq).capsule(capsule).build().unwrap();
    let error = worker.run(std::future::pending()).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::NotMigrated);
    assert!(error.to_string().contains("vtq migrate"), "{error}");
}

#[tokio::test]
async fn renewal_interval_above_a_third_of_the_lease_is_rejected() {
    let fixture = with_messages(0).await;
    let capsule = vtq::worker::Capsule::new(["q"], handler_fn(|_, _| async {}));

    for heartbeat in [Duration::from_millis(1100), Duration::MAX] {
        let builder = Worker::builder(&fixture.vtq).capsule(capsule.clone()).heartbeat(heartbeat);
        let error = builder.build().unwrap().run(std::future::pending()).await.unwrap_err();

        assert_eq!(error.kind(), ErrorKind::InvalidConfig);
        assert!(
            error
                .to_string()
                .contains(&format!("heartbeat {} is too slow for queue `q`", vtq::brief(heartbeat))),
            "{error}"
        );
    }
}

#[test]
fn invalid_configuration_is_rejected_at_build_time() {
    let vtq = vtq::ConnectOptions::from_url("postgres://localhost/none").unwrap().lazy().unwrap();
    let capsule = || vtq::worker::Capsule::new(["q"], handler_fn(|_, _| async {}));
    let refusal = |builder: vtq::worker::WorkerBuilder| builder.build().unwrap_err().to_string();

    assert_eq!(refusal(Worker::builder(&vtq)), "a worker needs at least one queue");
    assert_eq!(
        refusal(Worker::builder(&vtq).capsule(capsule().concurrency(0))),
        "concurrency 0 of `q` is not allowed: it must be from 1 to 10000"
    );
    assert_eq!(
        refusal(Worker::builder(&vtq).capsule(capsule()).capsule(capsule())),
        "queue `q` is listed more than once"
    );
}

/// A claim that was dropped might commit all the same, and hide its messages for a whole visibility timeout.
#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_for_a_claim_in_progress() {
    let fixture = with_messages(0).await;
    let hold_claims = "CREATE FUNCTION public.hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            WHILE NOT pg_try_advisory_xact_lock(1) LOOP PERFORM pg_sleep(0.01); END LOOP; RETURN NEW; END $$;
        CREATE TRIGGER hold BEFORE UPDATE OF read_ct ON vtq.q FOR EACH ROW EXECUTE FUNCTION hold();
        SELECT pg_advisory_lock(1)";
    fixture.client.batch_execute(hold_claims).await.unwrap();
    let mut worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder.wake_up(WakeUp::Poll));
    let events = worker.events.clone();
    until("the worker to sleep", async || events.count(|e| matches!(e, WorkerEvent::Asleep)) > 0).await;
    fixture.queue.send(&1).await.unwrap();
    let claiming =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
    until("the claim to be under way", async || fixture.number(claiming).await == 1).await;

    worker.begin_stop();
    until("the stop to begin", async || worker.health.condition() == Condition::Stopping).await;
    fixture.client.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();

    // The message may have started before the worker gives back what waits.
    let stopped = worker.ended().await;
    assert_eq!(stopped.done + stopped.given_back, 1, "{stopped:?}");
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q WHERE vt <> ready_at").await, 0);
}

#[tokio::test]
async fn seen_cancellation_releases_the_job_however_the_handler_returns() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all(["ok", "check", "select", "step"]).await;
    let waiting = Arc::new(Semaphore::new(0));
    let handler = |waiting: Arc<Semaphore>| {
        vtq::worker::json(move |way: String, context: vtq::Context| {
            let waiting = waiting.clone();
            async move {
                let work = async || {
                    waiting.add_permits(1);
                    if context.lease().read_ct > 1 {
                        return context.check_cancelled();
                    }
                    let cause = context.until_cancelled().await;
                    match way.as_str() {
                        "ok" => Ok(()),
                        "select" => Err(cause.into()),
                        _ => context.check_cancelled(),
                    }
                };
                if way != "step" {
                    return work().await;
                }
                if context.checkpoint("import", work).await.is_err() {
                    context.checkpoint("undo", async || Err(vtq::Failure::permanent("compensated"))).await?
                }
                Ok(())
            }
        })
    };
    let first = fixture.start(handler(waiting.clone()), |builder| builder.drain_timeout(Duration::ZERO));
    waiting.acquire_many(4).await.unwrap().forget();

    let stopped = first.stop().await;
    let unused = fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = refunded_ct").await;
    let second = fixture.start(handler(waiting), |builder| builder.once()).ended().await;

    assert_eq!((stopped.done, stopped.given_back, unused), (0, 4, 4));
    assert_eq!((second.done, second.dead), (4, 0));
}
