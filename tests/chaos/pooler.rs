//! PgBouncer in transaction mode, with fewer sessions than there are workers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_postgres::SimpleQueryMessage;
use vtq::worker::{Capsule, WakeUp, WorkerEvent};
use vtq::{Context, Failure, Message, Outgoing, QueueOptions, SendOptions, Vtq, Worker};
use vtq_tests::{Pooler, connect, pgmq_itself, wait_until};

use crate::harness::{NEVER, RECOVERY, Stage, options, short_lease};
use crate::pipelines::PipelineCounter;
use crate::producer::{Load, Producer, send_one};
use crate::verdict::Doubles;
use crate::work::Fate;

/// Four workers and the load, all over three sessions.
async fn crowd(name: &'static str, wake_up: impl Fn(&Stage) -> WakeUp) -> (Stage, Pooler, Producer) {
    let mut stage = Stage::new(name, short_lease(5)).await;
    let pooler = Pooler::start(&stage.cluster, "transaction", 3).await;
    for _ in 0..4 {
        let wake_up = wake_up(&stage);
        stage.work_with(options(&pooler.url()), |builder| match wake_up {
            WakeUp::ListenAt(_) => builder.wake_up(wake_up).slowest_poll(NEVER),
            _ => builder.wake_up(wake_up),
        });
    }
    let load = Load { least: 2000, ..Load::default() };
    let producer = Producer::start(&pooler.url(), load, stage.dice.fork());
    (stage, pooler, producer)
}

/// Neither a worker nor the server has seen a statement that another session knows, or does not know.
fn no_statement_went_astray(stage: &Stage) {
    for worker in &stage.workers {
        let is_trouble = |event: &WorkerEvent| matches!(event, WorkerEvent::QueueTrouble { .. });
        assert_eq!(worker.events.count(is_trouble), 0, "26000 and 42P05 are errors of a queue");
        assert!(worker.events.losses().is_empty(), "{:?}", worker.events.losses());
    }
    let log = stage.cluster.log_tail(2000);
    assert!(!log.contains("prepared statement"), "{log}");
}

