//! What a worker logs by itself, in a service that has set up a subscriber and nothing else.

use std::io;
use std::time::Duration;

use anyhow::Context as _;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use vtq::worker::{Ending, WorkerEvent, handler_fn};
use vtq::{Backoff, Failure, QueueOptions};
use vtq_tests::Log;

use super::{Fixture, until};

/// Records what is logged on this thread, and by the workers that it runs.
pub(super) fn start_log() -> (Log, DefaultGuard, Dispatch) {
    // With a single subscriber, `tracing` disables for all threads a log line that another test reaches first. A second
    // subscriber prevents that.
    let other = Dispatch::new(NoSubscriber::new());
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
    (log, tracing::subscriber::set_default(subscriber.finish()), other)
}

fn quick() -> QueueOptions {
    QueueOptions::new().max_attempts(2).backoff(&Backoff::fixed(Duration::from_millis(10)))
}

/// What a function of the user's returns that knows nothing of queues.
async fn charge(order: u64) -> anyhow::Result<()> {
    tracing::info!("charging");
    let refused = io::Error::new(io::ErrorKind::ConnectionRefused, "the bank\nis closed");
    Err(refused).with_context(|| format!("cannot charge order {order}"))
}

#[tokio::test]
async fn failures_and_dead_letters_are_logged_with_their_cause_and_handler_logs_with_their_message() {
    let (log, _logging, _other) = start_log();
    let fixture = Fixture::new(quick()).await;
    fixture.queue.send(&7).await.unwrap();

    let worker = fixture.start(handler_fn(|_, _| charge(7)), |builder| builder);
    until("the message to be dead", async || fixture.live().await == 0).await;
    worker.stop().await;

    let error = r#"class="std::io::error::Error" error="cannot charge order 7: the bank is closed""#;
    let told = log.lines("attempt failed");
    let retried = format!(
        "WARN vtq::worker: attempt failed; message will be retried event=\"attempt_failed\" queue=q msg_id=1 id=1 attempt=1 {error} due="
    );
    assert!(told[0].starts_with(&retried), "{told:#?}");
    assert_eq!(
        told[1..],
        [format!(
            "ERROR vtq::worker: attempt failed; message dead-lettered event=\"dead_lettered\" queue=q msg_id=1 id=1 attempt=2 {error}"
        )]
    );
    let own = log.lines("charging");
    assert!(
        own[0].starts_with("INFO run{queue=q msg_id=1 id=1 attempt=1}: it::worker::log: charging"),
        "{own:#?}"
    );
    assert!(own[1].starts_with("INFO run{queue=q msg_id=1 id=1 attempt=2}: "), "{own:#?}");
}

#[tokio::test]
async fn failure_event_precedes_the_outcome_event() {
    let fixture = Fixture::new(quick()).await;
    fixture.queue.send(&7).await.unwrap();
    let handler = handler_fn(|_, _| async {
        Err::<(), _>(
            anyhow::Error::from(Failure::permanent("no such order").class("NoOrder")).context("order 7"),
        )
    });

    let worker = fixture.start(handler, |builder| builder.once());
    let events = worker.events.clone();
    worker.ended().await;

    let ends = events.picked(|event| match event {
        WorkerEvent::Failed { lease, attempt, error, class, ending, visible_at, .. } => {
            assert_eq!((lease.id, *attempt, *visible_at), (1, 1, None));
            Some(format!("{ending}: {error} ({})", class.as_deref().unwrap_or_default()))
        }
        WorkerEvent::Settled { ending, .. } => Some(ending.to_string()),
        _ => None,
    });
    assert_eq!(ends, ["dead: order 7: no such order (NoOrder)".to_owned(), Ending::Dead.to_string()]);
}

#[tokio::test]
async fn dead_letters_without_a_failed_attempt_are_logged_with_their_ids() {
    let (log, _logging, _other) = start_log();
    let fixture = Fixture::new(quick().max_attempts(1)).await;
    // The first two are read by somebody who never says what became of them; the third expires.
    let lost = "SELECT vtq.send_batch('q', '{1,2}'); SELECT vtq.read('q', '1 ms', 2);
        SELECT vtq.send('q', '3', expires_at => clock_timestamp() + interval '1 hour');
        UPDATE vtq.q SET expires_at = clock_timestamp() WHERE msg_id = 3";
    fixture.client.batch_execute(lost).await.unwrap();

    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);
    until("them to be dead", async || fixture.dead().await == 3).await;
    worker.stop().await;

    let mut told = log.lines("messages dead-lettered");
    told.sort();
    let told = told.join("\n");
    let line =
        "ERROR vtq::worker: messages dead-lettered without a handler error event=\"found_dead\" queue=q";
    assert_eq!(
        told,
        format!(
            "{line} reason=\"expired\" dead=1 msg_ids=[3] ids=[3]\n{line} reason=\"worker_died\" dead=2 msg_ids=[1, 2] ids=[1, 2]"
        )
    );
}

#[tokio::test]
async fn create_logs_the_stored_option_that_it_replaces() {
    let (log, _logging, _other) = start_log();
    let fixture = Fixture::new(quick()).await;
    fixture.vtq.create::<Nightly>().await.unwrap();
    fixture.vtq.create::<Nightly>().await.unwrap();
    let by_operator = r#"SELECT vtq.set_queue('nightly', '{"timeout": "2 h", "max_attempts": 9}')"#;
    fixture.client.batch_execute(by_operator).await.unwrap();

    fixture.vtq.create::<Nightly>().await.unwrap();

    let [line] = &log.lines("WARN")[..] else { panic!("{}", log.text()) };
    let change = "Nightly` has changed the queue nightly: timeout from ";
    assert!(line.contains(change) && line.contains("declaration_changed"), "{line}");
    // Doctor would advise removing a recorded option, because no worker reports it.
    assert_eq!(fixture.number("SELECT count(*) FROM vtq._declaration").await, 0);
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Nightly {}

impl vtq::Job for Nightly {
    const QUEUE: &'static str = "nightly";
    const KIND: Option<&'static str> = None;
    type State = ();

    fn options() -> QueueOptions {
        QueueOptions::new().timeout(Duration::from_secs(60))
    }

    async fn run(self, (): &(), _: vtq::Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[tokio::test]
async fn worker_logs_the_error_with_which_it_ends() {
    let (log, _logging, _other) = start_log();
    let fixture = Fixture::new(quick()).await;
    let worker = vtq::Worker::builder(&fixture.vtq).job::<Nightly>(()).build().unwrap();

    tokio::spawn(worker.run(std::future::pending()));

    until("the error is logged", async || !log.lines(r#"event="failed""#).is_empty()).await;
    let [line] = &log.lines(r#"event="failed""#)[..] else { panic!("{}", log.text()) };
    assert!(
        line.starts_with("ERROR") && line.contains("nightly") && line.contains("does not exist"),
        "{line}"
    );
}
