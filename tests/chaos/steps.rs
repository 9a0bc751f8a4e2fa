//! Jobs with steps run while workers are killed, connections break, the server restarts, and an operator moves and retries them.

use std::time::Duration;

use vtq::worker::{Capsule, handler_fn};
use vtq::{Context, Failure, Vtq, Worker};
use vtq_dev::StopMode;
use vtq_tests::wait_until;

use crate::batches::{count, run};
use crate::child::Child;
use crate::harness::{Dice, Stage, short_lease};
use crate::proxy::Proxy;

const ROUNDS: u64 = 20;
const JOBS_PER_ROUND: u64 = 50;
const QUEUES: &str = "q,other";

/// `order.rs` writes `effect`. A trigger logs each checkpoint, because those of completed jobs are deleted.
const SETUP: &str = r#"
    SELECT vtq.create_queue('other', '{"visibility_timeout": 2, "max_attempts": 10}');
    -- The runs of both queues are recorded by message ID.
    ALTER TABLE vtq.other ALTER msg_id RESTART 1000000;
    CREATE TABLE job (n integer PRIMARY KEY, msg_id bigint, is_signalled boolean NOT NULL DEFAULT false);
    CREATE TABLE effect (id bigserial, n integer, step text, read_at timestamptz, seen jsonb);
    CREATE TABLE saved (effect_id bigint, at timestamptz);
    CREATE FUNCTION log_step() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO public.saved VALUES (NEW.value::bigint, clock_timestamp());
        RETURN NULL;
    END $$;
    CREATE TRIGGER log_step AFTER INSERT ON vtq._step FOR EACH ROW WHEN (NEW.kind = 'checkpoint') EXECUTE FUNCTION log_step();
    CREATE VIEW present AS
    SELECT 'q' AS queue, msg_id, message FROM vtq.q UNION ALL SELECT 'q', msg_id, message FROM vtq.q_dlq
    UNION ALL SELECT 'other', msg_id, message FROM vtq.other UNION ALL SELECT 'other', msg_id, message FROM vtq.other_dlq;
    CREATE VIEW done AS SELECT message FROM vtq.q_archive UNION ALL SELECT message FROM vtq.other_archive"#;

/// Each rule, and the rows that violate it.
const RULES: [(&str, &str); 6] = [
    (
        "every job and every child ends once",
        "(SELECT FROM done GROUP BY message HAVING count(*) > 1) AS d FULL JOIN (SELECT WHERE (SELECT count(*) FROM done) <> 3000) AS n ON true",
    ),
    (
        "a saved step never runs again",
        "saved AS s JOIN effect AS first ON first.id = s.effect_id JOIN effect AS e USING (n, step) WHERE e.read_at > s.at",
    ),
    (
        "a step is saved once",
        "(SELECT FROM saved JOIN effect ON id = effect_id GROUP BY n, step HAVING count(*) > 1) AS s",
    ),
    (
        "a step in a transaction runs once",
        "job WHERE (SELECT count(*) FROM effect AS e WHERE e.n = job.n AND e.step = 'receipt') <> 1",
    ),
    (
        "the last step sees the saved value, the signal, and the results in order",
        "effect AS e WHERE step = 'receipt' AND seen IS DISTINCT FROM jsonb_build_array(
            (SELECT c.id FROM saved JOIN effect AS c ON c.id = effect_id WHERE c.n = e.n AND c.step = 'charge'), -n, jsonb_build_array(2 * n, 2 * n + 1)
        )",
    ),
    ("no step outlives its job", "vtq._step"),
];

fn send_round(round: u64) -> String {
    let (first, last) = (round * JOBS_PER_ROUND + 1, (round + 1) * JOBS_PER_ROUND);
    format!(
        "INSERT INTO job SELECT n, vtq.send('q', jsonb_build_object('order', n))
        FROM generate_series({first}, {last}) AS n WHERE NOT EXISTS (SELECT FROM job WHERE n = {first})"
    )
}

/// Signals a share of the jobs, each until one signal is accepted. If that is lost, its job waits for a day.
/// A job that has moved before its first step is not found under its original ID.
fn signal(share: f64) -> String {
    format!(
        "UPDATE job SET is_signalled = CASE WHEN vtq.signal('q', msg_id, 'approved', to_jsonb(-n)) = 'stored' THEN true ELSE (
            SELECT vtq.signal(p.queue, p.msg_id, 'approved', to_jsonb(-n)) = 'stored' FROM present AS p WHERE p.message -> 'order' = to_jsonb(n)
        ) IS TRUE END
        WHERE n IN (SELECT n FROM job WHERE NOT is_signalled AND random() < {share} LIMIT 30)"
    )
}

