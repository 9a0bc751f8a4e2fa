//! What a service does with its transactions of sqlx, the same with each version.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use chrono::DateTime;
use serde::{Deserialize, Serialize};
use vtq::steps::{SignalOutcome, StepOptions};
use vtq::worker::{Capsule, handler_fn};
use vtq::{
    Context, ErrorKind, Failure, Job, OnConflict, Outgoing, Queue, QueueOptions, ReadOptions, SendOptions,
    Settled, UniqueUntil, Vtq, Worker,
};
use vtq_dev::Cluster;

async fn queue() -> (Cluster, Vtq, Queue) {
    let cluster = Cluster::builder().fetch_if_missing().start().unwrap();
    let vtq = Vtq::connect(&cluster.url()).await.unwrap();
    vtq.migrate().await.unwrap();
    let queue = vtq.queue("charges").unwrap();
    queue.create(&QueueOptions::new().priorities([3, 0])).await.unwrap();
    (cluster, vtq, queue)
}

/// Everything that a send may say, in two sets that go together, so that each parameter is read as it was meant.
fn all_options() -> [SendOptions; 2] {
    let day = |number: i64| DateTime::from_timestamp(number * 86_400, 123_456_000).unwrap();
    let all = SendOptions::new().header("trace", "t-1").max_attempts(7).timeout(Duration::from_secs(9));
    [
        all.clone()
            .delay(Duration::from_millis(5_400_001))
            .unique_key("order 7")
            .unique_until(UniqueUntil::Started)
            .unique_for(Duration::from_secs(60))
            .on_conflict(OnConflict::Replace)
            .max_wait(Duration::from_secs(86_400))
            .exclusive_key("customer 1"),
        all.visible_at(day(40_000))
            .retry_until(day(40_001))
            .expires_at(day(40_002))
            .priority(3)
            .group_key("customer 1"),
    ]
}

/// Adds a receipt in a step, waits for a signal, and completes with another receipt.
#[derive(Serialize, Deserialize)]
struct Refund<P> {
    cents: i64,
    #[serde(skip)]
    version: std::marker::PhantomData<P>,
}

fn refund<P>(cents: i64) -> Refund<P> {
    Refund { cents, version: std::marker::PhantomData }
}

#[derive(Serialize, Deserialize)]
struct Capture(i64);

impl Job for Capture {
    const QUEUE: &'static str = "charges";
    const KIND: Option<&'static str> = Some("capture");
    type State = ();

    fn send_defaults() -> SendOptions {
        SendOptions::new().max_attempts(8).priority(3)
    }

