//! Batches through the library and the worker.

#[allow(dead_code, reason = "its main function is not called")]
#[path = "../../../crates/vtq/examples/fan_out.rs"]
mod example;

use serde_json::{Map, json};
use vtq::admin::RedriveFilter;
use vtq::batch::{Batch, BatchFilter, BatchState, FollowUp};
use vtq::worker::{Capsule, handler_fn};
use vtq::{Context, ErrorKind, Failure, Message, Outgoing, QueueOptions, ReadOptions, SendOptions, Worker};

use super::{Fixture, until};

/// After this, only the worker's own call can finish a batch.
const NO_SWEEPS: &str = "
    CREATE OR REPLACE FUNCTION vtq._sweep_batches(queue text) RETURNS void LANGUAGE sql AS '';
    CREATE OR REPLACE FUNCTION vtq._maintain_batches_v2(queue text) RETURNS boolean LANGUAGE sql AS 'SELECT false'";

/// A fixture with the queue `next`, and a batch whose follow-ups go there.
async fn fixture() -> (Fixture, Batch) {
    let f = Fixture::new(QueueOptions::new()).await;
    f.vtq.queue("next").unwrap().create(&QueueOptions::new()).await.unwrap();
    let follow_up = |event: &str| FollowUp::new("next", Outgoing::new(event).unwrap()).unwrap();
    (f, Batch::new().name("import").on_end(follow_up("end").max_attempts(2)).on_success(follow_up("success")))
}

fn members(payloads: &[i32]) -> Vec<Outgoing> {
    payloads.iter().map(|payload| Outgoing::new(payload).unwrap()).collect()
}

#[tokio::test]
async fn the_example_sends_one_mail_after_all_photos() {
    let f = Fixture::new(QueueOptions::new()).await;

    example::fan_out(&f.vtq).await.unwrap();

    assert_eq!(
        f.text("SELECT headers #>> '{vtq_batch_summary,succeeded}' FROM vtq.mails_archive").await,
        "100"
    );
}

#[tokio::test]
async fn the_worker_finishes_a_batch_whose_members_add_members_and_fail() {
    let (f, batch) = fixture().await;
    f.client.batch_execute(NO_SWEEPS).await.unwrap();
    let queue = f.queue.clone();
    let handler = handler_fn(move |message: Message, context: Context| {
        let queue = queue.clone();
        async move {
            let depth: i32 = message.decode()?;
            if depth < 0 && message.lease.read_ct == 1 {
                return Err(Failure::permanent("the first delivery fails"));
            } else if depth > 0 {
                let tx = context.transaction().await?;
                let options = SendOptions::new().batch_id(message.batch_id().unwrap());
                queue.on(&*tx).send_batch(&members(&[depth - 1; 2]), &options).await?;
                tx.done().await?;
            }
            Ok(())
        }
    });
    let worker = f.start(handler, |builder| builder);

    let id = f.queue.fan_out(&members(&[3, -1]), &batch).await.unwrap();
    let is_in = async |state| f.vtq.batch_status(id).await.unwrap().state == state;
    until("the end", async || is_in(BatchState::Ended).await).await;
    assert_eq!(f.queue.dlq_count(&RedriveFilter::new().batch_id(id)).await.unwrap(), 1);
    f.client.batch_execute("SELECT vtq.redrive_all('q')").await.unwrap();
    until("the success", async || is_in(BatchState::Succeeded).await).await;
    worker.stop().await;

    let follow_ups = f.vtq.queue("next").unwrap().read(&ReadOptions::new().qty(9)).await.unwrap();
    let counts = follow_ups
        .iter()
        .map(|message| message.batch_summary().unwrap())
        .map(|s| (s.total, s.succeeded, s.dead));
    assert_eq!(counts.collect::<Vec<_>>(), [(16, 15, 1), (16, 16, 0)]);
}

#[tokio::test]
async fn once_runs_the_follow_ups_before_it_exits() {
    let (f, batch) = fixture().await;
    // The trigger keeps the finisher's transaction open while the worker finds both queues empty.
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.5); RETURN NULL; END';
        CREATE TRIGGER slow AFTER INSERT ON vtq.next FOR EACH ROW EXECUTE FUNCTION slow()";
    f.client.batch_execute(&format!("{slow}; {NO_SWEEPS}")).await.unwrap();
    f.queue.fan_out(&members(&[1]), &batch).await.unwrap();
    let capsule = Capsule::new(["q", "next"], handler_fn(|_, _| async {}));
    let worker = Worker::builder(&f.vtq).capsule(capsule).once().build().unwrap();

    worker.run(std::future::pending()).await.unwrap();

    assert_eq!(f.number("SELECT count(*) FROM vtq.next_archive").await, 2);
}

#[tokio::test]
async fn a_batch_is_created_filled_listed_and_cancelled() {
    let (f, batch) = fixture().await;
    let id = f.vtq.create_batch(&batch).await.unwrap();
    let headers = Map::from_iter([("own".to_owned(), json!(1))]);
    let mut messages = members(&[0; 1200]);
    messages[0] = messages[0].clone().headers(&headers).unwrap();
    messages[1] = messages[1].clone().headers(&Map::new()).unwrap().group_key("a");

    f.queue.send_batch(&messages, &SendOptions::new().batch_id(id)).await.unwrap();
    let empty = f.queue.fan_out(&[], &Batch::new()).await.unwrap();

    assert_eq!(
        f.text("SELECT headers::text FROM vtq.q WHERE msg_id = 1").await,
        r#"{"own": 1, "vtq_batch_id": 1}"#
    );
    let listed =
        async |filter| f.vtq.batches(&filter).await.unwrap().iter().map(|b| b.batch_id).collect::<Vec<_>>();
    assert_eq!(listed(BatchFilter::new()).await, [empty, id]);
    assert_eq!(listed(BatchFilter::new().limit(1)).await, [empty]);
    for filter in [
        BatchFilter::new().before(empty),
        BatchFilter::new().queue("q"),
        BatchFilter::new().state(BatchState::Open),
    ] {
        assert_eq!(listed(filter).await, [id]);
    }
    assert_eq!(f.vtq.cancel_batch(id).await.unwrap(), 1200);
    let status = f.vtq.batch_status(id).await.unwrap();
    assert_eq!((status.state, status.dropped, status.on_end_msg_id), (BatchState::Ended, 1200, Some(1)));
    assert_eq!(f.queue.acts().await.unwrap().len(), 1);
    assert_eq!(f.number("SELECT max_attempts::bigint FROM vtq.next").await, 2);
    assert_eq!(f.vtq.seal_batch(99).await.unwrap_err().kind(), ErrorKind::BatchNotFound);
    assert_eq!(f.queue.fan_out(&messages, &batch).await.unwrap_err().index(), Some(1));
}
