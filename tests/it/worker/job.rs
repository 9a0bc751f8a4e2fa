//! Jobs: a type that knows its queue, the options of it, and what is to be done.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use vtq::testing::{self, Delivery};
use vtq::worker::{CancelCause, Capsule, Handler, Outcome};
use vtq::{Context, Created, ErrorKind, Failure, Job, QueueOptions, SendOptions, Vtq, Worker};
use vtq_tests::TestDb;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Charge {
    order: i64,
}

/// A shop whose card reader writes down what it charged.
#[derive(Default)]
struct Shop {
    charged: Mutex<Vec<i64>>,
}

impl Job for Charge {
    const QUEUE: &'static str = "charges";
    const KIND: Option<&'static str> = None;
    type State = Shop;

    fn options() -> QueueOptions {
        QueueOptions::new().max_attempts(8)
    }

    async fn run(self, shop: &Shop, context: Context) -> Result<(), Failure> {
        if self.order == 0 {
            return Err(Failure::permanent("order 0 is no order"));
        }
        if self.order == 404 {
            return Err(Failure::defer(Duration::from_secs(3600)));
        }
        assert_eq!(context.queue().as_str(), Self::QUEUE);
        assert_eq!(context.message().unwrap().decode::<Self>()?.order, self.order);
        shop.charged.lock().unwrap().push(self.order);
        Ok(())
    }
}

/// The same shop's other job.
#[derive(Serialize, Deserialize)]
struct Refund(i64);

impl Job for Refund {
    const QUEUE: &'static str = "refunds";
    const KIND: Option<&'static str> = None;
    type State = Shop;

    async fn run(self, shop: &Shop, context: Context) -> Result<(), Failure> {
        shop.charged.lock().unwrap().retain(|order| *order != self.0);
        let tx = context.transaction().await?;
        tx.enqueue(&Charge { order: -self.0 }).await?;
        tx.done().await?;
        Ok(())
    }
}

/// Shares its queue with `Charge`, which has no kind.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Void(i64);

impl Job for Void {
    const QUEUE: &'static str = "charges";
    const KIND: Option<&'static str> = Some("void");
    type State = Shop;

    async fn run(self, shop: &Shop, _: Context) -> Result<(), Failure> {
        shop.charged.lock().unwrap().push(-self.0);
        Ok(())
    }
}

async fn shop() -> (TestDb, Vtq) {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    vtq.create::<Charge>().await.unwrap();
    vtq.create::<Refund>().await.unwrap();
    (db, vtq)
}

