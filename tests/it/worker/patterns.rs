//! Worker pools with queue patterns.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Semaphore;
use vtq::worker::{Capsule, WakeUp, WorkerEvent, handler_fn};
use vtq::{ConnectOptions, Context, QueueOptions};

use super::{Fixture, Running, gated, until};

/// A poll interval that no test waits for.
const NEVER: Duration = Duration::from_secs(3600);

async fn run(fixture: &Fixture, sql: &str) {
    fixture.client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}"));
}

/// Creates the queues, with `count` messages in each.
async fn create(fixture: &Fixture, queues: &[&str], count: u32) {
    for queue in queues {
        run(fixture, &format!("SELECT vtq.create_queue('{queue}')")).await;
        run(fixture, &format!("SELECT vtq.send('{queue}', '1') FROM generate_series(1, {count})")).await;
    }
}

fn tenants() -> Capsule {
    Capsule::new(["tenant_*"], handler_fn(|_, _| async {}))
}

async fn until_done(fixture: &Fixture, queue: &str, count: i64) {
    let archived = format!("SELECT count(*) FROM vtq.{queue}_archive");
    until(&format!("{count} done in {queue}"), async || fixture.number(&archived).await == count).await;
}

/// Waits until the worker is listed with these queues.
async fn until_listed(fixture: &Fixture, queues: &str) {
    let listed =
        format!("SELECT count(*) FROM vtq.workers() WHERE queues @> '{queues}' AND queues <@ '{queues}'");
    until(&format!("a worker of {queues}"), async || fixture.number(&listed).await == 1).await;
}

/// Waits until the worker has slept since its last message and its last change of queues.
async fn until_asleep(worker: &Running) {
    let is_sleep = |event: &WorkerEvent| match event {
        WorkerEvent::Asleep => Some(true),
        WorkerEvent::RunStarted { .. } | WorkerEvent::QueuesChanged { .. } => Some(false),
        _ => None,
    };
    until("the worker to sleep", async || worker.events.picked(is_sleep).last() == Some(&true)).await;
}