fn deaf(event: &WorkerEvent) -> bool {
    matches!(event, WorkerEvent::ListenerDeaf { .. })
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_uses_a_pooler_for_messages_and_a_direct_connection_for_listen() {
    let direct = |stage: &Stage| {
        let options = vtq::ConnectOptions::from_url(&stage.cluster.url()).unwrap();
        WakeUp::ListenAt(options.application_name("listener").lazy().unwrap())
    };
    let (stage, _pooler, producer) = crowd("PgBouncer, direct LISTEN", direct).await;
    let mut sent = producer.finish().await;
    let client = stage.client().await;
    stage.settled(&client).await;

    // These workers never poll in their sleep, so only the direct connection can wake them.
    let events = stage.workers.iter().map(|worker| worker.events.clone()).collect::<Vec<_>>();
    let all_sleep =
        async || events.iter().all(|events| events.count(|event| matches!(event, WorkerEvent::Asleep)) > 0);
    wait_until(RECOVERY, "all to sleep", all_sleep).await;
    let before = stage.runs.len();
    sent.acknowledged.insert(send_one(&client).await, Fate::Done);
    wait_until(RECOVERY, "a sleeper to be woken", async || stage.runs.len() > before).await;
    stage.settled(&client).await;

    assert!(events.iter().all(|events| events.count(deaf) == 0), "the direct address hears");
    no_statement_went_astray(&stage);
    stage.verify_sent(sent, Doubles::Never).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_detects_the_pooler_and_its_lost_notifications() {
    let mut stage = Stage::new("PgBouncer, doctor", short_lease(5)).await;
    let pooler = Pooler::start(&stage.cluster, "transaction", 3).await;
    let found = async |url: &str| {
        let found = vtq::Vtq::connect(url).await.unwrap().doctor(&[]).await.unwrap();
        found.into_iter().find(|diagnosis| diagnosis.object == "connection")
    };

    let through = found(&pooler.url()).await.expect("a pooler is in between");

    assert_eq!(through.code, "connection.pooled");
    assert!(through.remedy.as_deref().is_some_and(|remedy| remedy.contains("--listen-url")), "{through:?}");
    assert_eq!(found(&stage.cluster.url()).await, None);

    let direct = WakeUp::ListenAt(options(&stage.cluster.url()).lazy().unwrap());
    stage.work_with(options(&pooler.url()), |builder| builder.wake_up(direct));
    wait_until(RECOVERY, "the finding to go away", async || found(&pooler.url()).await.is_none()).await;
}

/// The client has the one there is, and a listener waits for another.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_does_not_wait_for_a_pooler_without_connections() {
    let stage = Stage::new("PgBouncer, one connection", short_lease(5)).await;
    let pooler = Pooler::start(&stage.cluster, "session", 1).await;
    let vtq = vtq::Vtq::connect(&pooler.url()).await.unwrap();

    let found = tokio::time::timeout(Duration::from_secs(30), vtq.doctor(&[])).await;

    let found = found.expect("an answer").unwrap();
    assert!(found.iter().all(|diagnosis| diagnosis.object != "connection"), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_behind_a_pooler_detects_that_it_gets_no_notifications() {
    let (stage, _pooler, producer) = crowd("PgBouncer, LISTEN through it", |_| WakeUp::Listen).await;
    for worker in &stage.workers {
        let events = worker.events.clone();
        wait_until(RECOVERY, "the listener to be found deaf", async || events.count(deaf) == 1).await;
    }
    let sent = producer.finish().await;
    let client = stage.client().await;
    stage.settled(&client).await;

    for worker in &stage.workers {
        assert_eq!(worker.events.count(deaf), 1, "told once");
    }
    let workers = "SELECT count(*) FROM vtq.workers() WHERE wake_up = 'deaf'";
    let count = async || client.query_one(workers, &[]).await.unwrap().get::<_, i64>(0);
    wait_until(RECOVERY, "the status to show it", async || count().await == stage.workers.len() as i64).await;
    no_statement_went_astray(&stage);
    stage.verify_sent(sent, Doubles::Never).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_alone_works_behind_a_pooler() {
    let (stage, _pooler, producer) = crowd("PgBouncer, poll only", |_| WakeUp::Poll).await;
    stage.warm(500).await;

    let client = stage.client().await;
    let listeners =
        "SELECT count(*) FROM pg_stat_activity WHERE query ~ 'LISTEN' AND pid <> pg_backend_pid()";
    let count: i64 = client.query_one(listeners, &[]).await.unwrap().get(0);
    assert_eq!(count, 0, "nobody listens");
    let sent = producer.finish().await;
    stage.settled(&client).await;
    no_statement_went_astray(&stage);
    stage.verify_sent(sent, Doubles::Never).await;
}

/// Nothing may be set on a session there, so each transaction has to begin with what it needs.
#[tokio::test(flavor = "multi_thread")]
async fn role_defaults_have_no_effect_behind_a_pooler() {
    let mut stage = Stage::new("PgBouncer, defaults of the role", short_lease(5)).await;
    let client = stage.client().await;
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.8); RETURN NULL; END';
                CREATE TRIGGER slow AFTER INSERT ON vtq.q_archive FOR EACH STATEMENT EXECUTE FUNCTION slow();
                ALTER ROLE postgres SET default_transaction_isolation = 'serializable';
                ALTER ROLE postgres SET default_transaction_read_only = on;
                ALTER ROLE postgres SET statement_timeout = '500ms';
                ALTER ROLE postgres SET search_path = 'nowhere'";
    client.batch_execute(slow).await.unwrap();
    let pooler = Pooler::start(&stage.cluster, "transaction", 3).await;
    let queue = vtq::Vtq::connect(&pooler.url()).await.unwrap().queue("q").unwrap();
    for key in ["a", "a", "b"] {
        let message = serde_json::json!({"takes_ms": 1, "fate": "done"});
        let message = vtq::Outgoing::new(&message).unwrap().group_key(key);
        queue.send_with(&message, &vtq::SendOptions::new()).await.unwrap();
    }
    // The library's own limits: the trigger would take up much of the short one.
    let patient = vtq::ConnectOptions::from_url(&pooler.url()).unwrap();
    stage.work_with(patient, |builder| builder.wake_up(WakeUp::Poll));

    let archived = "SELECT count(*) FROM vtq.q_archive";
    let is_done = async || client.query_one(archived, &[]).await.unwrap().get::<_, i64>(0) == 3;
    wait_until(RECOVERY, "all to be handled", is_done).await;

    no_statement_went_astray(&stage);
    stage.workers.remove(0).stop().await;
}

/// A handler that settles its message first and then works on for several leases, and its neighbours.
#[tokio::test(flavor = "multi_thread")]
async fn handler_transactions_work_through_a_pooler() {
    let stage = Stage::new("PgBouncer, handlers' transactions", short_lease(5)).await;
    let pooler = Pooler::start(&stage.cluster, "transaction", 12).await;
    let vtq = Vtq::connect(&pooler.url()).await.unwrap();
    let queue = vtq.queue("q").unwrap();
    let batch: Vec<Outgoing> = (0..5).map(|n| Outgoing::new(&n).unwrap()).collect();
    queue.send_batch(&batch, &SendOptions::new()).await.unwrap();
    let client = stage.client().await;
    client.batch_execute("CREATE TABLE public.effect (id bigint)").await.unwrap();

    let events = Arc::new(Mutex::new(Vec::new()));
    let (seen, own) = (events.clone(), queue.clone());
    let handler = vtq::worker::handler_fn(move |message: Message, context: Context| {
        let queue = own.clone();
        async move {
            if message.body.get() != "0" {
                tokio::time::sleep(Duration::from_secs(12)).await;
                return Ok(());
            }
            let tx = context.transaction().await?;
            let _ = queue.on(&*tx).ack(message.lease).await?;
            tokio::time::sleep(Duration::from_secs(12)).await;
            // The application's own table, which the role's search_path finds.
            tx.execute("INSERT INTO effect VALUES (0)", &[]).await?;
            tx.commit().await?;
            Ok::<(), Failure>(())
        }
    });
    let worker = Worker::builder(&vtq)
        .capsule(Capsule::new(["q"], handler).concurrency(5))
        .wake_up(WakeUp::Poll)
        .on_event(move |event| seen.lock().unwrap().push(event.clone()))
        .once()
        .build()
        .unwrap();

    let stopped = worker.run(std::future::pending()).await.unwrap();

    let counts =
        "SELECT count(*), max(read_ct)::bigint, (SELECT count(*) FROM public.effect) FROM vtq.q_archive";
    let row = client.query_one(counts, &[]).await.unwrap();
    assert_eq!((row.get::<_, i64>(0), row.get::<_, i64>(1), row.get::<_, i64>(2)), (5, 1, 1));
    assert_eq!((stopped.done, stopped.lost, stopped.late), (5, 0, 0));
    let is_loss =
        |event: &WorkerEvent| matches!(event, WorkerEvent::LeaseLost { .. } | WorkerEvent::Cancelled { .. });
    assert_eq!(events.lock().unwrap().iter().filter(|event| is_loss(event)).count(), 0);
}

/// What a session keeps for the next client of its pooler.
const SESSION_STATE: &str = "
    SELECT 'LISTEN ' || pg_listening_channels()
    UNION ALL SELECT 'PREPARE ' || name FROM pg_prepared_statements
    UNION ALL SELECT 'SET ' || name FROM pg_settings WHERE source = 'session'
        -- PgBouncer sets this for each client.
        AND name <> 'application_name'
    UNION ALL SELECT 'advisory lock' FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()
    UNION ALL SELECT 'function ' || proname FROM pg_proc WHERE pronamespace = pg_my_temp_schema()
    UNION ALL SELECT 'table ' || relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()";

#[tokio::test(flavor = "multi_thread")]
async fn no_operation_leaves_state_in_a_shared_session() {
    let mut stage = Stage::new("PgBouncer, session state", short_lease(5)).await;
    let pooler = Pooler::start(&stage.cluster, "transaction", 1).await;
    let (vtq, next_client) = (Vtq::connect(&pooler.url()).await.unwrap(), connect(&pooler.url()).await);
    let assert_clean = async |after: &str| {
        let rows = next_client.query_typed(SESSION_STATE, &[]).await.unwrap();
        assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<&str>>(), [""; 0], "after {after}");
    };

    vtq.migrate().await.unwrap();
    assert_clean("a migration").await;

    let queue = vtq.queue("r").unwrap();
    queue.create(&QueueOptions::new()).await.unwrap();
    let id = queue
        .send_with(&Outgoing::new(&1).unwrap(), &SendOptions::new().keep_result(RECOVERY))
        .await
        .unwrap();
    queue.wait_for_result(id, Duration::from_secs(1)).await.unwrap();
    assert_clean("a wait for a result").await;

    vtq.doctor(&[]).await.unwrap();
    assert_clean("doctor").await;

    stage.client().await.batch_execute(&format!("{}; SELECT pgmq.create('p')", pgmq_itself())).await.unwrap();
    vtq.import_pgmq(RECOVERY, |_| ()).await.unwrap();
    assert_clean("an import").await;

    stage.work_with(options(&pooler.url()), |builder| builder);
    let events = stage.workers[0].events.clone();
    wait_until(RECOVERY, "the worker to detect the pooler", async || events.count(deaf) == 1).await;
    assert_clean("a worker's start").await;
    stage.workers.remove(0).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_listens_through_a_pooler_in_session_mode() {
    let mut stage = Stage::new("PgBouncer, session mode", short_lease(5)).await;
    let pooler = Pooler::start(&stage.cluster, "session", 10).await;
    let client = stage.client().await;

    stage.work_with(options(&pooler.url()), |builder| builder);

    let listening = "SELECT FROM vtq.workers() WHERE wake_up = 'listening'";
    wait_until(RECOVERY, "it to listen", async || !client.query(listening, &[]).await.unwrap().is_empty())
        .await;
    stage.workers.remove(0).stop().await;
}

/// Makes the next migration build an index of a large table.
const OUTDATE: &str = "SELECT vtq.send_batch('q', array_fill(to_jsonb(repeat('x', 500)), '{3000}'));
    DROP INDEX vtq._q_members;
    UPDATE vtq._migration SET checksum = 'older' WHERE version = 0";

#[tokio::test(flavor = "multi_thread")]
async fn migration_without_limits_behind_a_pooler_pipelines_no_transactions() {
    let stage = Stage::new("pooled migration", QueueOptions::new()).await;
    let client = connect(&stage.cluster.url()).await;
    client.batch_execute(OUTDATE).await.unwrap();
    let pooler = Pooler::start(&stage.cluster, "transaction", 3).await;
    let proxy = PipelineCounter::start(pooler.port()).await;
    let vtq = Vtq::connect(&proxy.url()).await.unwrap();

    vtq.migrate().await.unwrap();
    // A migration that installs nothing checks its queues in another way.
    vtq.migrate().await.unwrap();

    client.batch_execute("SELECT 'vtq._q_members'::regclass").await.unwrap();
    assert_eq!(proxy.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn index_build_behind_a_pooler_outlasts_the_limits_of_the_role() {
    let stage = Stage::new("pooled index build", QueueOptions::new()).await;
    let client = connect(&stage.cluster.url()).await;
    client.batch_execute(OUTDATE).await.unwrap();
    let (sender, reader) = (connect(&stage.cluster.url()).await, connect(&stage.cluster.url()).await);
    client
        .batch_execute(
            "ALTER ROLE postgres SET statement_timeout = '1s'; ALTER ROLE postgres SET lock_timeout = '1s'",
        )
        .await
        .unwrap();
    let pooler = Pooler::start(&stage.cluster, "transaction", 3).await;
    sender.batch_execute("BEGIN; SELECT vtq.send('q', '1')").await.unwrap();
    // This transaction stays open. It would block the removal of an invalid index, but does not block a build.
    reader.batch_execute("BEGIN; SELECT count(*) FROM vtq.q").await.unwrap();
    let vtq = Vtq::connect(&pooler.url()).await.unwrap();

    let migration = tokio::spawn(async move { vtq.migrate().await });

    let building = "SELECT FROM pg_stat_activity WHERE query ~ '^CREATE INDEX CONC' AND state = 'active' AND query_start < now() - interval '2 s'";
    wait_until(RECOVERY, "a long build", async || !client.query(building, &[]).await.unwrap().is_empty())
        .await;
    sender.batch_execute("COMMIT").await.unwrap();
    wait_until(RECOVERY, "the migration", async || migration.is_finished()).await;
    migration.await.unwrap().unwrap();
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let session = connect(&pooler.url()).await;
        let shown = session.simple_query("BEGIN; SHOW statement_timeout").await.unwrap();
        let is_restored =
            |message| matches!(message, SimpleQueryMessage::Row(row) if row.get(0) == Some("1s"));
        assert!(shown.into_iter().any(is_restored));
        sessions.push(session);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_behind_a_pooler_follows_a_range_of_priorities() {
    let stage = Stage::new("range of priorities", short_lease(5).priorities((-100..=100).rev())).await;
    let pooler = Pooler::start(&stage.cluster, "transaction", 3).await;
    let send = "SELECT vtq.send('q', '1', priority => n * 37 % 201 - 100) FROM generate_series(1, 402) AS n";
    stage.client().await.batch_execute(send).await.unwrap();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let handler = vtq::worker::handler_fn({
        let seen = seen.clone();
        move |message: Message, _: Context| {
            seen.lock().unwrap().push(message.priority);
            async {}
        }
    });
    let vtq = Vtq::connect(&pooler.url()).await.unwrap();
    let worker = Worker::builder(&vtq)
        .capsule(Capsule::new(["q"], handler).concurrency(1))
        .wake_up(WakeUp::Poll)
        .once();

    worker.build().unwrap().run(std::future::pending()).await.unwrap();

    let expected: Vec<i16> = (-100..=100).rev().flat_map(|priority| [priority; 2]).collect();
    assert_eq!(*seen.lock().unwrap(), expected);
}
