//! How a Rust handler experiences a suspension, and the forms of steps that must compile.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::de::IgnoredAny;
use serde_json::json;
use vtq::worker::{Outcome, batch_fn, json as typed};
use vtq::{Context, Failure};

use super::steps::{fixture, result_of, send, until_waiting};
use super::until;

const DAY: Duration = Duration::from_secs(86_400);
const SUSPENDED: &str = "SELECT count(*) FROM vtq.q AS m, vtq.steps('q', m.msg_id) AS s WHERE s.is_waiting";

#[tokio::test(flavor = "multi_thread")]
async fn no_branch_of_a_select_runs_until_its_wait_has_ended() {
    static BRANCHES: AtomicUsize = AtomicUsize::new(0);
    let f = fixture().await;
    let handler = typed(|_: i64, context: Context| async move {
        tokio::select! {
            _ = context.wait::<IgnoredAny>("approved", DAY) => {}
            _ = context.wait::<IgnoredAny>("rejected", DAY) => {}
        }
        BRANCHES.fetch_add(1, Ordering::SeqCst);
    });
    f.send_all(0..20).await;
    let worker = f.start(handler, |builder| builder);

    until("all jobs are suspended", async || f.number(SUSPENDED).await == 20).await;

    assert_eq!((worker.stop().await.done, BRANCHES.load(Ordering::SeqCst)), (0, 0));
}

#[tokio::test]
async fn select_takes_the_wait_that_has_ended_in_any_order_of_polling() {
    let f = fixture().await;
    let handler = typed(|_: i64, context: Context| async move {
        tokio::select! {
            approved = context.wait::<IgnoredAny>("approved", DAY) => approved.map(drop),
            _ = context.sleep("deadline", DAY) => Err(Failure::permanent("expired")),
        }
    });
    f.send_all(0..20).await;
    f.client.batch_execute("SELECT vtq.signal('q', msg_id, 'approved', '1') FROM vtq.q").await.unwrap();

    assert_eq!(f.start(handler, |builder| builder.once()).ended().await.done, 20);
}

#[tokio::test]
async fn sleep_suspends_although_buffered_steps_are_not_polled() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let (context, delivery) = (&context, i64::from(context.lease().read_ct));
        let fetch = move |page: i64| async move {
            let name = format!("page {page}");
            // Each delivery can fetch one more page.
            let arrives =
                async move || if page <= delivery { Ok(page) } else { std::future::pending().await };
            context.checkpoint(&name, arrives).await
        };
        let (mut pages, mut all) = (stream::iter(1..=3).map(fetch).buffered(3), Vec::new());
        while let Some(page) = pages.next().await {
            all.push(page?);
            context.sleep(&format!("pause {}", all.len()), Duration::from_millis(10)).await?;
        }
        context.set_result(&all);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!([1, 2, 3]));
    worker.stop().await;
}

#[tokio::test]
async fn step_that_was_polled_only_once_blocks_no_other() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let mut early = std::pin::pin!(context.checkpoint("early", async || Ok(1)));
        assert!(futures_util::FutureExt::now_or_never(&mut early).is_none());
        context.sleep("pause", Duration::from_millis(10)).await?;
        context.set_result(&early.await?);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!(1));
    worker.stop().await;
}

#[tokio::test]
async fn slow_chain_of_steps_beside_a_wait_is_saved_before_the_suspension() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let slow = || async {
            tokio::time::sleep(Duration::from_millis(700)).await;
            Ok(context.lease().read_ct)
        };
        let chain =
            async { Ok((context.checkpoint("a", slow).await?, context.checkpoint("b", slow).await?)) };
        context.set_result(&tokio::try_join!(context.wait::<String>("approved", DAY), chain)?);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    let id = send(&f, &()).await;
    until_waiting(&f, id, "approved").await;
    f.queue.signal(id, "approved", "ann").await.unwrap();

    assert_eq!(result_of(&f, id).await, json!(["ann", [1, 1]]));
    worker.stop().await;
}

#[tokio::test]
async fn middleware_outlives_a_suspension_and_can_suspend_too() {
    let f = fixture().await;
    let seen = Arc::<Mutex<Vec<bool>>>::default();
    let log = seen.clone();
    let handler = typed(|(): (), context: Context| async move { context.wait::<()>("inner", DAY).await });
    let worker = f.start(handler, |builder| {
        builder.middleware(move |message, context, next| {
            let log = log.clone();
            async move {
                context.wait::<()>("outer", DAY).await.unwrap();
                let outcome = next.run(message, context).await;
                tokio::time::sleep(Duration::from_millis(10)).await;
                log.lock().unwrap().push(matches!(outcome, Outcome::Deferred { .. }));
                outcome
            }
        })
    });

    let id = send(&f, &()).await;
    for name in ["outer", "inner"] {
        until_waiting(&f, id, name).await;
        f.queue.signal(id, name, &()).await.unwrap();
    }

    result_of(&f, id).await;
    assert_eq!(*seen.lock().unwrap(), [true, false]);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_in_a_spawned_task_suspends_the_job_and_the_task_ends() {
    let f = fixture().await;
    let tasks = Arc::new(());
    let weak = Arc::downgrade(&tasks);
    let handler = typed(move |(): (), context: Context| {
        let held = weak.upgrade();
        let task = tokio::spawn(async move {
            let _held = held;
            context.wait::<()>("approved", DAY).await
        });
        async move { task.await.unwrap() }
    });
    let worker = f.start(handler, |builder| builder);

    until_waiting(&f, send(&f, &()).await, "approved").await;

    until("the task has ended", async || Arc::strong_count(&tasks) == 1).await;
    worker.stop().await;
}

#[tokio::test]
async fn suspended_member_does_not_block_its_batch() {
    let f = fixture().await;
    let handler = batch_fn(2, DAY, |batch| async move {
        assert!(batch[0].1.sleep("pause", DAY).await.is_err());
        vec![Outcome::Done, Outcome::Done]
    });
    f.send_all(0..2).await;
    let worker = f.start(handler, |builder| builder);

    until("one is done and one sleeps", async || f.archived().await == 1 && f.number(SUSPENDED).await == 1)
        .await;
    worker.stop().await;
}

#[tokio::test]
async fn repeated_step_in_a_transaction_returns_the_committed_value_and_writes_nothing() {
    let f = fixture().await;
    let queue = f.queue.clone();
    let client = Arc::new(f.db.client().await);
    let handler = typed(move |(): (), context: Context| {
        let (queue, client) = (queue.clone(), client.clone());
        async move {
            let lease = context.lease();
            let repeat = async |tx: &vtq::worker::Transaction| {
                // An earlier call has committed, but its response was lost.
                let save = "SELECT vtq.step_save('q', $1, $2, 'receipt', '1')";
                client.execute(save, &[&lease.id, &lease.read_ct]).await?;
                queue.on(tx).send(&()).await?;
                Ok(2)
            };
            context.set_result(&context.step_in_transaction("receipt", repeat).await?);
            Ok::<_, Failure>(())
        }
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!(1));

    worker.stop().await;
    assert_eq!((f.archived().await, f.live().await), (1, 0));
}
