//! Failed steps in Rust handlers. `tests/steps/` has the cases that all languages share.

use std::future::pending;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vtq::steps::{CallOptions, OnTimeout, StepOptions};
use vtq::worker::json as typed;
use vtq::{Backoff, ConnectOptions, Context, Failure, Job};

use super::log::start_log;
use super::steps::{fixture, result_of, send, until_waiting};
use super::{Fixture, until};

const DAY: Duration = Duration::from_secs(86_400);

fn tries(millis: u64) -> StepOptions {
    StepOptions::new().attempts(3).backoff(Backoff::fixed(Duration::from_millis(millis)))
}

/// Fails before the delivery with this number, and then returns the number of the current one.
async fn from_delivery(first: i32, context: &Context) -> Result<i32, Failure> {
    tokio::task::yield_now().await;
    let read_ct = context.lease().read_ct;
    if read_ct < first { Err(Failure::new("the service is down")) } else { Ok(read_ct) }
}

async fn first_error(f: &Fixture) -> String {
    until("an attempt fails", async || f.number("SELECT count(error_class) FROM vtq.q_attempts").await > 0)
        .await;
    f.text("SELECT min(error_class || ': ' || error_message) FROM vtq.q_attempts").await
}

#[derive(Serialize, Deserialize)]
struct Child(i32);

impl Job for Child {
    const QUEUE: &'static str = "kids";
    const KIND: Option<&'static str> = None;
    type State = ();

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[tokio::test]
async fn due_steps_are_tried_before_a_wait_begins() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let (slow, fast) = (tries(250_000), tries(500));
        let (_, slow, fast) = tokio::join!(
            context.wait::<()>("approved", DAY),
            context.step_with("slow", &slow, || from_delivery(2, &context)),
            context.step_with("fast", &fast, || from_delivery(2, &context)),
        );
        context.set_result(&(slow? - fast?, context.message().unwrap().attempt));
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);
    let id = send(&f, &()).await;

    until_waiting(&f, id, "slow").await;
    f.text("SELECT vtq.run_now('q', 1)::text").await;
    until_waiting(&f, id, "approved").await;
    f.queue.signal(id, "approved", &()).await.unwrap();

    assert_eq!(result_of(&f, id).await, json!([1, 1]));
    worker.stop().await;
    assert_eq!(f.number("SELECT sum(failed_ct)::bigint FROM vtq._figure WHERE minutes = 1").await, 1);
}

#[tokio::test]
async fn errors_that_are_not_saved_are_retried_in_one_attempt() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        context.set_save_failure(false);
        let context = &context;
        let upload = |file: i32| async move {
            context.step(&format!("file {file}"), || from_delivery(2, context)).await
        };
        let results: Vec<_> = stream::iter(0..6).map(upload).buffered(2).collect().await;
        let deliveries: Result<Vec<_>, _> = results.into_iter().collect();
        context.set_result(&deliveries.map_err(|failure| failure.retry_after(Duration::ZERO))?);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!([2, 2, 2, 2, 2, 2]));
    worker.stop().await;
}