fn operations(dice: &mut Dice) -> [String; 6] {
    let (from, to) = [("q", "other"), ("other", "q")][dice.below(2) as usize];
    [
        signal(0.2),
        format!("SELECT vtq.move_all('{from}', '{to}', '{{}}', 40)"),
        format!("SELECT vtq.redrive_with('{to}', '{{}}', qty => 6)"),
        signal(0.1),
        format!("SELECT vtq.redrive_with('{from}', '{{}}', to_queue => '{to}', qty => 6)"),
        format!("SELECT vtq.undo('{from}', act) FROM vtq.acts('{from}') OFFSET 0 LIMIT {}", dice.below(3)),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_job_ends_no_signal_is_lost_and_no_saved_step_runs_again() {
    let mut stage = Stage::new("steps", short_lease(2)).await;
    let url = stage.cluster.url();
    run(&url, SETUP).await;
    let mut children = [Child::on_queues(&stage, QUEUES), Child::on_queues(&stage, QUEUES)];

    for round in 0..ROUNDS {
        run(&url, &send_round(round)).await;
        for operation in operations(&mut stage.dice) {
            run(&url, &operation).await;
            stage.dice.wait(20, 150).await;
        }
        if round % 7 == 6 {
            stage.cluster.restart([StopMode::Fast, StopMode::Immediate][round as usize % 2]).unwrap();
        } else if round % 2 == 1 {
            let place = stage.dice.below(2) as usize;
            std::mem::replace(&mut children[place], Child::on_queues(&stage, QUEUES)).kill(&stage.runs);
        }
    }

    let client = stage.client().await;
    wait_until(Duration::from_secs(300), "every job to end", async || {
        run(&url, &signal(1.0)).await;
        run(&url, "SELECT vtq.redrive_all('q'), vtq.redrive_all('other')").await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        count(&client, "present").await == 0
    })
    .await;
    for child in children {
        child.stop();
    }
    run(&url, "SELECT vtq.maintain('q'), vtq.maintain('other')").await;
    for (rule, violations) in RULES {
        assert_eq!(count(&client, violations).await, 0, "{rule}");
    }
    let orders = |condition| {
        format!(
            "(SELECT * FROM vtq.q_archive UNION ALL SELECT * FROM vtq.other_archive) AS a WHERE message ? 'order' AND {condition}"
        )
    };
    let moved_ct = count(&client, &orders("headers ? 'vtq_moved_from'")).await;
    let retried_ct = count(&client, &orders("headers ? 'vtq_redrives'")).await;
    let repeated_ct = count(&client, "effect WHERE step = 'charge'").await - 1000;
    eprintln!("steps: {moved_ct} jobs moved, {retried_ct} retried, {repeated_ct} unsaved steps repeated");
    assert!(moved_ct > 0 && retried_ct > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn step_whose_commit_gets_no_reply_has_not_failed() {
    let stage = Stage::new("the reply to a step's COMMIT is lost", short_lease(60)).await;
    let client = vtq_tests::connect(&stage.cluster.url()).await;
    let setup = "CREATE TABLE shipment (action text);
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON shipment INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold();
        SELECT pg_advisory_lock(7), vtq.create_queue('orders'), vtq.send('orders', '1')";
    client.batch_execute(setup).await.unwrap();
    async fn record(context: &Context, action: &'static str) -> Result<u64, Failure> {
        let statement = "INSERT INTO shipment VALUES ($1)";
        context
            .step_in_transaction(action, async move |tx| Ok(tx.execute(statement, &[&action]).await?))
            .await
    }
    let handler = handler_fn(|_, context: Context| async move {
        if record(&context, "ship").await.is_err() {
            record(&context, "refund").await?;
        }
        Ok::<_, Failure>(())
    });
    let proxy = Proxy::start(stage.cluster.port()).await;
    let vtq = Vtq::connect(&proxy.url(&stage.cluster)).await.unwrap();
    let has_rows = async |sql: &str| !client.query(sql, &[]).await.unwrap().is_empty();
    let fault = async {
        let (limit, waiting) =
            (Duration::from_secs(60), "SELECT FROM pg_locks WHERE objid = 7 AND NOT granted");
        wait_until(limit, "the COMMIT", async || has_rows(waiting).await).await;
        proxy.cut();
        client.batch_execute("SELECT pg_advisory_unlock(7)").await.unwrap();
        wait_until(limit, "the end of the job", async || has_rows("SELECT FROM vtq.orders_archive").await)
            .await;
    };

    let worker = Worker::builder(&vtq).capsule(Capsule::new(["orders"], handler)).build().unwrap();
    tokio::select! {
        stopped = worker.run(std::future::pending()) => panic!("{stopped:?}"),
        () = fault => {}
    }

    assert_eq!(client.query("SELECT FROM shipment", &[]).await.unwrap().len(), 1);
}