async fn process_all(worker: vtq::worker::WorkerBuilder) -> vtq::worker::Stopped {
    worker.once().build().unwrap().run(std::future::pending()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_run_with_shared_state() {
    let (_db, vtq) = shop().await;
    let shop = Arc::new(Shop::default());
    vtq.enqueue(&Charge { order: 7 }).await.unwrap();
    let more = [Charge { order: 8 }, Charge { order: 0 }];
    vtq.enqueue_batch(&more, &SendOptions::new()).await.unwrap();

    let stopped = process_all(Worker::builder(&vtq).job::<Charge>(shop.clone())).await;
    vtq.enqueue(&Refund(8)).await.unwrap();
    process_all(Worker::builder(&vtq).capsule(Capsule::job::<Refund>(shop.clone()).concurrency(1))).await;

    assert_eq!((stopped.done, stopped.dead), (2, 1));
    assert_eq!(*shop.charged.lock().unwrap(), [7]);
    assert_eq!(testing::enqueued::<Charge>(&vtq).await.unwrap(), [Charge { order: -8 }]);
}

#[tokio::test]
async fn job_types_share_a_queue_by_kind() {
    let (_db, vtq) = shop().await;
    let shop = Arc::new(Shop::default());
    vtq.enqueue(&Void(1)).await.unwrap();
    vtq.enqueue(&Charge { order: 2 }).await.unwrap();
    vtq.enqueue_batch(&[Void(3)], &SendOptions::new().header("tenant", "acme")).await.unwrap();
    assert_eq!(testing::enqueued::<Void>(&vtq).await.unwrap(), [Void(1), Void(3)]);
    assert_eq!(testing::enqueued::<Charge>(&vtq).await.unwrap(), [Charge { order: 2 }]);

    let pool = Capsule::job::<Charge>(shop.clone()).concurrency(1);
    process_all(Worker::builder(&vtq).capsule(pool).job::<Void>(shop.clone())).await;

    assert_eq!(*shop.charged.lock().unwrap(), [-1, 2, -3]);
}

#[tokio::test]
async fn two_job_types_with_one_kind_are_rejected() {
    let (_db, vtq) = shop().await;

    let error =
        Worker::builder(&vtq).job::<Void>(Shop::default()).job::<Void>(Shop::default()).build().unwrap_err();

    assert!(error.to_string().contains("two job types of queue `charges` have the kind `void`"), "{error}");
}

#[tokio::test]
async fn message_of_another_type_is_undecodable() {
    let (_db, vtq) = shop().await;
    let charges = vtq.queue("charges").unwrap();
    let id = charges.send(&json!({"order": "seven"})).await.unwrap();

    process_all(Worker::builder(&vtq).job::<Charge>(Shop::default())).await;

    let letter = charges.dlq_show(id).await.unwrap().expect("a dead letter");
    assert!(letter.headers.get().contains(r#""reason": "undecodable""#), "{}", letter.headers);
}

#[tokio::test]
async fn deferred_job_uses_no_attempt() {
    let (db, vtq) = shop().await;
    vtq.enqueue(&Charge { order: 404 }).await.unwrap();

    let stopped = process_all(Worker::builder(&vtq).job::<Charge>(Shop::default())).await;

    let sql = "SELECT count(*) FROM vtq.charges WHERE read_ct = refunded_ct AND vt > clock_timestamp()";
    let put_off: i64 = db.client().await.query_one(sql, &[]).await.unwrap().get(0);
    assert_eq!((stopped.given_back, stopped.retried, put_off), (1, 0, 1));
}

#[tokio::test]
async fn queue_gets_the_options_of_its_job() {
    let (_db, vtq) = shop().await;
    let charges = vtq.queue("charges").unwrap();
    charges.set(&QueueOptions::new().max_attempts(2).exclusive_limit(3)).await.unwrap();

    let created = vtq.create::<Charge>().await.unwrap();

    let options = charges.options().await.unwrap();
    assert_eq!(created, Created::Existing);
    assert_eq!((&options["max_attempts"], &options["exclusive_limit"]), (&json!(8), &json!(3)));
}

#[tokio::test]
async fn job_is_enqueued_if_and_only_if_the_transaction_commits() {
    let (db, vtq) = shop().await;
    let mut client = db.client().await;

    let undone = client.transaction().await.unwrap();
    vtq.on(&undone).enqueue(&Charge { order: 1 }).await.unwrap();
    assert_eq!(testing::enqueued_on::<Charge>(&undone).await.unwrap(), [Charge { order: 1 }]);
    undone.rollback().await.unwrap();
    let done = client.transaction().await.unwrap();
    let later = SendOptions::new().delay(Duration::from_secs(3600));
    vtq.on(&done).enqueue_with(&Charge { order: 2 }, &later).await.unwrap();
    assert!(testing::enqueued::<Charge>(&vtq).await.unwrap().is_empty(), "nobody sees it before the commit");
    done.commit().await.unwrap();

    assert_eq!(testing::enqueued::<Charge>(&vtq).await.unwrap(), [Charge { order: 2 }]);
}

#[tokio::test]
async fn enqueue_to_a_missing_queue_reports_it() {
    let db = TestDb::new().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();

    let error = testing::enqueued::<Charge>(&vtq).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::QueueNotFound, "{error}");
}

#[tokio::test]
async fn closure_can_be_tested_with_a_fake_delivery() {
    let handler = vtq::worker::json(|charge: Charge, context: Context| async move {
        if context.cancelled() == Some(CancelCause::LeaseLost) {
            return Err(Failure::defer(Duration::from_secs(charge.order.unsigned_abs())));
        }
        context.transaction().await?.done().await?;
        Ok(())
    });
    let delivery = Delivery::of(&Charge { order: 7 }).queue("charges").attempt(2).max_attempts(2);

    let without_database = handler.handle(delivery.message(), delivery.context()).await;
    delivery.cancel(CancelCause::LeaseLost);
    let cancelled = handler.handle(delivery.message(), delivery.context()).await;

    let Outcome::Failed(refusal) = without_database else { panic!("{without_database:?}") };
    assert!(refusal.message().contains("was made for a test"), "{refusal}");
    let Outcome::Failed(deferral) = cancelled else { panic!("{cancelled:?}") };
    assert_eq!((deferral.wait(), deferral.is_permanent()), (Some(Duration::from_secs(7)), false));
}
