//! Handlers that settle their messages in transactions of their own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use vtq::worker::{Ending, Handler, WorkerEvent, handler_fn};
use vtq::{Context, ErrorKind, Failure, Message, QueueOptions, Vtq};

use super::{Fixture, LONG_JOB, LONG_LEASE, SHORT_LEASE, until};

/// A queue with long leases, so many messages whose bodies count up from 0, and a table for effects.
async fn fixture(messages: i64) -> Fixture {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
    fixture.client.batch_execute("CREATE TABLE public.effect (id bigint)").await.unwrap();
    fixture.send_all(0..messages).await;
    fixture
}

async fn effects(fixture: &Fixture) -> i64 {
    fixture.number("SELECT count(*) FROM public.effect").await
}

fn is_loss(event: &WorkerEvent) -> bool {
    matches!(event, WorkerEvent::LeaseLost { .. } | WorkerEvent::Cancelled { .. })
}

/// Settles message 0 first and continues for longer than its lease, as a handler does that charges a card in the same transaction. The
/// others take as long.
fn acks_first(fixture: &Fixture, runs: Arc<AtomicUsize>) -> impl Handler {
    let (url, queue) = (fixture.db.url().to_owned(), fixture.queue.clone());
    handler_fn(move |message: Message, _| {
        runs.fetch_add(1, Ordering::SeqCst);
        let (url, queue) = (url.clone(), queue.clone());
        async move {
            let long = tokio::time::sleep(LONG_JOB);
            if message.body.get() != "0" {
                long.await;
                return;
            }
            let (mut client, _notices) = Vtq::connect(&url).await.unwrap().dedicated().await.unwrap().spawn();
            let transaction = client.transaction().await.unwrap();
            let _ = queue.on(&transaction).ack(message.lease).await.unwrap();
            long.await;
            transaction.commit().await.unwrap();
            // The next renewal must not take this for a loss either.
            tokio::time::sleep(SHORT_LEASE / 2).await;
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_read_with_one_whose_handler_acks_first_run_once() {
    let fixture = fixture(5).await;
    let runs = Arc::new(AtomicUsize::new(0));
    let worker =
        fixture.start_with(acks_first(&fixture, runs.clone()), 5, |b| b.visibility_timeout(SHORT_LEASE));
    let other =
        fixture.start_with(acks_first(&fixture, runs.clone()), 5, |b| b.visibility_timeout(SHORT_LEASE));

    until("the archive to have them", async || fixture.archived().await == 5).await;

    assert_eq!(runs.load(Ordering::SeqCst), 5);
    for worker in [worker, other] {
        let events = worker.events.clone();
        let stopped = worker.stop().await;
        assert_eq!((stopped.lost, stopped.late, events.count(is_loss)), (0, 0, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn application_change_and_outcome_are_atomic() {
    let fixture = fixture(4).await;
    let handler = handler_fn(|message: Message, context: Context| async move {
        let id: i64 = message.decode()?;
        let tx = context.transaction().await?;
        tx.execute("INSERT INTO effect VALUES ($1)", &[&id]).await?;
        if id == 3 && message.attempt == 1 {
            return Err(Failure::new("the first run of 3 fails").retry_after(Duration::from_millis(10)));
        }
        tx.done().await?;
        Ok(())
    });
    let worker = fixture.start(handler, |b| b);

    until("the archive to have them", async || fixture.archived().await == 4).await;

    assert_eq!(effects(&fixture).await, 4, "what a run wrote that failed is gone");
    assert_eq!(fixture.number("SELECT sum(id)::bigint FROM public.effect").await, 6);
    let events = worker.events.clone();
    let stopped = worker.stop().await;
    assert_eq!((stopped.done, stopped.retried, stopped.lost), (4, 1, 0));
    assert_eq!(events.count(is_loss), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_result_after_its_commit_has_no_effect() {
    let fixture = fixture(1).await;
    let handler = handler_fn(|_, context: Context| async move {
        let tx = context.transaction().await?;
        tx.execute("INSERT INTO effect VALUES (1)", &[]).await?;
        tx.done().await?;
        // Several heartbeats later.
        tokio::time::sleep(Duration::from_secs(2)).await;
        Err::<(), _>(Failure::new("too late"))
    });
    let worker = fixture.start(handler, |b| b.heartbeat(Duration::from_millis(500)));

    let done = |event: &WorkerEvent| matches!(event, WorkerEvent::Settled { ending: Ending::Done, .. });
    until("the run to end", async || worker.events.count(done) == 1).await;

    assert_eq!((fixture.archived().await, effects(&fixture).await), (1, 1));
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q_attempts").await, 0);
    assert_eq!(worker.events.count(is_loss), 0);
    let told = |event: &WorkerEvent| matches!(event, WorkerEvent::Failed { error, ending: Ending::Done, .. } if error == "too late");
    assert_eq!(worker.events.count(told), 1, "it is told all the same");
    assert_eq!(worker.stop().await.done, 1);
}

/// PostgreSQL answers COMMIT with a success where it rolls back, because a statement before it had failed.
#[tokio::test(flavor = "multi_thread")]
async fn ignored_statement_error_commits_nothing() {
    let fixture = fixture(1).await;
    let kinds = Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = kinds.clone();
    let handler = handler_fn(move |message: Message, context: Context| {
        let seen = seen.clone();
        async move {
            let tx = context.transaction().await?;
            tx.execute("INSERT INTO effect VALUES (1)", &[]).await?;
            let _ = tx.execute("INSERT INTO missing VALUES (1)", &[]).await;
            let ended = if message.attempt == 1 { tx.done().await } else { tx.commit().await };
            seen.lock().unwrap().push(ended.unwrap_err().code().map(str::to_owned));
            Err::<(), _>(Failure::new("nothing was written").retry_after(Duration::from_millis(10)))
        }
    });
    let worker = fixture.start(handler, |b| b);

    until("two runs", async || kinds.lock().unwrap().len() >= 2).await;

    worker.stop().await;
    assert_eq!(kinds.lock().unwrap()[..2], [Some("25P02".to_owned()), Some("25P02".to_owned())]);
    assert_eq!((fixture.archived().await, effects(&fixture).await), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_was_cancelled_meanwhile_commits_nothing() {
    let fixture = fixture(1).await;
    let kind = Arc::new(std::sync::Mutex::new(None));
    let (seen, queue) = (kind.clone(), fixture.queue.clone());
    let handler = handler_fn(move |message: Message, context: Context| {
        let (seen, queue) = (seen.clone(), queue.clone());
        async move {
            let tx = context.transaction().await?;
            tx.execute("INSERT INTO effect VALUES (1)", &[]).await?;
            queue.cancel(message.id()).await?;
            let error = tx.done().await.unwrap_err();
            *seen.lock().unwrap() = Some((error.kind(), error.to_string()));
            Ok::<(), Failure>(())
        }
    });
    let worker = fixture.start(handler, |b| b);

    until("the run to end", async || kind.lock().unwrap().is_some()).await;

    worker.stop().await;
    let (kind, text) = kind.lock().unwrap().take().unwrap();
    assert_eq!(kind, ErrorKind::Refused);
    assert_eq!(
        text,
        "message 1 of queue `q` was redelivered or cancelled, so the transaction is rolled back"
    );
    assert_eq!((fixture.archived().await, effects(&fixture).await), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_with_transactions_share_the_pool() {
    let fixture = fixture(80).await;
    // Each needs a connection for its transaction, and another one for a moment.
    let queue = fixture.queue.clone();
    let handler = handler_fn(move |_, context: Context| {
        let queue = queue.clone();
        async move {
            let tx = context.transaction().await?;
            queue.peek(1).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
            tx.done().await?;
            Ok::<(), Failure>(())
        }
    });
    // More than may have a transaction at once.
    let worker = fixture.start_with(handler, 60, |b| b.visibility_timeout(SHORT_LEASE));

    until("the archive to have them", async || fixture.archived().await == 80).await;

    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_archive").await, 1);
    assert_eq!(worker.stop().await.done, 80);
}

/// Another session, such as a psql that somebody left open, has one of the messages locked when its run ends.
#[tokio::test(flavor = "multi_thread")]
async fn locked_message_blocks_no_other() {
    let fixture = fixture(30).await;
    let mut other = fixture.db.client().await;
    let lock = other.transaction().await.unwrap();
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let open = gate.clone();
    let handler = handler_fn(move |message: Message, _| {
        let gate = gate.clone();
        async move {
            gate.acquire().await.unwrap().forget();
            // They end one after the other, in many batches.
            let place: u64 = message.body.get().parse().unwrap();
            tokio::time::sleep(Duration::from_millis(50 * place)).await;
        }
    });
    let worker = fixture.start_with(handler, 30, |b| b);
    until("all to be handed out", async || {
        fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = 1").await == 30
    })
    .await;
    lock.execute("SELECT FROM vtq.q WHERE message = '5' FOR UPDATE", &[]).await.unwrap();
    open.add_permits(30);

    until("the others to be archived", async || fixture.archived().await == 29).await;
    assert_eq!(fixture.live().await, 1);
    lock.rollback().await.unwrap();
    until("the last one to be archived", async || fixture.archived().await == 30).await;

    assert_eq!(fixture.number("SELECT max(read_ct)::bigint FROM vtq.q_archive").await, 1);
    assert_eq!(worker.events.count(is_loss), 0);
    assert_eq!(worker.stop().await.done, 30);
}

/// Each of them would wait as long for its lock, and the others behind them.
#[tokio::test(flavor = "multi_thread")]
async fn failures_of_locked_messages_block_no_other() {
    let fixture = fixture(40).await;
    fixture.queue.set(&QueueOptions::new().max_attempts(1)).await.unwrap();
    let mut other = fixture.db.client().await;
    let lock = other.transaction().await.unwrap();
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let open = gate.clone();
    let handler = handler_fn(move |_, _| {
        let gate = gate.clone();
        async move {
            gate.acquire().await.unwrap().forget();
            Err::<(), _>("no luck")
        }
    });
    let worker = fixture.start_with(handler, 40, |b| b);
    until("all to be handed out", async || {
        fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = 1").await == 40
    })
    .await;
    lock.execute("SELECT FROM vtq.q WHERE msg_id % 3 = 0 FOR UPDATE", &[]).await.unwrap();
    open.add_permits(40);

    let dead = async || fixture.dead().await;
    until("the others to be dead", async || dead().await == 27).await;
    lock.rollback().await.unwrap();
    until("all to be dead", async || dead().await == 40).await;

    assert_eq!(worker.events.count(|event| matches!(event, WorkerEvent::DatabaseLost { .. })), 0);
    assert_eq!(worker.stop().await.dead, 40);
}

/// A message is locked when its run ends, and then its queue goes.
#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_queue_ends_the_wait_for_a_locked_message() {
    let fixture = fixture(2).await;
    let mut other = fixture.db.client().await;
    let handler = handler_fn(|_, _| async { tokio::time::sleep(Duration::from_secs(2)).await });
    let worker = fixture.start(handler, |b| b);
    let runs = async || fixture.number("SELECT count(*) FROM vtq.q WHERE read_ct = 1").await;
    until("both to run", async || runs().await == 2).await;
    let lock = other.transaction().await.unwrap();
    lock.execute("SELECT FROM vtq.q WHERE message = '0' FOR UPDATE", &[]).await.unwrap();
    until("the other to be archived", async || fixture.archived().await == 1).await;
    // Long enough to have been set aside.
    tokio::time::sleep(Duration::from_secs(3)).await;

    lock.execute("SELECT vtq.drop_queue('q')", &[]).await.unwrap();
    lock.commit().await.unwrap();

    let lost = |event: &WorkerEvent| matches!(event, WorkerEvent::LeaseLost { .. });
    until("the run to be given up", async || worker.events.count(lost) == 1).await;
    assert_eq!(worker.stop().await.done, 1);
}
