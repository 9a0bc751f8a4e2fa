//! Connections break and the database goes away; a worker that has it back works.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use vtq::worker::{Capsule, WakeUp, WorkerEvent, handler_fn};
use vtq::{ConnectOptions, Message, QueueOptions, Worker};

use super::{Fixture, until};

/// Ends every connection of the library to this database.
const CUT: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
                   WHERE application_name = 'vtq' AND datname = current_database() AND pid <> pg_backend_pid()";

/// A worker that is killed leaves messages that nobody settles. Whoever waits for it after each cut does nothing else.
#[tokio::test(flavor = "multi_thread")]
async fn worker_with_repeated_disconnects_processes_the_messages_of_a_crashed_worker() {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(Duration::from_secs(3600))).await;
    let dead = "SELECT vtq._worker_heartbeat('host:1:a', 'host', 1, '1.0.0', '{q}', NULL, 0); SELECT vtq.send('q', '1');
                SELECT vtq.read('q', holder => worker_no) FROM vtq._worker;
                UPDATE vtq.q SET vt = clock_timestamp() + interval '3 s';
                SELECT vtq.send('q', '1') FROM generate_series(1, 100)";
    fixture.client.batch_execute(dead).await.unwrap();
    let worker = fixture.start(handler_fn(|_, _| tokio::time::sleep(Duration::from_millis(100))), |b| b);
    let is_over = Arc::new(AtomicBool::new(false));
    let cutter = tokio::spawn({
        let (client, is_over) = (fixture.db.client().await, is_over.clone());
        async move {
            while !is_over.load(Ordering::Relaxed) {
                client.query_one(CUT, &[]).await.unwrap();
                tokio::time::sleep(Duration::from_millis(700)).await;
            }
        }
    });

    until("the others to be handled", async || fixture.archived().await >= 100).await;

    is_over.store(true, Ordering::Relaxed);
    cutter.await.unwrap();
    worker.stop().await;
}

/// Some networks cut what was idle for a minute, for ever: that is worth a word in the log, not two a minute.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn repeated_disconnects_are_reported_once() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let worker = fixture.start(handler_fn(|_, _| async {}), |b| b);
    let listener = "SELECT coalesce(max(pid), 0)::bigint FROM pg_stat_activity \
                    WHERE datname = current_database() AND query LIKE 'LISTEN%' AND pid <> pg_backend_pid()";
    let has_slept_since_its_run = || {
        let sleeps = worker.events.picked(|event| match event {
            WorkerEvent::RunStarted { .. } => Some(false),
            WorkerEvent::Asleep => Some(true),
            _ => None,
        });
        sleeps.last() == Some(&true)
    };
    let handle_one = async || {
        fixture.client.batch_execute("SELECT vtq.send('q', '1')").await.unwrap();
        until("it to be handled", async || fixture.live().await == 0).await;
    };
    handle_one().await;
    let mut last = 0;
    for _ in 0..4 {
        let is_new = async || {
            let now = fixture.number(listener).await;
            now > 0 && now != last
        };
        until("the listener to be back", is_new).await;
        last = fixture.number(listener).await;
        // Later connections are spared, such as one to look for schedules: one that is cut while it is made is an outage.
        let back_at = fixture.text("SELECT clock_timestamp()::text").await;
        until("the worker to sleep", async || has_slept_since_its_run()).await;
        fixture.number(&format!("{CUT} AND backend_start < '{back_at}'")).await;
        handle_one().await;
    }

    assert_eq!(fixture.archived().await, 5);
    let count = |is_meant: fn(&WorkerEvent) -> bool| worker.events.count(is_meant);
    assert_eq!(count(|event| matches!(event, WorkerEvent::DatabaseLost { .. })), 0);
    assert!(count(|event| matches!(event, WorkerEvent::ConnectionCut { .. })) <= 1);
    assert_eq!(count(|event| matches!(event, WorkerEvent::ListenerDeaf { .. })), 1);
    assert_eq!(count(|event| matches!(event, WorkerEvent::ListenerHears)), 1);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn idle_worker_reports_that_the_database_is_available_again() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let open_to_all = async |is_open: bool| {
        let sql = "UPDATE pg_database SET datallowconn = $1 WHERE datname = current_database()";
        fixture.client.execute(sql, &[&is_open]).await.unwrap();
    };
    let worker = fixture.start(handler_fn(|_, _| async {}), |b| b);
    let count = |is_meant: fn(&WorkerEvent) -> bool| worker.events.count(is_meant);
    until("the worker to sleep", async || count(|event| matches!(event, WorkerEvent::Asleep)) > 0).await;

    open_to_all(false).await;
    fixture.number(CUT).await;
    until("the worker to miss it", async || {
        count(|event| matches!(event, WorkerEvent::DatabaseLost { .. })) > 0
    })
    .await;
    // Each part of the worker misses it when it next has something to ask.
    tokio::time::sleep(Duration::from_secs(2)).await;
    open_to_all(true).await;

    until("the worker to tell", async || {
        count(|event| matches!(event, WorkerEvent::DatabaseBack { .. })) > 0
    })
    .await;
    worker.stop().await;
}

