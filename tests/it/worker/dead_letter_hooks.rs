//! A job type's final-failure handler.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vtq::{Context, Failure, Job, QueueOptions, SendOptions};

use super::{Fixture, Running, until};

#[derive(Serialize, Deserialize)]
struct Charge(i64);

impl Job for Charge {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("charge");
    type State = ();

    async fn run(self, (): &(), context: Context) -> Result<(), Failure> {
        match self.0 {
            0 => Ok(()),
            1 => Err(Failure::permanent("declined")),
            2 => Err(Failure::new("unavailable").retry_after(Duration::ZERO)),
            _ => Err(Failure::new(format!("{:?}", context.until_cancelled().await))),
        }
    }
}

/// The hook panics for the payload 1, after it has recorded that.
fn start(fixture: &Fixture) -> (Running, Arc<Mutex<Vec<i64>>>) {
    let heard = Arc::<Mutex<Vec<i64>>>::default();
    let seen = heard.clone();
    let hook = move |Charge(number), _| {
        seen.lock().unwrap().push(number);
        async move { assert_ne!(number, 1, "this panic is intended") }
    };
    (fixture.start_custom(|builder| builder.job::<Charge>(()).on_dead_letter(hook)), heard)
}

fn sorted(heard: &Mutex<Vec<i64>>) -> Vec<i64> {
    let mut numbers = heard.lock().unwrap().clone();
    numbers.sort_unstable();
    numbers
}

#[tokio::test(flavor = "multi_thread")]
async fn hook_runs_once_after_a_permanent_failure_the_last_attempt_or_a_timeout() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(2)).await;
    for number in 0..3 {
        fixture.vtq.enqueue(&Charge(number)).await.unwrap();
    }
    let short = SendOptions::new().timeout(Duration::from_millis(100)).max_attempts(1);
    fixture.vtq.enqueue_with(&Charge(3), &short).await.unwrap();
    let (worker, heard) = start(&fixture);

    until("the dead letters", async || fixture.live().await == 0).await;
    worker.stop().await;

    assert_eq!(sorted(&heard), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn hook_runs_for_every_message_of_its_kind_that_a_sweep_finds() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let send = "SELECT vtq.send('q', to_jsonb(n), jsonb_build_object('vtq_kind', CASE WHEN n < 260 THEN 'charge' ELSE 'other' END),
        expires_at => clock_timestamp() + interval '0.5 s') FROM generate_series(10, 270) AS n; SELECT pg_sleep(0.5)";
    fixture.client.batch_execute(send).await.unwrap();
    let (worker, heard) = start(&fixture);

    until("the hooks", async || sorted(&heard).len() >= 250 && fixture.live().await == 0).await;
    worker.stop().await;

    assert_eq!(sorted(&heard), Vec::from_iter(10..260));
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_run_concurrently_and_a_stopping_worker_waits_for_them() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.vtq.enqueue_batch(&[1; 60].map(Charge), &SendOptions::new()).await.unwrap();
    let (heard, group) = (Arc::<Mutex<Vec<i64>>>::default(), Arc::new(tokio::sync::Barrier::new(20)));
    let seen = heard.clone();
    let hook = move |_: Charge, letter: vtq::admin::DeadLetterDetail| {
        let (seen, group) = (seen.clone(), group.clone());
        async move {
            group.wait().await;
            seen.lock().unwrap().push(letter.id);
        }
    };

    fixture.start_custom(|builder| builder.job::<Charge>(()).on_dead_letter(hook).once()).ended().await;

    assert_eq!(sorted(&heard), Vec::from_iter(1..=60));
}

#[tokio::test]
async fn hooks_that_a_stopping_worker_loses_are_logged_and_dropped() {
    let (log, _logging, _other) = super::log::start_log();
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.vtq.enqueue_batch(&[1; 40].map(Charge), &SendOptions::new()).await.unwrap();
    let running = Arc::new(());
    let weak = Arc::downgrade(&running);
    let hook = move |_: Charge, _| {
        let held = weak.upgrade();
        async move {
            let _held = held;
            std::future::pending::<()>().await;
        }
    };

    let grace = Duration::from_millis(500);
    fixture
        .start_custom(|builder| builder.job::<Charge>(()).on_dead_letter(hook).grace(grace).once())
        .ended()
        .await;

    let [line] = &log.lines("hooks_unfinished")[..] else { panic!("{}", log.text()) };
    assert!(line.ends_with(&format!("queue=q count=40 msg_ids={:?}", Vec::from_iter(1..=40))), "{line}");
    until("the hooks are dropped", async || Arc::strong_count(&running) == 1).await;
}