#[tokio::test]
async fn failed_commit_uses_a_try_and_leaves_no_writes() {
    let f = fixture().await;
    let tables = "CREATE TABLE receipt (n bigint UNIQUE DEFERRABLE INITIALLY DEFERRED); INSERT INTO receipt VALUES (1); CREATE SEQUENCE n";
    f.client.batch_execute(tables).await.unwrap();
    let handler = typed(|(): (), context: Context| async move {
        let statement = "INSERT INTO receipt VALUES (nextval('n'))";
        context
            .step_in_transaction_with("write", &tries(1), async |tx| Ok(tx.execute(statement, &[]).await?))
            .await?;
        context.set_result(&context.message().unwrap().attempt);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, 1);
    assert_eq!(f.number("SELECT sum(n)::bigint FROM receipt").await, 3);
    worker.stop().await;
}

#[tokio::test]
async fn step_that_has_succeeded_never_reaches_its_failure_branch() {
    for (trouble, class) in [
        (
            r#"SELECT vtq.step_save('q', msg_id, read_ct, 'ship', '"text"'), vtq.defer('q', msg_id, read_ct, '0') FROM vtq.read('q')"#,
            "InvalidStep",
        ),
        ("ALTER TABLE vtq._step ADD CHECK (name <> 'ship' OR state <> 'done')", "StepError"),
    ] {
        let f = fixture().await;
        let handler = typed(|(): (), context: Context| async move {
            if context.checkpoint("ship", async || Ok(1)).await.is_err() {
                let _ = context.checkpoint("refund", async || Ok(())).await;
            }
            Ok::<_, Failure>(())
        });
        send(&f, &()).await;
        f.client.batch_execute(trouble).await.unwrap();
        let worker = f.start(handler, |builder| builder);

        assert!(first_error(&f).await.starts_with(class));
        assert_eq!(f.number("SELECT count(*) FROM vtq._step WHERE name = 'refund'").await, 0);
        worker.stop().await;
    }
}

#[tokio::test]
async fn steps_that_hold_the_pool_without_being_polled_are_reported() {
    let mut f = fixture().await;
    let options =
        ConnectOptions::from_url(f.db.url()).unwrap().pool_size(2).pool_timeout(Duration::from_secs(2));
    f.vtq = options.connect().await.unwrap();
    let handler = typed(|(): (), context: Context| async move {
        let (begun, has_begun) = tokio::sync::oneshot::channel();
        let mut first = Box::pin(context.step_in_transaction::<()>("first", async move |_| {
            begun.send(()).unwrap();
            pending().await
        }));
        futures_util::future::select(&mut first, has_begun).await;
        context.step_in_transaction("second", async |_| Ok(())).await
    });
    send(&f, &()).await;
    let worker = f.start(handler, |builder| builder);

    let error = first_error(&f).await;

    assert!(error.contains("raise `pool_size`"), "{error}");
    worker.stop().await;
}

#[tokio::test]
async fn doubtful_handlers_get_warnings_and_late_children_are_cancelled() {
    let (log, _logging, _other) = start_log();
    let f = fixture().await;
    f.vtq.create::<Child>().await.unwrap();
    let handler = typed(|(): (), context: Context| async move {
        let read_ct = context.lease().read_ct;
        let polled = context.step("poll", || from_delivery(2, &context)).await;
        let options = CallOptions::new().timeout(Duration::ZERO).on_timeout(OnTimeout::Cancel);
        assert!(context.call_with::<_, Value>("late", &[Child(read_ct)], &options).await.is_err());
        if read_ct == 2 && polled.is_err() {
            return Err(Failure::defer(Duration::ZERO));
        }
        context.step("poll", || from_delivery(2, &context)).await?;
        let _ = tokio::time::timeout(Duration::ZERO, context.checkpoint::<(), _>("hang", pending)).await;
        context.wait::<()>("approved", DAY).await
    });
    // A process logs each warning once for a kind.
    f.number(r#"SELECT vtq.send('q', 'null', '{"vtq_kind": "doubtful"}')"#).await;
    let worker = f.start(handler, |builder| builder);

    until_waiting(&f, 1, "approved").await;
    worker.stop().await;

    assert_eq!(f.number("SELECT count(*) FROM vtq.kids").await, 0);
    for (event, step) in [
        ("children_changed", "late"),
        ("failure_replayed", "poll"),
        ("failure_replaced", "poll"),
        ("abandoned", "hang"),
    ] {
        assert_eq!(log.lines(&format!(r#"event="step_{event}" step="{step}""#)).len(), 1, "{event}");
    }
}

#[tokio::test]
async fn only_a_step_with_attempts_knows_its_try_and_gets_nul_replaced() {
    let context = vtq::testing::context();
    let read = async || match context.step_try() {
        Some(1) => Err(Failure::new("the service is down")),
        number => Ok((number, "a\0b".to_owned())),
    };

    let with_tries = context.checkpoint_with("with", &tries(1), read).await;
    let plain = context.checkpoint("without", read).await;

    assert_eq!(with_tries.unwrap(), (Some(2), "a\u{fffd}b".to_owned()));
    assert_eq!(plain.unwrap_err().error_class(), Some("InvalidStep"));
    assert_eq!(context.step_try(), None);
}

#[tokio::test]
async fn panic_uses_a_try_of_a_step_with_attempts_and_otherwise_the_attempt() {
    let f = fixture().await;
    f.client.batch_execute("CREATE TABLE label (n bigint); CREATE SEQUENCE calls").await.unwrap();
    let handler = typed(|postcode: String, context: Context| async move {
        let options = tries(1);
        let ship = || std::future::ready(Ok(postcode.parse::<u32>().unwrap()));
        let shipped = context.checkpoint_with("ship", &options, ship).await;
        let labelled = context
            .step_in_transaction_with("label", &options, async |tx| {
                tx.execute("INSERT INTO label VALUES (nextval('calls'))", &[]).await?;
                Ok("SW1A".parse::<u32>().unwrap())
            })
            .await;
        let class = |error: Failure| error.failed_step().unwrap().error_class.clone();
        context.set_result(&(shipped.err().map(class), labelled.err().map(class), context.attempt()));
        if context.attempt() == 1 {
            let _ = context.checkpoint("notify", ship).await;
        }
        Ok::<_, Failure>(())
    });
    f.queue.set(&vtq::QueueOptions::new().backoff(&Backoff::fixed(Duration::from_millis(1)))).await.unwrap();
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &"SW1A").await).await, json!(["panic", "panic", 2]));
    worker.stop().await;
    assert_eq!(f.number("SELECT last_value FROM calls").await, 3);
    assert_eq!(f.number("SELECT count(*) FROM label").await, 0);
    assert_eq!(f.number("SELECT count(*) FROM vtq.q_attempts WHERE outcome = 'panicked'").await, 1);
}

#[tokio::test]
async fn saved_deferral_is_still_a_deferral() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let quota = context.checkpoint("quota", async || Err::<(), _>(Failure::defer(DAY))).await;
        context.sleep("replay", Duration::from_millis(1)).await?;
        quota
    });
    let worker = f.start(handler, |builder| builder);

    send(&f, &()).await;

    let postponed = "SELECT count(*) FROM vtq.q WHERE vt > clock_timestamp() + interval '1 hour'";
    until("the job is postponed", async || f.number(postponed).await == 1).await;
    worker.stop().await;
    assert_eq!(f.number("SELECT count(*) FROM vtq.q WHERE read_ct = refunded_ct").await, 1);
}

#[tokio::test]
async fn plain_error_of_a_step_is_its_own_root_cause() {
    let context = vtq::testing::context();

    let failed = context.checkpoint("ship", async || Err::<(), _>(Failure::new("carrier is down"))).await;

    let error = anyhow::Error::from(failed.unwrap_err()).context("order 7");
    assert!(error.root_cause().is::<Failure>());
    assert_eq!(format!("{error:#}"), "order 7: carrier is down");
    assert_eq!(Failure::from(error).message(), "order 7: carrier is down");
}

#[tokio::test]
async fn step_with_a_large_buffer_fits_on_the_stack() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let read = async || {
            let mut buffer = [0_u8; 128 * 1024];
            tokio::task::yield_now().await;
            Ok(std::hint::black_box(&mut buffer).len())
        };
        context.set_result(&context.checkpoint("read", read).await?);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!(128 * 1024));
    worker.stop().await;
}