    fn job_keys(&self) -> vtq::JobKeys {
        vtq::JobKeys::new().unique(format!("capture/{}", self.0))
    }

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

const DAY: Duration = Duration::from_secs(86_400);
const ADD_RECEIPT: &str = "INSERT INTO receipt VALUES ($1)";

macro_rules! tests {
    ($module:ident, $version:ident) => {
        mod $module {
            use $version as sqlx;

            use super::*;

            /// Tells the job types of the two versions apart.
            #[derive(Default)]
            struct Version;

            impl Job for Refund<Version> {
                const QUEUE: &'static str = "charges";
                const KIND: Option<&'static str> = Some("refund");
                type State = sqlx::PgPool;

                async fn run(self, pool: &sqlx::PgPool, context: Context) -> Result<(), Failure> {
                    let is_first = context.attempt() == 1;
                    context
                        .step_in_sqlx("book", pool, async |tx| {
                            sqlx::query(ADD_RECEIPT).bind(self.cents).execute(&mut *tx).await?;
                            if is_first { Err(Failure::new("again").retry_after(Duration::ZERO)) } else { Ok(()) }
                        })
                        .await?;
                    let fee: i64 = context.wait("approved", DAY).await?;
                    let mut tx = pool.begin().await?;
                    sqlx::query(ADD_RECEIPT).bind(fee).execute(&mut *tx).await?;
                    context.set_result(&fee);
                    context.done_in_sqlx(tx).await?;
                    Err(Failure::permanent("this is ignored"))
                }
            }

            async fn pool_with_receipts(cluster: &Cluster) -> sqlx::PgPool {
                let pool = sqlx::PgPool::connect(&cluster.url()).await.unwrap();
                sqlx::query("CREATE TABLE receipt (cents bigint UNIQUE)").execute(&pool).await.unwrap();
                pool
            }

            async fn receipts(pool: &sqlx::PgPool) -> Vec<i64> {
                sqlx::query_scalar("SELECT cents FROM receipt ORDER BY cents").fetch_all(pool).await.unwrap()
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn job_is_enqueued_checkpointed_signalled_and_completed_in_transactions() {
                let (cluster, vtq, queue) = queue().await;
                let pool = pool_with_receipts(&cluster).await;
                let work = async || {
                    let worker = Worker::builder(&vtq).job::<Refund<Version>>(pool.clone()).once();
                    worker.build().unwrap().run(std::future::pending()).await.unwrap()
                };

                let mut tx = pool.begin().await.unwrap();
                let options = SendOptions::new().keep_result(DAY);
                let mut on = vtq.on_sqlx(&mut tx);
                let mut ids = on.enqueue_batch(&[100, 200].map(refund::<Version>), &options).await.unwrap();
                ids.push(on.enqueue(&refund::<Version>(300)).await.unwrap());
                tx.commit().await.unwrap();
                let kinds: Vec<_> = queue.peek(10).await.unwrap().iter().map(|message| message.kind()).collect();
                assert_eq!(kinds, [const { Some("refund") }; 3].map(|kind| kind.map(str::to_owned)));
                assert_eq!((work().await.done, receipts(&pool).await), (0, vec![100, 200, 300]));

                for (id, fee, is_committed) in [(ids[0], 1, true), (ids[1], 2, false), (ids[2], 3, true)] {
                    let mut tx = pool.begin().await.unwrap();
                    let outcome = vtq.on_sqlx(&mut tx).signal::<Refund<Version>>(id, "approved", &fee).await;
                    assert_eq!(outcome.unwrap(), SignalOutcome::Stored);
                    if is_committed { tx.commit().await } else { tx.rollback().await }.unwrap();
                }

                let stopped = work().await;
                assert_eq!((stopped.done, stopped.dead, receipts(&pool).await), (2, 0, vec![1, 3, 100, 200, 300]));
                assert_eq!(queue.wait_for_result(ids[0], DAY).await.unwrap().value::<i64>().unwrap(), 1);
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn cancelled_job_commits_neither_a_step_nor_its_completion() {
                let (cluster, vtq, queue) = queue().await;
                let pool = pool_with_receipts(&cluster).await;
                let id = queue.send(&1).await.unwrap();
                let (errors, mut seen) = tokio::sync::mpsc::unbounded_channel();
                let (own_pool, own_queue) = (pool.clone(), queue.clone());
                let handler = handler_fn(move |_, context: Context| {
                    let (pool, queue, errors) = (own_pool.clone(), own_queue.clone(), errors.clone());
                    async move {
                        let step = context.step_in_sqlx("book", &pool, async |tx| {
                            sqlx::query(ADD_RECEIPT).bind(1_i64).execute(tx).await?;
                            Ok(queue.on_sqlx(&mut pool.acquire().await?).cancel(id).await?)
                        });
                        let step = step.await.unwrap_err();
                        let mut tx = pool.begin().await.unwrap();
                        sqlx::query(ADD_RECEIPT).bind(2_i64).execute(&mut *tx).await.unwrap();
                        errors.send((step, context.done_in_sqlx(tx).await.unwrap_err())).unwrap();
                    }
                });
                let worker = Worker::builder(&vtq).capsule(Capsule::new(["charges"], handler)).once();

                worker.build().unwrap().run(std::future::pending()).await.unwrap();

                let (step, done) = seen.try_recv().unwrap();
                assert_eq!((step.error_class(), done.kind()), (Some("LeaseLost"), ErrorKind::Refused));
                assert!(receipts(&pool).await.is_empty());
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn each_try_of_a_step_has_its_own_transaction() {
                let (cluster, vtq, queue) = queue().await;
                let pool = pool_with_receipts(&cluster).await;
                sqlx::query("CREATE SEQUENCE try").execute(&pool).await.unwrap();
                queue.send(&1).await.unwrap();
                let own_pool = pool.clone();
                let handler = handler_fn(move |_, context: Context| {
                    let pool = own_pool.clone();
                    async move {
                        let once = StepOptions::new().attempts(1);
                        let panicked = context.step_in_sqlx_with("panic", &once, &pool, async |tx| {
                            sqlx::query(ADD_RECEIPT).bind(9_i64).execute(tx).await?;
                            Ok("SW1A".parse::<u32>().unwrap())
                        });
                        assert!(panicked.await.unwrap_err().failed_step().is_some());
                        let options = StepOptions::new().attempts(3);
                        context
                            .step_in_sqlx_with("book", &options, &pool, async |tx| {
                                let statement = "INSERT INTO receipt VALUES (nextval('try')) RETURNING cents";
                                let number: i64 = sqlx::query_scalar(statement).fetch_one(tx).await?;
                                if number < 3 { Err(Failure::new("again").retry_after(Duration::ZERO)) } else { Ok(()) }
                            })
                            .await
                    }
                });
                let worker = Worker::builder(&vtq).capsule(Capsule::new(["charges"], handler)).once();

                let stopped = worker.build().unwrap().run(std::future::pending()).await.unwrap();

                assert_eq!((stopped.done, stopped.retried, receipts(&pool).await), (1, 0, vec![3]));
            }

            #[tokio::test]
            async fn batches_and_topics_commit_with_the_transaction() {
                let (cluster, vtq, queue) = queue().await;
                let pool = sqlx::PgPool::connect(&cluster.url()).await.unwrap();
                sqlx::query("SELECT vtq.subscribe('charges', 'order.*')").execute(&pool).await.unwrap();
                let mut tx = pool.begin().await.unwrap();
                let (mut on, batch) = (vtq.on_sqlx(&mut tx), vtq::batch::Batch::new());

                on.fan_out(&[1, 2].map(refund::<Version>), &batch).await.unwrap();
                let open = on.create_batch(&batch).await.unwrap();
                assert!(on.seal_batch(open).await.unwrap());
                let copies = on.publish("order.paid", &7).await.unwrap();

                assert_eq!((copies[0].queue.as_str(), queue.peek(10).await.unwrap().len()), ("charges", 0));
                tx.commit().await.unwrap();
                assert_eq!(queue.peek(10).await.unwrap().len(), 3);
            }

            #[tokio::test]
            async fn options_and_keys_of_a_job_type_apply_in_a_transaction() {
                let (cluster, vtq, _) = queue().await;
                let pool = sqlx::PgPool::connect(&cluster.url()).await.unwrap();
                let mut tx = pool.begin().await.unwrap();
                let mut on = vtq.on_sqlx(&mut tx);

                on.enqueue(&Capture(1)).await.unwrap();
                on.enqueue_batch(&[Capture(1), Capture(2)], &SendOptions::new().priority(0)).await.unwrap();
                on.fan_out(&[Capture(2), Capture(3)], &vtq::batch::Batch::new()).await.unwrap();

                let statement = "SELECT concat_ws(' ', unique_key, max_attempts, priority) FROM vtq.charges ORDER BY msg_id";
                let stored: Vec<String> = sqlx::query_scalar(statement).fetch_all(&mut *tx).await.unwrap();
                assert_eq!(stored, ["capture/1 8 3", "capture/2 8 0", "capture/3 8 3"]);
            }

            #[tokio::test]
            async fn errors_have_their_code_and_details() {
                let (cluster, vtq, queue) = queue().await;
                let pool = pool_with_receipts(&cluster).await;
                let mut connection = pool.acquire().await.unwrap();
                let duplicate = async || sqlx::query("INSERT INTO receipt VALUES (1), (1)").execute(&pool).await.unwrap_err();

                let wrapped = anyhow::Error::from(duplicate().await);
                let in_context = anyhow::Error::from(duplicate().await).context("cannot book");
                for failure in [Failure::from(duplicate().await), wrapped.into(), in_context.into()] {
                    assert_eq!(failure.error_code(), Some("23505"), "{failure:?}");
                }

                let strict = SendOptions::new().on_conflict(OnConflict::Error);
                let messages = ["a", "a"].map(|key| Outgoing::new(&1).unwrap().unique_key(key));
                let error = queue.on_sqlx(&mut connection).send_batch(&messages, &strict).await.unwrap_err();
                assert_eq!((error.code(), error.index()), (Some("VT007"), Some(1)));
                let error = vtq.queue("missing").unwrap().on_sqlx(&mut connection).send(&1).await.unwrap_err();
                assert_eq!((error.code(), error.queues()), (Some("VT001"), &["missing".to_owned()][..]));
            }

            #[tokio::test]
            async fn send_commits_with_the_application_change() {
                let (cluster, vtq, queue) = queue().await;
                let pool = sqlx::PgPool::connect(&cluster.url()).await.unwrap();

                let mut undone = pool.begin().await.unwrap();
                queue.on_sqlx(&mut *undone).send(&1).await.unwrap();
                undone.rollback().await.unwrap();
                let mut done = pool.begin().await.unwrap();
                let id = queue.on_sqlx(&mut *done).send(&2).await.unwrap();
                assert!(queue.peek(10).await.unwrap().is_empty(), "nobody sees it before the commit");
                done.commit().await.unwrap();

                let seen = queue.peek(10).await.unwrap();
                assert_eq!((seen.len(), seen[0].id(), seen[0].body.get()), (1, id, "2"));
                vtq.close();
            }

            #[tokio::test]
            async fn options_apply_as_they_do_without_sqlx() {
                let (cluster, _vtq, queue) = queue().await;
                let pool = sqlx::PgPool::connect(&cluster.url()).await.unwrap();
                let body = Outgoing::new(&"ä\"'").unwrap();
                // Instants as they are where the caller named them, else as lengths from the moment of the send.
                let row = "SELECT to_jsonb(m) - ARRAY['msg_id', 'enqueued_at', 'ready_at', 'vt', 'arrives_at', 'debounce_until'] \
                           || jsonb_build_object( \
                               'due', CASE WHEN m.expires_at IS NULL THEN (coalesce(m.arrives_at, m.ready_at) - m.enqueued_at)::text \
                                   ELSE coalesce(m.arrives_at, m.ready_at)::text END, \
                               'may_wait', round(extract(epoch FROM m.debounce_until - m.enqueued_at))) \
                           FROM vtq.charges AS m WHERE msg_id = $1";
                let stored = async |id: i64| -> String {
                    let row = format!("SELECT ({row})::text");
                    sqlx::query_scalar(Box::leak(row.into_boxed_str()) as &'static str).bind(id).fetch_one(&pool).await.unwrap()
                };

                let mut connection = pool.acquire().await.unwrap();
                for options in all_options() {
                    let own = queue.send_with(&body, &options).await.unwrap();
                    let expected = stored(own).await;
                    queue.cancel(own).await.unwrap();
                    let id = queue.on_sqlx(&mut *connection).send_with(&body, &options).await.unwrap();

                    assert_eq!(stored(id).await, expected);
                }
            }

            #[tokio::test]
            async fn errors_keep_their_kind_and_message() {
                let (cluster, vtq, queue) = queue().await;
                let pool = sqlx::PgPool::connect(&cluster.url()).await.unwrap();
                let mut connection = pool.acquire().await.unwrap();

                let missing = vtq.queue("missing").unwrap();
                let error = missing.on_sqlx(&mut *connection).send(&1).await.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::QueueNotFound);
                assert_eq!(error.to_string(), missing.send(&1).await.unwrap_err().to_string());

                let far = SendOptions::new().delay(Duration::from_secs(40_000 * 86_400));
                let body = Outgoing::new(&1).unwrap();
                let error = queue.on_sqlx(&mut *connection).send_with(&body, &far).await.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::InvalidArgument);
                assert_eq!(error.to_string(), queue.send_with(&body, &far).await.unwrap_err().to_string());
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn application_change_and_outcome_are_atomic_in_a_worker() {
                let (cluster, vtq, queue) = queue().await;
                let pool = sqlx::PgPool::connect(&cluster.url()).await.unwrap();
                sqlx::query("CREATE TABLE receipt (charge bigint)").execute(&pool).await.unwrap();
                let ids = queue.send_batch(&[Outgoing::new(&1).unwrap(), Outgoing::new(&2).unwrap()], &SendOptions::new()).await.unwrap();
                let (handler_pool, handler_queue) = (pool.clone(), queue.clone());
                let handler = handler_fn(move |_, context: Context| {
                    let (pool, queue) = (handler_pool.clone(), handler_queue.clone());
                    async move {
                        let mut tx = pool.begin().await?;
                        sqlx::query("INSERT INTO receipt VALUES ($1)").bind(context.lease().id).execute(&mut *tx).await?;
                        assert_eq!(queue.on_sqlx(&mut *tx).ack(context.lease()).await?, Settled::Done);
                        if context.lease().read_ct == 1 {
                            return Err(Failure::new("the first run fails").retry_after(Duration::ZERO));
                        }
                        tx.commit().await?;
                        Ok::<(), Failure>(())
                    }
                });
                let capsule = Capsule::new(["charges"], handler);
                let worker = Worker::builder(&vtq).capsule(capsule).once().build().unwrap();

                let stopped = worker.run(std::future::pending()).await.unwrap();

                let receipts: Vec<i64> =
                    sqlx::query_scalar("SELECT charge FROM receipt ORDER BY charge").fetch_all(&pool).await.unwrap();
                assert_eq!((receipts, stopped.done, stopped.lost), (ids, 2, 0));
                assert!(queue.read(&ReadOptions::new()).await.unwrap().is_empty());
            }
        }
    };
}

tests!(with_0_8, sqlx_0_8);
tests!(with_0_9, sqlx_0_9);
