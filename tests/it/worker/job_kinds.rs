//! Messages without a kind, and payloads that another version of a job type has written.
//!
//! A process remembers its job types without a kind, so each test has its own queue.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use vtq::worker::json as typed;
use vtq::worker::{Capsule, Stopped, WorkerBuilder};
use vtq::{Context, Failure, Job, QueueOptions, testing};

use super::Fixture;
use super::log::start_log;
use super::steps::{result_of, send};

const QUEUES: [&str; 5] =
    ["kinds_created", "kinds_registered", "kinds_enqueued", "kinds_hooked", "kinds_alone"];

#[derive(Serialize, Deserialize)]
struct Payment<const QUEUE: usize, const IS_REFUND: bool> {
    order: i64,
}

type Charge<const QUEUE: usize> = Payment<QUEUE, false>;
type Refund<const QUEUE: usize> = Payment<QUEUE, true>;

impl<const QUEUE: usize, const IS_REFUND: bool> Job for Payment<QUEUE, IS_REFUND> {
    const QUEUE: &'static str = QUEUES[QUEUE];
    const KIND: Option<&'static str> = if IS_REFUND { Some("refund") } else { None };
    type State = ();

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

async fn run_once(f: &Fixture, setup: impl FnOnce(WorkerBuilder) -> WorkerBuilder) -> Stopped {
    f.start_custom(|builder| setup(builder).once()).ended().await
}

/// Sends a refund and two messages without a kind, and returns how many a worker for refunds completes.
async fn refunded<const QUEUE: usize>(f: &Fixture) -> u64 {
    f.vtq.create::<Refund<QUEUE>>().await.unwrap();
    f.vtq.enqueue(&Refund::<QUEUE> { order: 1 }).await.unwrap();
    for order in [2, 3] {
        f.vtq.queue(QUEUES[QUEUE]).unwrap().send(&json!({"order": order})).await.unwrap();
    }
    run_once(f, |builder| builder.job::<Refund<QUEUE>>(())).await.done
}

#[tokio::test]
async fn message_without_a_kind_is_left_to_a_type_without_one_that_the_process_knows() {
    let f = Fixture::new(QueueOptions::new()).await;

    f.vtq.create::<Charge<0>>().await.unwrap();
    drop(vtq::Worker::builder(&f.vtq).job::<Charge<1>>(()));
    f.vtq.create::<Refund<2>>().await.unwrap();
    f.vtq.enqueue(&Charge::<2> { order: 4 }).await.unwrap();

    assert_eq!([refunded::<0>(&f).await, refunded::<1>(&f).await, refunded::<2>(&f).await], [1; 3]);
    assert_eq!(f.number("SELECT count(*) FROM vtq.kinds_enqueued WHERE read_ct = refunded_ct").await, 3);
}

#[tokio::test]
async fn dead_letter_without_a_kind_reaches_no_hook_of_another_type() {
    let f = Fixture::new(QueueOptions::new()).await;
    f.vtq.create::<Charge<3>>().await.unwrap();
    f.vtq.enqueue(&Charge::<3> { order: 1 }).await.unwrap();
    f.vtq.enqueue(&Refund::<3> { order: 20 }).await.unwrap();
    f.client.batch_execute("UPDATE vtq.kinds_hooked SET expires_at = clock_timestamp()").await.unwrap();
    let orders = Arc::new(AtomicUsize::new(0));
    let sum = orders.clone();
    let hook = move |refund: Refund<3>, _| {
        sum.fetch_add(refund.order as usize, Ordering::SeqCst);
        async {}
    };

    let worker = f.start_custom(|builder| builder.job::<Refund<3>>(()).on_dead_letter(hook));
    super::until("the refund's hook runs", async || orders.load(Ordering::SeqCst) >= 20).await;
    worker.stop().await;

    assert_eq!(f.number("SELECT count(*) FROM vtq.kinds_hooked_dlq").await, 2);
    assert_eq!(orders.load(Ordering::SeqCst), 20);
}

#[tokio::test]
async fn type_that_has_gained_a_kind_runs_its_old_messages_and_warns_once() {
    let (log, _logging, _other) = start_log();
    let f = Fixture::new(QueueOptions::new()).await;

    assert_eq!(refunded::<4>(&f).await, 3);

    let [line] = &log.lines("kind_assumed")[..] else { panic!("{}", log.text()) };
    assert!(line.starts_with("WARN") && line.ends_with(r#"queue=kinds_alone kind="refund""#), "{line}");
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Report {
    language: Option<String>,
}

impl Job for Report {
    const QUEUE: &'static str = "reports";
    const KIND: Option<&'static str> = None;
    type State = ();

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[tokio::test]
async fn unit_struct_can_gain_optional_fields_but_no_required_ones() {
    #[derive(Serialize)]
    struct Unit;
    let f = Fixture::new(QueueOptions::new()).await;
    f.vtq.create::<Report>().await.unwrap();
    f.vtq.queue("reports").unwrap().send(&Unit).await.unwrap();
    f.queue.send(&Unit).await.unwrap();

    let queued = testing::enqueued::<Report>(&f.vtq).await.unwrap();
    let optional = run_once(&f, |builder| builder.job::<Report>(())).await;
    let required = f.start(typed(|_: Refund<0>, _| async {}), |builder| builder.once()).ended().await;

    assert_eq!(queued, [Report { language: None }]);
    assert_eq!((optional.done, required.dead), (1, 1));
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "data")]
enum Change {
    Stock(HashMap<u32, u128>),
    Several(Vec<Change>),
}

#[tokio::test]
async fn adjacently_tagged_enum_with_integer_keys_survives_jsonb() {
    let f = Fixture::new(QueueOptions::new()).await;
    let change = Change::Several(vec![Change::Stock(HashMap::from([(7, u128::MAX)]))]);
    let handler = typed(|change: Change, context: Context| async move {
        let saved = context.checkpoint("save", async || Ok(change.clone())).await?;
        context.sleep("replay", std::time::Duration::from_millis(1)).await?;
        context.set_result(&(saved == change).then_some(saved));
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    let id = send(&f, &change).await;

    assert!(result_of(&f, id).await.is_object());
    assert_eq!(f.queue.results(&[id]).await.unwrap()[0].value::<Change>().unwrap(), change);
    worker.stop().await;
}

#[derive(Serialize, Deserialize)]
struct Service<const CLOSES: bool> {}

impl<const CLOSES: bool> Job for Service<CLOSES> {
    const QUEUE: &'static str = "users";
    const KIND: Option<&'static str> = Some(if CLOSES { "close_account" } else { "welcome" });
    type State = ();

    async fn run(self, (): &(), context: Context) -> Result<(), Failure> {
        if !CLOSES {
            context.until_cancelled().await;
        }
        Ok(())
    }
}

#[tokio::test]
async fn message_without_a_kind_is_deferred_while_another_live_worker_has_a_different_kind() {
    let f = Fixture::new(QueueOptions::new()).await;
    f.vtq.create::<Service<true>>().await.unwrap();
    let send = async || f.vtq.queue("users").unwrap().send(&json!({})).await.unwrap();
    let closed = async || run_once(&f, |builder| builder.job::<Service<true>>(())).await.done;
    send().await;
    let welcomes = f.start_custom(|builder| {
        builder.capsule(Capsule::job::<Service<false>>(()).concurrency(1)).drain_timeout(Duration::ZERO)
    });
    let busy = "SELECT count(*) FROM vtq.users WHERE read_ct = 1";
    super::until("the first worker is busy", async || f.number(busy).await == 1).await;
    send().await;

    assert_eq!(closed().await, 0);
    assert_eq!(f.number("SELECT count(*) FROM vtq.users_attempts WHERE outcome <> 'deferred'").await, 0);

    welcomes.stop().await;
    f.client.batch_execute("DELETE FROM vtq.users").await.unwrap();
    send().await;
    assert_eq!(closed().await, 1);
}

#[tokio::test]
async fn only_live_workers_with_a_different_kind_for_the_queue_count() {
    let f = Fixture::new(QueueOptions::new()).await;
    let insert = "INSERT INTO vtq._worker (worker_id, host, pid, version, queues, kinds, heartbeat_at)
        VALUES ('other', 'h', 1, '1', '{a_b, c}', jsonb_build_array($1::jsonb), clock_timestamp() - $2::text::interval)";

    for (entry, age, expected) in [
        (json!({"name": "a_b", "kinds": ["own", "other"]}), "0", 1),
        (json!({"name": "a_*", "kinds": [null]}), "0", 1),
        (json!({"name": "a_b", "kinds": ["own"]}), "0", 0),
        (json!({"name": "c", "kinds": ["other"]}), "0", 0),
        (json!({"name": "a_b", "kinds": ["other"]}), "1 hour", 0),
    ] {
        f.client.batch_execute("DELETE FROM vtq._worker").await.unwrap();
        f.client.execute(insert, &[&entry, &age]).await.unwrap();

        let found = f.number("SELECT vtq._has_other_kind('a_b', 'own', 0)::integer::bigint").await;
        assert_eq!(found, expected, "{entry} {age}");
    }
}