/// Refuses the first connections as a pooler does whose server is not there yet, and passes on the others.
async fn refusing_pooler(refusals: usize, port: i32) -> u16 {
    let gate = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = gate.local_addr().unwrap().port();
    tokio::spawn(async move {
        for number in 0..=usize::MAX {
            let (mut client, _) = gate.accept().await.unwrap();
            if number < refusals {
                let fields = b"SFATAL\0CXX000\0MCouldn't connect to compute node\0\0";
                let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
                let _ = client.read(&mut [0; 1024]).await;
                let _ = client.write_all(&[b"E".as_slice(), &length, fields].concat()).await;
                continue;
            }
            let mut server = TcpStream::connect(("127.0.0.1", u16::try_from(port).unwrap())).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    own
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_waits_for_a_pooler_that_rejects_it_temporarily() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.queue.send(&1).await.unwrap();
    let port: i32 = fixture.client.query_one("SELECT inet_server_port()", &[]).await.unwrap().get(0);
    let gate = refusing_pooler(3, port).await;
    let url = fixture.db.url().replace(&format!(":{port}/"), &format!(":{gate}/"));
    let options = ConnectOptions::from_url(&url).unwrap().param("sslmode", "disable").unwrap();
    let capsule = Capsule::new(["q"], handler_fn(|_, _| async {}));
    let worker = Worker::builder(&options.lazy().unwrap()).capsule(capsule).once().build().unwrap();

    let stopped = worker.run(std::future::pending()).await.unwrap();

    assert_eq!(stopped.done, 1);
}

/// Lets clients in, and leaves their LISTEN unanswered, as a pooler does that has no server free.
async fn pooler_that_sits_on_listen(port: i32) -> u16 {
    let gate = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = gate.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (mut from_client, mut to_client) = gate.accept().await.unwrap().0.into_split();
            let server = TcpStream::connect(("127.0.0.1", u16::try_from(port).unwrap())).await.unwrap();
            let (mut from_server, mut to_server) = server.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
            tokio::spawn(async move {
                let mut bytes = [0; 8192];
                while let Ok(length @ 1..) = from_client.read(&mut bytes).await {
                    if !bytes[..length].windows(6).any(|word| word == b"LISTEN") {
                        to_server.write_all(&bytes[..length]).await.unwrap();
                    }
                }
            });
        }
    });
    own
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn listener_reports_a_listen_statement_without_a_response() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let port: i32 = fixture.client.query_one("SELECT inet_server_port()", &[]).await.unwrap().get(0);
    let gate = pooler_that_sits_on_listen(port).await;
    let url = fixture.db.url().replace(&format!(":{port}/"), &format!(":{gate}/"));
    let pooler = ConnectOptions::from_url(&url).unwrap().param("sslmode", "disable").unwrap().lazy().unwrap();

    let worker =
        fixture.start(handler_fn(|_, _| async {}), |builder| builder.wake_up(WakeUp::ListenAt(pooler)));

    let is_told = |event: &WorkerEvent| matches!(event, WorkerEvent::ListenerDeaf { reason } if reason == "listen: timed out after 5 s");
    until("the listener to give up", async || worker.events.count(is_told) == 1).await;
    worker.stop().await;
}

