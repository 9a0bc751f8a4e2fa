//! Handlers that set results and report progress, and their waiters.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use vtq::results::ResultState;
use vtq::worker::json;
use vtq::{ConnectOptions, Context, ErrorKind, Failure, Outgoing, QueueOptions, SendOptions};

use super::{Fixture, LONG_LEASE, until};

/// A waiter that needs this long hangs.
const LIMIT: Duration = Duration::from_secs(120);

fn awaited() -> SendOptions {
    SendOptions::new().keep_result(Duration::from_secs(3600))
}

async fn fixture() -> Fixture {
    Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn thousand_waiters_share_two_connections_and_all_return() {
    let f = fixture().await;
    let messages: Vec<_> = (1..=1000).map(|n| Outgoing::new(&n).unwrap()).collect();
    let ids = f.queue.send_batch(&messages, &awaited()).await.unwrap();
    let ack_hundred = "SELECT vtq.ack_with_result('q', msg_id, read_ct, to_jsonb(msg_id * 2)) FROM vtq.read('q', qty => 100)";
    f.client.batch_execute(ack_hundred).await.unwrap();
    let options = ConnectOptions::from_url(f.db.url()).unwrap().application_name("waiters").pool_size(50);
    let queue = options.lazy().unwrap().queue("q").unwrap();
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'waiters'";

    let waiters =
        tokio::spawn(async move { join_all(ids.iter().map(|id| queue.wait_for_result(*id, LIMIT))).await });
    let watched = "SELECT count(*) FROM vtq._result WHERE watched_until IS NOT NULL";
    until("all waiters are registered", async || f.number(watched).await == 900).await;
    until("the waiters listen", async || {
        f.number(&format!("{sessions} AND query LIKE 'LISTEN%'")).await == 1
    })
    .await;
    assert_eq!(f.number(sessions).await, 2);
    f.client.batch_execute("SELECT vtq.cancel('q', id) FROM generate_series(101, 200) AS id").await.unwrap();
    let worker = f.start_with(
        json(|n: i64, context: Context| async move {
            context.set_result(&(n * 2));
            if n <= 300 { Err(Failure::permanent("too small")) } else { Ok(()) }
        }),
        50,
        |builder| builder.circuit_breaker(false),
    );

    for (n, found) in (1..).zip(waiters.await.unwrap()) {
        let found = found.unwrap();
        match n {
            101..=200 => assert_eq!(found.state, ResultState::Cancelled),
            201..=300 => {
                assert_eq!((found.state, found.result.is_none()), (ResultState::Dead, true));
                assert!(found.error.unwrap().ends_with("too small"));
            }
            _ => assert_eq!(found.value::<i64>().unwrap(), n * 2),
        }
    }
    assert!(f.number(sessions).await <= 2);
    worker.stop().await;
}

#[tokio::test]
async fn waiter_returns_on_its_timeout_and_for_unknown_messages_and_queues() {
    let f = fixture().await;
    let id = f.queue.send_with(&Outgoing::new(&1).unwrap(), &awaited()).await.unwrap();
    let ordinary = f.queue.send(&2).await.unwrap();

    for timeout in [Duration::ZERO, Duration::from_millis(50)] {
        let found = f.queue.wait_for_result(id, timeout).await.unwrap();
        assert_eq!(found.value::<()>().unwrap_err().kind(), ErrorKind::Timeout);
    }
    for id in [ordinary, 99] {
        assert_eq!(f.queue.wait_for_result(id, Duration::MAX).await.unwrap().state, ResultState::Unknown);
    }
    let missing = f.vtq.queue("missing").unwrap().wait_for_result(id, Duration::MAX).await;
    assert_eq!(missing.unwrap_err().kind(), ErrorKind::QueueNotFound);
}

#[tokio::test]
async fn waiter_survives_the_loss_of_its_connections() {
    let f = fixture().await;
    let report = f.queue.send_report(&Outgoing::new(&1).unwrap(), &awaited().unique_key("k")).await.unwrap();
    let disturb = async {
        let watched = "SELECT count(*) FROM vtq._result WHERE watched_until IS NOT NULL";
        until("the waiter is registered", async || f.number(watched).await == 1).await;
        let sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend';
            SELECT vtq.ack_with_result('q', msg_id, read_ct, '7') FROM vtq.read('q')";
        f.client.batch_execute(sql).await.unwrap();
    };

    let (found, ()) = tokio::join!(f.queue.wait_for_result(report.id, LIMIT), disturb);

    assert_eq!(found.unwrap().value::<i32>().unwrap(), 7);
}

#[tokio::test]
async fn message_is_done_even_if_its_result_cannot_be_stored() {
    let f = fixture().await;
    let cases = ["large", "nul", "expands", "transaction"];
    let messages = cases.map(|case| Outgoing::new(case).unwrap());
    let reports = f.queue.send_batch_report(&messages, &awaited()).await.unwrap();
    let handler = json(|case: String, context: Context| async move {
        match case.as_str() {
            "large" => context.set_result(&"x".repeat(1 << 20)),
            "nul" => context.set_result("\0"),
            // Only the database finds this too large, because jsonb prints a space after each comma.
            "expands" => context.set_result(&vec![0; 400_000]),
            _ => {
                context.set_result("committed");
                context.transaction().await?.done().await?;
            }
        }
        Ok::<_, Failure>(())
    });

    assert_eq!(f.start(handler, |builder| builder.once()).ended().await.done, 4);

    let found = f.queue.results(&reports.iter().map(|report| report.id).collect::<Vec<_>>()).await.unwrap();
    for (found, reason) in found.iter().zip(["is 1048578 bytes long", "contains", "is 1200000 bytes long"]) {
        assert_eq!(found.state, ResultState::InvalidResult);
        assert!(found.error.as_ref().unwrap().contains(reason), "{:?}", found.error);
    }
    assert_eq!(found[3].value::<String>().unwrap(), "committed");
    assert_eq!(f.archived().await, 4);
}

#[tokio::test]
async fn worker_stores_the_latest_progress_within_its_limits() {
    let f = fixture().await;
    let id = f.queue.send(&1).await.unwrap();
    let handler = json(|_: i32, context: Context| async move {
        context.report_progress(10.0, "first");
        context.report_progress(250.0, &"é\0".repeat(2000));
        pending::<()>().await;
    });

    let worker = f.start(handler, |builder| builder);

    let is_stored =
        async || f.queue.progress(&[id]).await.unwrap().iter().any(|one| one.percent == Some(100.0));
    until("the progress is stored", is_stored).await;
    assert_eq!(f.queue.progress(&[id]).await.unwrap()[0].note, Some("é".repeat(1000)));
    worker.kill();
}

#[tokio::test]
async fn waiter_times_out_while_the_queue_is_locked() {
    let f = fixture().await;
    let id = f.queue.send_with(&Outgoing::new(&1).unwrap(), &awaited()).await.unwrap();
    f.client.batch_execute("BEGIN; LOCK vtq.q").await.unwrap();

    let error = f.queue.wait_for_result(id, Duration::ZERO).await.unwrap_err();

    assert_eq!(
        (error.kind(), error.to_string().contains("look up a result")),
        (ErrorKind::Timeout, true),
        "{error}"
    );
    f.client.batch_execute("ROLLBACK").await.unwrap();
}

#[tokio::test]
async fn result_of_a_dead_letter_has_the_class_code_and_message_of_its_error() {
    let f = fixture().await;
    let id = f.queue.send_with(&Outgoing::new(&1).unwrap(), &awaited()).await.unwrap();
    let handler = json(|_: i64, _: Context| async move {
        Err::<(), _>(Failure::permanent("no tickets: sorry").class("CartError").code("sold_out"))
    });
    let worker = f.start_with(handler, 1, |builder| builder);

    let awaited = f.queue.wait_for_result(id, LIMIT).await.unwrap();

    for found in [awaited, f.queue.results(&[id]).await.unwrap().remove(0)] {
        let error = [found.error_class, found.error_code, found.error_message].map(Option::unwrap);
        assert_eq!(error, ["CartError", "sold_out", "no tickets: sorry"]);
    }
    worker.stop().await;
}
