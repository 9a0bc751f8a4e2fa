//! Handlers with steps. `sql/promises/steps.rs` has the races and the other features, and the conformance suite the rules that
//! all languages share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vtq::steps::SignalOutcome;
use vtq::worker::json as typed;
use vtq::{Context, Failure, Job, QueueOptions, SendOptions};

use super::{Fixture, LONG_LEASE, until};

const DAY: Duration = Duration::from_secs(86_400);

pub(super) async fn fixture() -> Fixture {
    Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await
}

async fn value<T>(value: T) -> Result<T, Failure> {
    Ok(value)
}

pub(super) async fn until_waiting(f: &Fixture, id: i64, name: &str) {
    let is_waiting =
        async || f.queue.steps(id).await.unwrap().iter().any(|step| step.name == name && step.is_waiting);
    until("the job is suspended", is_waiting).await;
}

pub(super) async fn result_of(f: &Fixture, id: i64) -> Value {
    f.queue.wait_for_result(id, Duration::from_secs(60)).await.unwrap().value().unwrap()
}

pub(super) async fn send(f: &Fixture, body: &impl Serialize) -> i64 {
    f.queue.send_with(&vtq::Outgoing::new(body).unwrap(), &SendOptions::new().keep_result(DAY)).await.unwrap()
}

#[tokio::test]
async fn job_resumes_after_a_failure_a_sleep_and_a_signal_without_repeating_a_step() {
    let f = fixture().await;
    let charges = Arc::new(AtomicUsize::new(0));
    let counter = charges.clone();
    let handler = typed(move |(): (), context: Context| {
        let counter = counter.clone();
        async move {
            let payment = context.step("charge", || value(counter.fetch_add(1, Ordering::SeqCst))).await?;
            if context.lease().read_ct == 1 {
                return Err(Failure::new("cannot ship").retry_after(Duration::ZERO));
            }
            context.sleep("cool off", Duration::from_millis(50)).await?;
            let approver: String = context.wait("approved", DAY).await?;
            context.set_result(&(payment, approver, context.message().unwrap().attempt));
            Ok(())
        }
    });
    let worker = f.start(handler, |builder| builder);

    let id = send(&f, &()).await;
    until_waiting(&f, id, "approved").await;
    assert_eq!(f.queue.signal(id, "approved", "ann").await.unwrap(), SignalOutcome::Stored);

    assert_eq!(result_of(&f, id).await, json!([0, "ann", 2]));
    assert_eq!(charges.load(Ordering::SeqCst), 1);
    worker.stop().await;
    assert_eq!(f.queue.signal(id, "approved", "bob").await.unwrap(), SignalOutcome::Unknown);
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_of_completed_jobs_are_deleted_without_maintenance_and_the_table_does_not_grow() {
    let f = fixture().await;
    let handler = typed(|_: i64, context: Context| async move {
        for n in 0..5 {
            context.step(&format!("step {n}"), || value(n)).await?;
        }
        Ok::<_, Failure>(())
    });
    let worker = f.start_with(handler, 16, |builder| builder);
    let mut sizes = Vec::new();

    for _ in 0..4 {
        f.send_all(0..300).await;
        let rows = "SELECT (SELECT count(*) FROM vtq.q) + (SELECT count(*) FROM vtq._step)";
        until("the jobs and their steps are gone", async || f.number(rows).await == 0).await;
        sizes.push(f.number("SELECT pg_relation_size('vtq._step')").await);
        let vacuumed =
            "SELECT count(*) FROM pg_class WHERE oid = 'vtq._step'::regclass AND relallvisible = relpages";
        until("vacuum has freed the rows", async || {
            f.client.batch_execute("VACUUM vtq._step").await.unwrap();
            f.number(vacuumed).await == 1
        })
        .await;
    }

    worker.stop().await;
    assert_eq!(f.archived().await, 1200);
    assert!(sizes[3] < 2 * 1500 * 150, "one round has 1500 rows of under 150 bytes: {sizes:?}");
}

#[derive(Serialize, Deserialize)]
enum Node {
    Parent(Vec<i64>),
    Child(i64),
}

impl Job for Node {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = None;
    /// The number of times that the child 13 still fails.
    type State = AtomicUsize;

    async fn run(self, failures: &AtomicUsize, context: Context) -> Result<(), Failure> {
        match self {
            Self::Parent(numbers) => {
                let children: Vec<_> = numbers.into_iter().map(Self::Child).collect();
                context.set_result(&context.call::<_, i64>("double", &children).await?);
            }
            Self::Child(13) if failures.swap(0, Ordering::SeqCst) > 0 => {
                return Err(Failure::permanent("13"));
            }
            Self::Child(n) => context.set_result(&(2 * n)),
        }
        Ok(())
    }
}

#[tokio::test]
async fn one_slot_runs_a_parent_and_its_children_and_one_retry_recovers_both() {
    let f = fixture().await;
    let worker = f.start_custom(|builder| {
        builder.capsule(vtq::worker::Capsule::job::<Node>(AtomicUsize::new(1)).concurrency(1))
    });

    let id = send(&f, &Node::Parent((1..=20).collect())).await;
    until("the child and the parent are dead", async || f.dead().await == 2).await;
    let class = "SELECT error_class FROM vtq.dlq_list('q') WHERE msg_id = 1";
    assert_eq!(f.text(class).await, vtq::steps::CHILD_FAILED);
    assert_eq!(f.number("SELECT vtq.redrive_all('q')").await, 2);

    assert_eq!(result_of(&f, id).await, json!((1..=20).map(|n| 2 * n).collect::<Vec<_>>()));
    assert_eq!(result_of(&f, send(&f, &Node::Parent(Vec::new())).await).await, json!([]));
    worker.stop().await;
    assert_eq!((f.archived().await, f.number("SELECT count(*) FROM vtq._step").await), (22, 0));
}

#[tokio::test]
async fn writes_of_a_step_in_a_transaction_commit_with_it_and_roll_back_without_it() {
    let f = fixture().await;
    f.client.batch_execute("CREATE TABLE receipt (read_ct integer)").await.unwrap();
    let handler = typed(|(): (), context: Context| async move {
        let read_ct = context.lease().read_ct;
        let retry = || Failure::new("again").retry_after(Duration::ZERO);
        let write = async |tx: &vtq::worker::Transaction| {
            tx.execute("INSERT INTO receipt VALUES ($1)", &[&read_ct]).await?;
            if read_ct == 1 { Err(retry()) } else { Ok(read_ct) }
        };
        context.set_result(&context.step_in_transaction("receipt", write).await?);
        if read_ct == 2 { Err(retry()) } else { Ok(()) }
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!(2));

    assert_eq!(f.text("SELECT string_agg(read_ct::text, ',') FROM receipt").await, "2");
    worker.stop().await;
}

#[tokio::test]
async fn suspension_waits_until_a_concurrent_step_is_saved() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let slow = context.step("slow", || async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            value(context.lease().read_ct).await
        });
        context.set_result(&tokio::try_join!(context.wait_any("first", &["a", "b"], DAY), slow)?);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    let id = send(&f, &()).await;
    until_waiting(&f, id, "first").await;
    f.queue.signal(id, "b", &()).await.unwrap();

    assert_eq!(result_of(&f, id).await, json!(["b", 1]));
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_step_fails_only_its_own_job() {
    let f = fixture().await;
    let handler = typed(|n: usize, context: Context| async move {
        for step in 0..10 {
            let size = if n == 0 { 900_000 } else { 10 };
            context.step(&step.to_string(), || value("x".repeat(size))).await?;
        }
        Ok::<_, Failure>(())
    });
    f.send_all(0..200).await;
    let worker = f.start_with(handler, 16, |builder| builder);

    until("all jobs have ended", async || f.live().await == 0).await;

    worker.stop().await;
    assert_eq!((f.archived().await, f.dead().await), (199, 1));
    let error = f.text("SELECT error_message FROM vtq.dlq_list('q')").await;
    assert!(error.contains("step \"9\" is not allowed") && error.contains("the limit is 8388608"), "{error}");
}

#[tokio::test]
async fn concurrent_wait_does_not_hide_a_failed_step() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        context.step("first", || value(0)).await?;
        let mail = context.step("mail", || async { Err::<(), _>(Failure::permanent("no mail")) });
        tokio::try_join!(context.wait::<()>("approved", DAY), mail).map(drop)
    });
    let worker = f.start(handler, |builder| builder);

    send(&f, &()).await;

    until("the job is dead", async || f.dead().await == 1).await;
    assert_eq!(f.text("SELECT error_message FROM vtq.dlq_list('q')").await, "no mail");
    worker.stop().await;
}

