//! One of a queue's workers answers each notification, and the others join when it cannot.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use vtq::worker::{Handler, WorkerEvent, handler_fn};
use vtq::{Context, Failure, Job, QueueOptions};

use super::{Fixture, Running, gated, until};

/// A poll that no test waits for.
const NEVER: Duration = Duration::from_secs(3600);

fn start(fixture: &Fixture, handler: impl Handler, slots: usize) -> Running {
    fixture.start_with(handler, slots, |builder| builder.slowest_poll(NEVER))
}

/// Waits until the workers listen, and each has counted the others.
async fn until_acquainted(fixture: &Fixture, count: i64) {
    let acquainted = "
        SELECT count(*) FROM vtq._worker AS w JOIN vtq._sleeper USING (worker_id)
        WHERE w.heartbeat_at > (SELECT max(started_at) FROM vtq._worker)";
    until("the workers to know each other", async || fixture.number(acquainted).await == count).await;
}

fn started_ct(worker: &Running) -> usize {
    worker.events.count(|event| matches!(event, WorkerEvent::RunStarted { .. }))
}

fn is_asleep(worker: &Running) -> bool {
    let states = worker.events.picked(|event| match event {
        WorkerEvent::RunStarted { .. } => Some(false),
        WorkerEvent::Asleep => Some(true),
        _ => None,
    });
    states.last() == Some(&true)
}

async fn run_one(fixture: &Fixture) {
    fixture.queue.send(&1).await.unwrap();
    until("it to run", async || fixture.live().await == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_worker_answers_after_one_is_killed_or_stops() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let mut workers: Vec<_> = (0..3).map(|_| start(&fixture, handler_fn(|_, _| async {}), 4)).collect();
    until_acquainted(&fixture, 3).await;
    let mut take_holder = || workers.remove(workers.iter().position(|one| started_ct(one) > 0).unwrap());

    run_one(&fixture).await;
    take_holder().kill();
    until("its connections to close", async || {
        let listeners = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%'";
        fixture.number(listeners).await == 2
    })
    .await;
    run_one(&fixture).await;
    take_holder().stop().await;
    run_one(&fixture).await;

    assert_eq!(take_holder().stop().await.done, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_jobs_use_several_workers_and_then_every_slot() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let gate = Arc::new(Semaphore::new(0));
    let workers = [(); 3].map(|()| start(&fixture, gated(gate.clone()), 10));
    until_acquainted(&fixture, 3).await;
    // This lets each worker finish its first checks, which would take whatever they find.
    gate.add_permits(1);
    run_one(&fixture).await;
    // A worker whose check has found that job keeps polling until it sleeps.
    until("the workers to sleep", async || workers.iter().all(is_asleep)).await;
    let before = workers.each_ref().map(started_ct);
    let total = || workers.iter().map(started_ct).sum::<usize>() - 1;

    fixture.send_all(0..10).await;

    until("ten to run", async || total() == 10).await;
    assert!(workers.iter().zip(before).all(|(worker, before)| started_ct(worker) - before < 10));
    for n in 0..20 {
        fixture.queue.send(&n).await.unwrap();
    }
    until("thirty to run", async || total() == 30).await;
    gate.add_permits(30);
    for worker in workers {
        worker.stop().await;
    }
}

#[derive(Serialize, Deserialize)]
struct Old;

impl Job for Old {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("old");
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn job_reaches_the_only_worker_that_knows_its_kind() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let old = [(); 2].map(|()| fixture.start_custom(|builder| builder.job::<Old>(()).slowest_poll(NEVER)));
    until_acquainted(&fixture, 2).await;
    fixture.number("SELECT vtq.send('q', 'null')").await;
    until("an old worker to take the turn", async || fixture.live().await == 0).await;
    let new = start(&fixture, handler_fn(|_, _| async {}), 4);
    until_acquainted(&fixture, 3).await;

    fixture.number(r#"SELECT vtq.send('q', '1', '{"vtq_kind": "new"}')"#).await;

    until("it to run", async || fixture.live().await == 0).await;
    assert_eq!(new.stop().await.done, 1);
    for worker in old {
        worker.stop().await;
    }
}
