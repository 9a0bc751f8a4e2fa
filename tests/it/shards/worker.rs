//! One worker serves all shards.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::admin::Exact;
use vtq::worker::{Capsule, WorkerBuilder, WorkerEvent, handler_fn};
use vtq::{ErrorKind, Message, Worker};
use vtq_tests::wait_until;

use super::{LIMIT, Shards};

/// A handler that takes note of its runs, each of which ends when the test lets it.
struct Runs {
    ends: Semaphore,
    state: Mutex<State>,
}

#[derive(Default, Clone)]
struct State {
    /// The shard of each run, in the order of their starts.
    shards: Vec<i64>,
    running: usize,
    most_at_once: usize,
}

impl Runs {
    fn state(&self) -> State {
        self.state.lock().unwrap().clone()
    }

    async fn have_begun(&self, count: usize) {
        wait_until(LIMIT, "runs begin", async || self.state().shards.len() >= count).await;
    }
}

fn worker(shards: &Shards, concurrency: usize) -> (WorkerBuilder, Arc<Runs>) {
    let runs = Arc::new(Runs { ends: Semaphore::new(0), state: Mutex::default() });
    let shared = runs.clone();
    let handler = handler_fn(move |message: Message, _| {
        let runs = shared.clone();
        let mut state = shared.state.lock().unwrap();
        state.shards.push(message.lease.id >> 45);
        state.running += 1;
        state.most_at_once = state.most_at_once.max(state.running);
        async move {
            runs.ends.acquire().await.unwrap().forget();
            runs.state.lock().unwrap().running -= 1;
        }
    });
    let builder = Worker::builder(&shards.vtq)
        .visibility_timeout(Duration::from_secs(60))
        .heartbeat(Duration::from_millis(100));
    (builder.capsule(Capsule::new(["q"], handler).concurrency(concurrency)), runs)
}

async fn run_during(worker: WorkerBuilder, steps: impl Future<Output = ()>) -> vtq::worker::Stopped {
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let running = tokio::spawn(worker.build().unwrap().run(async { stopped.await.unwrap_or_default() }));
    steps.await;
    let _ = stop.send(());
    running.await.unwrap().unwrap()
}

async fn fill(shards: &Shards, shard: usize, count: usize) {
    shards.sql(shard, &format!("SELECT vtq.send('q', '1') FROM generate_series(1, {count})")).await;
}

async fn has_in_flight(shards: &Shards, count: u64) {
    let holds = async || shards.queue.metrics(Exact::Yes).await.unwrap().in_flight == Some(count);
    wait_until(LIMIT, &format!("{count} in flight"), holds).await;
}

/// Waits until the worker has lengthened a lease on this shard. A claim shows in the database before the worker has it.
async fn has_accepted(shards: &Shards, shard: usize) {
    let client = shards.dbs[shard].client().await;
    let lengthened = "SELECT FROM vtq.q WHERE vt > last_read_at + interval '60 s'";
    wait_until(LIMIT, "a heartbeat", async || client.execute(lengthened, &[]).await.unwrap() > 0).await;
}

#[tokio::test]
async fn one_shard_may_use_all_slots_and_the_others_get_the_next_free_ones() {
    let shards = Shards::joined(3).await;
    fill(&shards, 0, 100).await;
    let (worker, runs) = worker(&shards, 6);
    let steps = async {
        runs.have_begun(6).await;
        fill(&shards, 1, 100).await;
        fill(&shards, 2, 100).await;
        // Of each other shard one message waits, and the rest is left to other workers.
        has_in_flight(&shards, 8).await;
        has_accepted(&shards, 1).await;
        has_accepted(&shards, 2).await;
        assert_eq!(shards.vtq.workers().await.unwrap().len(), 1);

        runs.ends.add_permits(2);
        runs.have_begun(8).await;
        assert!(!runs.state().shards[6..].contains(&0));
        runs.ends.add_permits(298);
        runs.have_begun(300).await;
    };

    let stopped = run_during(worker, steps).await;

    assert_eq!((stopped.done, runs.state().most_at_once), (300, 6));
}

#[tokio::test]
async fn running_worker_starts_processing_a_shard_that_joins() {
    let shards = Shards::unjoined(2).await;
    let (worker, runs) = worker(&shards, 2);
    runs.ends.add_permits(2);
    let events = Arc::new(Mutex::new(Vec::new()));
    let told = events.clone();
    let worker = worker.on_event(move |event| match event {
        WorkerEvent::Started { .. } => told.lock().unwrap().push("started"),
        WorkerEvent::Stopping { .. } => told.lock().unwrap().push("stopping"),
        WorkerEvent::DatabaseLost { part, .. } => told.lock().unwrap().push(*part),
        _ => {}
    });
    let steps = async {
        fill(&shards, 0, 1).await;
        runs.have_begun(1).await;
        wait_until(LIMIT, "it waits for shard 1", async || {
            events.lock().unwrap().contains(&"start of shard 1")
        })
        .await;
        shards.vtq.join_shards().await.unwrap();
        fill(&shards, 1, 1).await;
        runs.have_begun(2).await;
    };

    run_during(worker, steps).await;

    assert_eq!(runs.state().shards, [0, 1]);
    for once in ["started", "stopping"] {
        assert_eq!(events.lock().unwrap().iter().filter(|event| **event == once).count(), 1);
    }
}

#[tokio::test]
async fn prefetched_messages_of_other_shards_are_released_for_a_suspect() {
    let shards = Shards::joined(3).await;
    fill(&shards, 0, 1).await;
    let (worker, runs) = worker(&shards, 1);
    let steps = async {
        runs.have_begun(1).await;
        shards
            .sql(1, "SELECT vtq.send('q', '1', max_attempts => 2); SELECT vtq.read('q', '1 ms'); SELECT pg_sleep(0.002)")
            .await;
        has_in_flight(&shards, 2).await;
        has_accepted(&shards, 1).await;
        fill(&shards, 2, 1).await;
        has_in_flight(&shards, 3).await;
        has_accepted(&shards, 2).await;
        runs.ends.add_permits(3);
        runs.have_begun(3).await;
    };

    run_during(worker, steps).await;

    assert_eq!(runs.state().shards, [0, 1, 2]);
    assert_eq!(shards.sql(2, "SELECT reason FROM vtq.q_attempts").await, "made way for a suspect");
}

#[tokio::test]
async fn worker_stops_if_one_shard_lacks_its_queue() {
    let shards = Shards::joined(2).await;
    shards.sql(1, "SELECT vtq.drop_queue('q')").await;

    let error = worker(&shards, 1).0.build().unwrap().run(std::future::pending()).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::QueueNotFound);
    let all = shards.vtq.metrics_all(Exact::No).await.unwrap();
    assert_eq!(all[0].error.as_deref(), Some("shard 1 does not have the queue: create it again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn pattern_finds_a_new_queue_on_every_shard() {
    let shards = Shards::joined(2).await;
    let pool = Capsule::new(["tenant_*"], handler_fn(|_, _| async {}));
    let worker = Worker::builder(&shards.vtq).capsule(pool).build().unwrap();
    let health = worker.health();

    let stopped = worker.run(async {
        while health.condition() != vtq::worker::Condition::Working {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        shards.vtq.queue("tenant_a").unwrap().create(&vtq::QueueOptions::new()).await.unwrap();
        for shard in 0..2 {
            shards.sql(shard, "SELECT vtq.send('tenant_a', '1')").await;
        }
        while health.so_far().done < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });

    assert_eq!(tokio::time::timeout(LIMIT, stopped).await.unwrap().unwrap().done, 2);
}