#[tokio::test]
async fn concurrent_wait_does_not_hide_a_timeout() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        tokio::try_join!(context.wait::<()>("brief", Duration::ZERO), context.wait::<()>("long", DAY))
            .map(drop)
    });
    let worker = f.start(handler, |builder| builder);

    send(&f, &()).await;

    until("the job is dead", async || f.dead().await == 1).await;
    assert_eq!(f.text("SELECT error_class FROM vtq.dlq_list('q')").await, "StepTimeout");
    worker.stop().await;
}

#[tokio::test]
async fn failed_or_dropped_step_that_the_handler_ignores_does_not_affect_the_rest() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let hanging = context.step("lookup", std::future::pending::<Result<i32, Failure>>);
        let found = match tokio::time::timeout(Duration::from_millis(50), hanging).await {
            Ok(saved) => saved?,
            Err(_) => context.step("lookup", || value(7)).await?,
        };
        let mail = context.step("mail", || async { Err::<(), _>(Failure::permanent("no mail")) });
        let (approver, _) = tokio::join!(context.wait::<String>("approved", DAY), mail);
        context.set_result(&(found, approver?));
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    let id = send(&f, &()).await;
    until_waiting(&f, id, "approved").await;
    f.queue.signal(id, "approved", "ann").await.unwrap();

    assert_eq!(result_of(&f, id).await, json!([7, "ann"]));
    worker.stop().await;
}

