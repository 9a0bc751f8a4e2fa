//! What a Rust handler has seen of its cancellation. The conformance suite runs the manual's table of outcomes.

use std::time::Duration;

use vtq::worker::{Handler, Outcome, Stopped, WorkerEvent, batch_fn, handler_fn};
use vtq::{Context, Failure, QueueOptions};

use super::{Fixture, LONG_LEASE, until};

/// Sends messages, and stops the worker without a drain once all have started.
async fn shut_down(message_ct: usize, handler: impl Handler) -> (Fixture, Stopped) {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
    fixture.client.batch_execute("CREATE TABLE copy (name text)").await.unwrap();
    fixture.send_all(0..message_ct).await;
    let worker = fixture.start(handler, |builder| builder.drain_timeout(Duration::ZERO).grace(LONG_LEASE));
    let started = "SELECT count(*) FROM vtq.q WHERE progress IS NOT NULL";
    until("the handlers to start", async || fixture.number(started).await == message_ct as i64).await;
    let events = worker.events.clone();

    let stopped = worker.stop().await;

    assert_eq!(events.count(|event| matches!(event, WorkerEvent::Cancelled { .. })), message_ct);
    (fixture, stopped)
}

/// Works until the cancellation, and sees it.
async fn stop_early(context: &Context) -> Result<(), Failure> {
    context.report_progress(50.0, "");
    context.until_cancelled().await;
    Ok(())
}

/// Works beyond the cancellation, and never sees it.
async fn finish_late(context: &Context) -> Result<(), Failure> {
    context.report_progress(50.0, "");
    context.until_cancel_cause().await;
    Ok(())
}

async fn assert_released(fixture: &Fixture, message_ct: i64) {
    assert_eq!(
        fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = 1 AND refunded_ct = 1").await,
        message_ct
    );
}

async fn saved_steps(fixture: &Fixture) -> Vec<String> {
    fixture.queue.steps(1).await.unwrap().into_iter().map(|step| step.name).collect()
}

#[tokio::test]
async fn step_that_stops_early_is_not_saved() {
    let handler = handler_fn(async |_, context: Context| context.step("copy", || stop_early(&context)).await);

    let (fixture, _) = shut_down(1, handler).await;

    assert_released(&fixture, 1).await;
    assert_eq!(saved_steps(&fixture).await, [""; 0]);
}

#[tokio::test]
async fn transaction_of_a_step_that_stops_early_is_rolled_back() {
    let handler = handler_fn(|_, context: Context| async move {
        let inner = context.clone();
        let copy = async move |transaction: &vtq::worker::Transaction| {
            transaction.batch_execute("INSERT INTO copy VALUES ('first half')").await?;
            stop_early(&inner).await
        };
        context.step_in_transaction("copy", copy).await
    });

    let (fixture, _) = shut_down(1, handler).await;

    assert_released(&fixture, 1).await;
    assert_eq!(saved_steps(&fixture).await, [""; 0]);
    assert_eq!(fixture.number("SELECT count(*) FROM copy").await, 0);
}

#[tokio::test]
async fn step_that_finishes_late_is_saved_and_a_refused_step_cannot_be_ignored() {
    let handler = handler_fn(async |_, context: Context| {
        context.step("copy", || finish_late(&context)).await?;
        let _ = context.step("delete", async || Ok::<_, Failure>(())).await;
        Ok::<_, Failure>(())
    });

    let (fixture, _) = shut_down(1, handler).await;

    assert_released(&fixture, 1).await;
    assert_eq!(saved_steps(&fixture).await, ["copy"]);
}

#[tokio::test]
async fn cancellation_that_a_spawned_task_has_seen_releases_the_job() {
    let handler = handler_fn(async |_, context: Context| {
        tokio::spawn(async move { stop_early(&context).await }).await.unwrap()
    });

    let (fixture, stopped) = shut_down(1, handler).await;

    assert_released(&fixture, 1).await;
    assert_eq!((stopped.done, stopped.interrupted), (0, 1));
}

#[tokio::test]
async fn committed_acknowledgement_counts_despite_a_seen_cancellation() {
    let handler = handler_fn(async |_, context: Context| {
        stop_early(&context).await?;
        Ok::<_, Failure>(context.transaction().await?.done().await?)
    });

    let (fixture, stopped) = shut_down(1, handler).await;

    assert_eq!((fixture.archived().await, stopped.done, stopped.interrupted), (1, 1, 0));
}

#[tokio::test]
async fn batch_that_has_seen_one_cancellation_is_released_as_a_whole() {
    let handler = batch_fn(3, LONG_LEASE, |batch| async move {
        futures_util::future::join_all(batch.iter().map(|(_, context)| finish_late(context))).await;
        assert!(batch[0].1.cancelled().is_some());
        vec![Outcome::Done; batch.len()]
    });

    let (fixture, _) = shut_down(3, handler).await;

    assert_released(&fixture, 3).await;
}