fn troubles(worker: &Running) -> Vec<String> {
    worker.events.picked(|event| match event {
        WorkerEvent::QueueTrouble { queue, error } => Some(format!("{queue}: {error}")),
        _ => None,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_that_are_created_dropped_and_recreated_are_followed_without_a_poll() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.send_all([1]).await;
    let worker = fixture.start_custom(|builder| builder.capsule(tenants()).slowest_poll(NEVER));
    until_asleep(&worker).await;
    assert_eq!(worker.health.condition(), vtq::worker::Condition::Working);

    for _ in 0..2 {
        create(&fixture, &["tenant_a"], 1).await;
        until_done(&fixture, "tenant_a", 1).await;
        until_listed(&fixture, "{tenant_a}").await;
        until_asleep(&worker).await;
        run(&fixture, "SELECT vtq.send('tenant_a', '2')").await;
        until_done(&fixture, "tenant_a", 2).await;
        until_asleep(&worker).await;
        run(&fixture, "SELECT vtq.drop_queue('tenant_a')").await;
        until_listed(&fixture, "{}").await;
    }

    assert!(
        !troubles(&worker).iter().any(|error| error.contains("does not exist")),
        "{:?}",
        troubles(&worker)
    );
    assert_eq!((worker.stop().await.done, fixture.live().await), (4, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_without_notifications_finds_a_new_queue() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let worker = fixture.start_custom(|builder| builder.capsule(tenants()).wake_up(WakeUp::Poll));
    until_asleep(&worker).await;

    create(&fixture, &["tenant_a"], 1).await;

    until_done(&fixture, "tenant_a", 1).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_attempt_finishes_after_its_queue_is_renamed() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    create(&fixture, &["tenant_a", "tenant_b"], 1).await;
    let gate = Arc::new(Semaphore::new(0));
    let worker = fixture.start_custom(|builder| {
        builder.capsule(Capsule::new(["tenant_*"], gated(gate.clone()))).slowest_poll(NEVER)
    });
    let started = async || worker.events.count(|event| matches!(event, WorkerEvent::RunStarted { .. })) == 2;
    until("the handlers to start", started).await;

    until_asleep(&worker).await;
    run(&fixture, "SELECT vtq.rename_queue('tenant_a', 'tenant_c'), vtq.rename_queue('tenant_b', 'former')")
        .await;
    until_listed(&fixture, "{tenant_c}").await;
    run(&fixture, "SELECT vtq.send('former', '2'), vtq.send('tenant_c', '2')").await;
    gate.add_permits(4);

    until_done(&fixture, "tenant_c", 2).await;
    let stopped = worker.stop().await;
    assert_eq!((stopped.done, stopped.lost), (3, 0));
    assert_eq!(fixture.text("SELECT string_agg(message::text, ' ') FROM vtq.former").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn name_wins_over_patterns_and_then_the_most_specific_pattern() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    create(&fixture, &["q", "a_eu", "a_us", "a_vip"], 1).await;
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let pool = |entry: &'static str| {
        let seen = seen.clone();
        let handler = handler_fn(move |_, context: Context| {
            seen.lock().unwrap().insert(format!("{} by {entry}", context.queue()));
            async {}
        });
        Capsule::new([entry], handler)
    };

    let pools = ["*", "a_*", "*us", "*_eu", "a_vip*", "a_vip"].map(pool);
    let worker =
        fixture.start_custom(|builder| pools.into_iter().fold(builder.once(), |all, one| all.capsule(one)));

    assert_eq!(worker.ended().await.done, 4);
    let seen: Vec<_> = seen.lock().unwrap().iter().cloned().collect();
    assert_eq!(seen, ["a_eu by *_eu", "a_us by a_*", "a_vip by a_vip", "q by *"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_of_a_pattern_take_turns_after_the_entries_before_it() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    create(&fixture, &["tenant_a", "tenant_b", "tenant_c", "urgent"], 2).await;
    // A slow handler gets no prefetch, so each read takes one message.
    let slow = handler_fn(|_, _| tokio::time::sleep(Duration::from_millis(100)));
    let pool = Capsule::new(["urgent", "tenant_*"], slow).concurrency(1);

    let worker = fixture.start_custom(|builder| builder.capsule(pool).once());

    let events = worker.events.clone();
    worker.ended().await;
    let order = events.picked(|event| match event {
        WorkerEvent::RunStarted { queue, .. } => Some(queue.as_str().replace("tenant_", "")),
        _ => None,
    });
    assert_eq!(order, ["urgent", "urgent", "a", "b", "c", "a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_idle_queues_are_not_read_and_still_wake_the_worker() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let worker = fixture.start_custom(|builder| builder.capsule(tenants()).slowest_poll(NEVER));
    // Any read of `tenant_1` fails, and the worker would report that.
    run(
        &fixture,
        r#"SELECT vtq.create_queue('tenant_' || n) FROM generate_series(1, 11) AS n; DROP FUNCTION vtq."_tenant_1.claim""#,
    )
    .await;
    let has_added =
        |event: &WorkerEvent| matches!(event, WorkerEvent::QueuesChanged { added, .. } if added.len() == 11);
    until("the queues to be added", async || worker.events.count(has_added) == 1).await;
    until_asleep(&worker).await;
    run(&fixture, "SELECT vtq.send('tenant_11', '1')").await;
    until_done(&fixture, "tenant_11", 1).await;
    assert_eq!(troubles(&worker), Vec::<String>::new());
    until_asleep(&worker).await;

    run(&fixture, "SELECT vtq.drop_queue('tenant_' || n) FROM generate_series(1, 9) AS n").await;
    until_listed(&fixture, "{tenant_10,tenant_11}").await;
    until_asleep(&worker).await;
    run(&fixture, "SELECT vtq.send('tenant_10', '1', delay => '1 s')").await;
    until_done(&fixture, "tenant_10", 1).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_is_skipped_until_the_role_gets_its_grant() {
    let mut fixture = Fixture::new(QueueOptions::new()).await;
    create(&fixture, &["tenant_a", "tenant_b"], 1).await;
    let role = format!("{}_worker", fixture.db.name());
    run(&fixture, &format!("CREATE ROLE {role}; SELECT vtq.grant('tenant_a', '{role}', 'work')")).await;
    let options = ConnectOptions::from_url(fixture.db.url()).unwrap();
    fixture.vtq = options.param("options", &format!("-c role={role}")).unwrap().connect().await.unwrap();

    let worker = fixture.start_custom(|builder| builder.capsule(tenants()).slowest_poll(NEVER));
    until_done(&fixture, "tenant_a", 1).await;
    until_asleep(&worker).await;
    run(&fixture, &format!("SELECT vtq.grant('tenant_b', '{role}', 'work')")).await;
    until_done(&fixture, "tenant_b", 1).await;

    let troubles = troubles(&worker);
    assert!(troubles.len() == 1 && troubles[0].contains("--to work --queue tenant_b"), "{troubles:?}");
    worker.stop().await;
    run(&fixture, &format!("DROP OWNED BY {role}; DROP ROLE {role}")).await;
}