#[tokio::test]
async fn transaction_cannot_complete_a_suspended_job() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let _ = context.wait::<()>("approved", DAY).await;
        Ok::<_, Failure>(context.transaction().await?.done().await?)
    });
    let worker = f.start(handler, |builder| builder);

    until_waiting(&f, send(&f, &()).await, "approved").await;

    assert_eq!(worker.stop().await.done, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_steps_are_loaded_in_several_statements() {
    let f = fixture().await;
    f.send_all(0..8).await;
    let save = "SELECT vtq.step_save('q', msg_id, read_ct, 'big', to_jsonb(repeat('x', 1100000))), vtq.release('q', ARRAY[msg_id], ARRAY[read_ct])
        FROM vtq.read('q', qty => 8)";
    f.client.batch_execute(save).await.unwrap();
    let handler = typed(|_: i64, context: Context| async move {
        context.step("big", || async { Err::<String, _>(Failure::permanent("it is saved")) }).await.map(drop)
    });

    let worker = f.start_with(handler, 8, |builder| builder);

    until("all jobs have ended", async || f.live().await == 0).await;
    assert_eq!(worker.stop().await.done, 8);
}

#[tokio::test]
async fn save_is_repeated_after_its_connection_is_lost() {
    let f = fixture().await;
    // A sequence is not rolled back, so only the first save ends its session.
    let cut = "CREATE SEQUENCE saves;
        CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(1) WHERE nextval('public.saves') = 1;
            RETURN NEW;
        END $$;
        CREATE TRIGGER cut BEFORE INSERT ON vtq._step FOR EACH ROW EXECUTE FUNCTION cut()";
    f.client.batch_execute(cut).await.unwrap();
    let handler = typed(|(): (), context: Context| async move {
        context.set_result(&context.step("charge", || value(context.lease().read_ct)).await?);
        Ok::<_, Failure>(())
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!(1));

    assert_eq!(f.number("SELECT last_value FROM saves").await, 2);
    worker.stop().await;
}

#[tokio::test]
async fn step_in_a_transaction_keeps_the_cause_of_a_failed_commit_and_commits_no_undecodable_value() {
    let f = fixture().await;
    let table = "CREATE TABLE receipt (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)";
    f.client.batch_execute(table).await.unwrap();
    let handler = typed(|(): (), context: Context| async move {
        let twice = context.step_in_transaction("twice", async |tx| {
            Ok(tx.execute("INSERT INTO receipt VALUES (1), (1)", &[]).await?)
        });
        let twice = twice.await.unwrap_err();
        let not_a_number = context.step_in_transaction("nan", async |tx| {
            tx.execute("INSERT INTO receipt VALUES (2)", &[]).await?;
            Ok(f64::NAN)
        });
        context.set_result(&[twice.error_code(), not_a_number.await.unwrap_err().error_class()]);
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &()).await).await, json!(["23505", "InvalidStep"]));

    assert_eq!(f.number("SELECT count(*) FROM receipt").await, 0);
    worker.stop().await;
}

#[tokio::test]
async fn deferral_of_a_step_stays_if_it_is_caught_and_is_repeated_if_it_is_returned() {
    let f = fixture().await;
    let calls = Arc::new(AtomicUsize::new(0));
    let handler = typed(move |is_returned: bool, context: Context| {
        let calls = calls.clone();
        async move {
            let ship = || async {
                let is_first = calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
                if is_first { Err(Failure::defer(Duration::ZERO)) } else { Ok("shipped".to_owned()) }
            };
            let shipped = context.step("ship", ship).await;
            context.step("note", || value(0)).await?;
            let shipped = if is_returned { shipped? } else { shipped.unwrap_or("refunded".to_owned()) };
            context.sleep("pause", Duration::ZERO).await?;
            context.set_result(&shipped);
            Ok::<_, Failure>(())
        }
    });
    let worker = f.start(handler, |builder| builder);

    assert_eq!(result_of(&f, send(&f, &true).await).await, json!("shipped"));
    assert_eq!(result_of(&f, send(&f, &false).await).await, json!("refunded"));
    worker.stop().await;
}

#[tokio::test]
async fn stopping_worker_releases_a_job_only_if_its_next_step_may_not_end_in_time() {
    const SHORT: Duration = Duration::from_secs(12);
    let (has_time, lacks_time, in_transaction) = tokio::join!(
        stop_during_first_step(DAY, false),
        stop_during_first_step(SHORT, false),
        stop_during_first_step(SHORT, true)
    );

    assert_eq!([has_time, lacks_time, in_transaction], ["done", "first after 0 attempts", "done"]);
}

/// Stops a worker during the first of two steps, which then takes four more seconds. Returns what is left of the job.
async fn stop_during_first_step(drain_timeout: Duration, has_transaction: bool) -> String {
    let f = fixture().await;
    let started = Arc::new(tokio::sync::Notify::new());
    let notifier = started.clone();
    let handler = typed(move |(): (), context: Context| {
        let notifier = notifier.clone();
        async move {
            let _transaction = if has_transaction { Some(context.transaction().await?) } else { None };
            let until_stopping = async {
                notifier.notify_one();
                while !context.is_stopping() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                tokio::time::sleep(Duration::from_secs(4)).await;
                value(1).await
            };
            context.step("first", || until_stopping).await?;
            context.step("second", || value(2)).await.map(drop)
        }
    });
    let worker = f.start(handler, |builder| builder.drain_timeout(drain_timeout));
    send(&f, &()).await;
    started.notified().await;

    worker.stop().await;

    let left = "format('%s after %s attempts', name, read_ct - refunded_ct)";
    f.text(&format!("SELECT coalesce(string_agg({left}, ', '), 'done') FROM vtq.q, vtq.steps('q', 1)")).await
}

#[tokio::test]
async fn malformed_signal_can_be_corrected_and_failed_children_keep_their_results() {
    let f = fixture().await;
    let handler = typed(|(): (), context: Context| async move {
        let cents: i64 = context.wait("paid", DAY).await?;
        let start = r#"SELECT vtq.step_start('q', $1, $2, 'parts', '[{"queue": "kids", "payload": 1}, {"queue": "kids", "payload": 2}]')"#;
        let tx = context.transaction().await?;
        tx.execute(start, &[&context.lease().id, &context.lease().read_ct]).await?;
        tx.commit().await?;
        context.sleep("reload", Duration::ZERO).await?;
        assert!(context.wait::<Value>("parts", DAY).await.is_err());
        let outcomes = context.child_outcomes::<i64>("parts")?;
        context.set_result(&(
            cents,
            outcomes.into_iter().map(|one| one.map_err(|f| f.msg_id)).collect::<Vec<_>>(),
        ));
        Ok::<_, Failure>(())
    });
    f.text("SELECT vtq.create_queue('kids')::text").await;
    let id = send(&f, &()).await;
    f.queue.signal(id, "paid", "no number").await.unwrap();
    let worker = f.start(handler, |builder| builder);
    until("the job is dead", async || f.dead().await == 1).await;

    f.queue.redrive(id, None).await.unwrap();
    until_waiting(&f, id, "paid").await;
    assert_eq!(f.queue.signal(id, "paid", &19).await.unwrap(), SignalOutcome::Stored);
    until_waiting(&f, id, "parts").await;
    f.text("SELECT vtq.ack_with_result('kids', msg_id, read_ct, '10')::text FROM vtq.read('kids')").await;
    f.text("SELECT vtq.cancel('kids', 2)::text").await;

    assert_eq!(result_of(&f, id).await, json!([19, [{"Ok": 10}, {"Err": 2}]]));
    worker.stop().await;
}
