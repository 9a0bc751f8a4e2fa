//! A `Failure` keeps its meaning inside the errors of other libraries, whether or not they capture backtraces.

use std::error::Error;
use std::process::Command;
use std::time::Duration;
use std::{env, io};

use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use vtq::steps::StepOptions;
use vtq::worker::Capsule;
use vtq::worker::json as typed;
use vtq::{Backoff, Context, Failure, QueueOptions, Vtq, Worker};

use super::until;

/// Tells a process of this test binary to run the cases in this database.
const CHILD_URL: &str = "VTQ_TEST_WRAPPED_FAILURES";
const HOUR: Duration = Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
enum ShopError {
    #[error("cannot pay")]
    Payment(#[source] Failure),
    #[error(transparent)]
    Step(Failure),
    #[error(transparent)]
    Other(anyhow::Error),
}

impl Unpin for ShopError {}

const WRAPPERS: [fn(Failure) -> Failure; 11] = [
    |failure| failure,
    |failure| anyhow::Error::from(failure).into(),
    |failure| anyhow::Error::from(failure).context("order 7").into(),
    |failure| eyre::Report::from(failure).into(),
    |failure| eyre::Report::from(failure).wrap_err("order 7").into(),
    |failure| ShopError::Payment(failure).into(),
    |failure| ShopError::Step(failure).into(),
    |failure| ShopError::Other(failure.into()).into(),
    |failure| Box::<dyn Error + Send + Sync>::from(failure).into(),
    |failure| Box::<dyn Error + Send + Sync>::from(anyhow::Error::from(failure)).into(),
    |failure| io::Error::other(failure).into(),
];

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Case {
    Permanent,
    Undecodable,
    Deferred,
    Delayed,
    /// A step fails once, and another step begins before the handler returns the error.
    StepFailsOnce,
    /// The same, but the step defers the job.
    StepDefersOnce,
    /// The handler compensates for the final failure of a step with attempts.
    Compensated,
    /// The failure of a step takes precedence over the suspension of a concurrent wait.
    StepFailsBesideWait,
}

/// Each case, and the state in which its job ends.
const CASES: [(Case, &str); 8] = [
    (Case::Permanent, "dead permanent_failure declined"),
    (Case::Undecodable, "dead undecodable"),
    (Case::Deferred, "queued after 0 attempts"),
    (Case::Delayed, "queued after 1 attempts"),
    (Case::StepFailsOnce, "done after 2 deliveries"),
    (Case::StepDefersOnce, "done after 2 deliveries"),
    (Case::Compensated, "done after 1 deliveries"),
    (Case::StepFailsBesideWait, "done after 2 deliveries"),
];

async fn run(case: Case, wrap: fn(Failure) -> Failure, context: Context) -> Result<(), Failure> {
    let is_first = context.lease().read_ct == 1;
    let fail_once = async |failure| if is_first { Err(wrap(failure)) } else { Ok(()) };
    let unavailable = Failure::new("the gateway answered 503");
    let result = match case {
        Case::Permanent => Err(Failure::permanent("the card was declined").code("declined")),
        Case::Undecodable => Err(Failure::undecodable("the order has no lines")),
        Case::Deferred => Err(Failure::defer(HOUR)),
        Case::Delayed => Err(unavailable.retry_after(HOUR)),
        Case::StepFailsOnce | Case::StepDefersOnce => {
            let failure = if matches!(case, Case::StepFailsOnce) {
                unavailable
            } else {
                Failure::defer(Duration::ZERO)
            };
            let charged = context.checkpoint("charge", || fail_once(failure)).await;
            context.checkpoint("tell the customer", async || Ok(())).await?;
            charged
        }
        Case::Compensated => {
            let options = StepOptions::new().attempts(3);
            let shipped =
                context.checkpoint_with("ship", &options, || fail_once(Failure::permanent("no address")));
            match shipped.await.map_err(wrap) {
                Err(error) if error.failed_step().is_some_and(|failed| failed.step == "ship") => Ok(()),
                other => other,
            }
        }
        Case::StepFailsBesideWait if is_first => {
            let charge = context.checkpoint("charge", || fail_once(unavailable));
            tokio::try_join!(charge, context.wait::<()>("approved", HOUR)).map(drop)
        }
        Case::StepFailsBesideWait => Ok(()),
    };
    result.map_err(wrap)
}

/// A process decides once whether it captures backtraces, so the test runs itself in two others.
#[test]
fn outcomes_and_steps_survive_every_wrapper() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    if let Ok(url) = env::var(CHILD_URL) {
        return runtime.block_on(check_all(&url));
    }
    for backtraces in ["0", "1"] {
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--exact", "worker::wrapped_failures::outcomes_and_steps_survive_every_wrapper"]);
        let db = runtime.block_on(vtq_tests::TestDb::with_queue());

        let output = child.env(CHILD_URL, db.url()).env("RUST_LIB_BACKTRACE", backtraces).output().unwrap();

        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains("1 passed"), "{backtraces}: {printed}");
    }
}

async fn check_all(url: &str) {
    let vtq = Vtq::connect(url).await.unwrap();
    let queue = vtq.queue("q").unwrap();
    queue
        .set(&QueueOptions::new().backoff(&Backoff::fixed(Duration::from_millis(1))).circuit_breaker(false))
        .await
        .unwrap();
    let mut expected = Vec::new();
    for wrapper in 0..WRAPPERS.len() {
        for (case, end) in CASES {
            queue.send(&(case, wrapper)).await.unwrap();
            expected.push(format!("{case:?} {wrapper}: {end}"));
        }
    }
    let handler = typed(|(case, wrapper): (Case, usize), context| run(case, WRAPPERS[wrapper], context));
    let worker = Worker::builder(&vtq).capsule(Capsule::new(["q"], handler)).build().unwrap();
    let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    let unfinished = "SELECT FROM vtq.q WHERE vt < clock_timestamp() + interval '30 min'";
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();

    let running = tokio::spawn(worker.run(stopped.map(drop)));
    until("all jobs end", async || client.query(unfinished, &[]).await.unwrap().is_empty()).await;
    drop(stop);
    running.await.unwrap().unwrap();

    let found: Vec<String> = client.query(ENDS, &[]).await.unwrap().iter().map(|row| row.get(0)).collect();
    let wrong: Vec<_> = found.iter().filter(|end| !expected.contains(end)).collect();
    assert!(wrong.is_empty() && found.len() == expected.len(), "{wrong:#?}");
}

const ENDS: &str = "
    SELECT format('%s %s: %s', m.message ->> 0, m.message ->> 1, m.state)
    FROM (
        SELECT message, format('queued after %s attempts', read_ct - refunded_ct) FROM vtq.q
        UNION ALL
        SELECT message, format('done after %s deliveries', read_ct) FROM vtq.q_archive
        UNION ALL
        SELECT message, concat_ws(' ', 'dead', headers #>> '{vtq_dead_letter,reason}', headers #>> '{vtq_dead_letter,error_code}')
        FROM vtq.q_dlq
    ) AS m (message, state)";