/// What administrators set for web requests, and what would keep a worker from its work or a lane from moving.
const DEFAULTS: [&str; 8] = [
    "default_transaction_isolation = 'serializable'",
    "default_transaction_read_only = on",
    "default_transaction_deferrable = on",
    "statement_timeout = '500ms'",
    "lock_timeout = '10ms'",
    "idle_in_transaction_session_timeout = '10ms'",
    "search_path = 'nowhere'",
    "check_function_bodies = off",
];

#[tokio::test(flavor = "multi_thread")]
async fn database_defaults_affect_neither_the_worker_nor_other_calls() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.8); RETURN NULL; END';
                CREATE TRIGGER slow AFTER INSERT ON vtq.q_archive FOR EACH STATEMENT EXECUTE FUNCTION slow();
                CREATE TRIGGER slow AFTER INSERT ON vtq.q FOR EACH STATEMENT EXECUTE FUNCTION slow()";
    fixture.client.batch_execute(slow).await.unwrap();
    for default in DEFAULTS {
        let name = fixture.db.name();
        fixture.client.batch_execute(&format!("ALTER DATABASE {name} SET {default}")).await.unwrap();
    }
    let vtq = vtq::Vtq::connect(fixture.db.url()).await.unwrap();
    let queue = vtq.queue("q").unwrap();
    for key in ["a", "a", "b"] {
        queue.send_with(&vtq::Outgoing::new(&1).unwrap().group_key(key), &Default::default()).await.unwrap();
    }
    let capsule = Capsule::new(["q"], handler_fn(|_, _| async {}));
    let worker = Worker::builder(&vtq).capsule(capsule).once().build().unwrap();

    let stopped = worker.run(std::future::pending()).await.unwrap();

    assert_eq!(stopped.done, 3);
    assert_eq!(queue.send_copy([vtq::Outgoing::new(&1).unwrap()]).await.unwrap(), 1);
    assert!(!vtq.migrate().await.unwrap().installed_functions);
}

/// An `ALTER TABLE` or a `VACUUM FULL` may take minutes.
#[tokio::test(flavor = "multi_thread")]
async fn locked_queue_blocks_no_other() {
    const MESSAGES: i64 = 20;
    let fixture = Fixture::new(QueueOptions::new()).await;
    let locked = fixture.vtq.queue("locked").unwrap();
    locked.create(&QueueOptions::new()).await.unwrap();
    locked.send(&1).await.unwrap();
    let locker = fixture.db.client().await;
    locker.batch_execute("BEGIN; LOCK TABLE vtq.locked IN ACCESS EXCLUSIVE MODE").await.unwrap();
    let queue = fixture.queue.clone();
    // Each is sent when the one before has run, and needs a read of its own.
    let handler = handler_fn(move |message: Message, _| {
        let queue = queue.clone();
        async move {
            if message.id() < MESSAGES {
                queue.send(&1).await.unwrap();
            }
        }
    });
    fixture.queue.send(&1).await.unwrap();
    let other = Capsule::new(["locked"], handler_fn(|_, _| async {}));
    let worker = fixture.start(handler, |builder| builder.capsule(other));

    until("the others to be handled", async || fixture.archived().await == MESSAGES).await;

    locker.batch_execute("COMMIT").await.unwrap();
    until("the locked one to be handled", async || {
        fixture.number("SELECT count(*) FROM vtq.locked").await == 0
    })
    .await;
    worker.stop().await;
}
