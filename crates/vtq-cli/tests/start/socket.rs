//! `--socket-fd` and `vtq migrate --manifest`. The test is a language package.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use crate::worker::{LIMIT, World, wait_for_end};

const KIND_A: Option<&str> = Some(r#"{"vtq_kind": "a"}"#);

struct Package {
    engine: Child,
    socket: BufReader<tokio::net::UnixStream>,
}

fn manifest() -> Value {
    json!({"protocol": 2, "queues": [{"name": "q", "kinds": ["a", "b"]}]})
}

fn schedule(cron: &str) -> Value {
    json!({"name": "nightly", "cron": cron, "queue": "q", "kind": "b", "payload": "{\"n\": 1.10}", "policy": {"timeout": 7}})
}

impl Package {
    async fn start(world: &World, args: &[&str]) -> Self {
        let mut package =
            Self::spawn(world.command(&[&["--socket-fd", "0"], args].concat()), &manifest()).await;
        package.expect("ready").await;
        package
    }

    /// Passes the socket as standard input.
    async fn spawn(mut command: Command, manifest: &Value) -> Self {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_nonblocking(true).unwrap();
        command.stdin(OwnedFd::from(theirs)).stderr(Stdio::null());
        let engine = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
        let mut package =
            Self { engine, socket: BufReader::new(tokio::net::UnixStream::from_std(ours).unwrap()) };
        package.send(manifest).await;
        package
    }

    async fn send(&mut self, frame: &Value) {
        // An answer can arrive after the engine has exited. Its last frames remain to be read.
        let _ = self.socket.write_all(format!("{frame}\n").as_bytes()).await;
    }

    async fn reply(&mut self, job: &Value, mut result: Value) {
        (result["type"], result["id"]) = ("result".into(), job["id"].clone());
        self.send(&result).await;
    }

    /// Returns the next frame that concerns a job or the worker. It starts each job, and adds its payload to the frame.
    async fn expect(&mut self, expected: &str) -> Value {
        loop {
            let mut line = String::new();
            timeout(LIMIT, self.socket.read_line(&mut line)).await.expect(expected).unwrap();
            let (frame, payload) = line.split_once('\t').unwrap_or((&line, ""));
            let mut frame: Value =
                serde_json::from_str(frame).unwrap_or_else(|_| panic!("expected {expected}: {line:?}"));
            match frame["type"].as_str().unwrap() {
                "ping" => self.send(&json!({"type": "pong"})).await,
                "log" => self.send(&json!({"type": "logged", "id": frame["id"]})).await,
                "outcome" => self.reply(&frame, json!({"outcome": "done"})).await,
                "marker" | "stopping" if frame["type"] != expected => {}
                found => {
                    assert_eq!(found, expected, "{frame}");
                    if found == "job" {
                        self.send(&json!({"type": "started", "id": frame["id"], "on": "thread"})).await;
                        frame["payload"] = payload.trim_end().into();
                    }
                    return frame;
                }
            }
        }
    }

    async fn exit_code(&mut self) -> Option<i32> {
        timeout(LIMIT, self.engine.wait()).await.unwrap().unwrap().code()
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.engine.id().unwrap().try_into().unwrap())
    }
}

async fn wait_for_row(world: &World, rows: &str) {
    vtq_tests::wait_until(LIMIT, rows, async || world.count(rows).await > 0).await;
}

#[tokio::test]
async fn several_jobs_are_in_flight_and_finish_in_any_order() {
    let world = World::new().await;
    let payload = format!(r#"{{"n": 123456789012345678901234567890.10, "text": "{}"}}"#, "é".repeat(300_000));
    for _ in 0..4 {
        world.send_with(&payload, KIND_A).await;
    }
    let mut package = Package::start(&world, &["--queues", "q: 3", "--once"]).await;

    let mut jobs =
        vec![package.expect("job").await, package.expect("job").await, package.expect("job").await];
    package.reply(&jobs.remove(1), json!({"outcome": "done"})).await;
    jobs.push(package.expect("job").await);
    for job in jobs.iter().rev() {
        assert!(job["payload"] == *payload && job["kind"] == "a" && job["attempt"] == 1);
        package.reply(job, json!({"outcome": "done"})).await;
    }

    assert_eq!(package.expect("stopped").await["done"], 4);
    assert_eq!((package.exit_code().await, world.count("vtq.q_archive").await), (Some(0), 4));
}

#[tokio::test]
async fn frames_carry_progress_and_requested_return_values() {
    let world = World::new().await;
    world.send_with("1", KIND_A).await;
    world.send_with("2", KIND_A).await;
    world.client.batch_execute("SELECT vtq.request_result('q', 2)").await.unwrap();
    let mut package = Package::start(&world, &["--queues", "q: 1"]).await;

    for (id, wants_result) in [(1, false), (2, true)] {
        let job = package.expect("job").await;
        assert_eq!(job["wants_result"], wants_result);
        package.send(&json!({"type": "progress", "id": job["id"], "percent": 40, "note": "resizing"})).await;
        wait_for_row(
            &world,
            &format!("vtq.progress('q', '{{{id}}}') WHERE (percent, note) = (40, 'resizing')"),
        )
        .await;
        package.reply(&job, json!({"outcome": "done", "result": {"width": 7}})).await;
        package.send(&json!({"type": "progress", "id": job["id"], "percent": 100})).await;
    }

    wait_for_row(&world, r#"vtq.results('q', '{2}') WHERE result = '{"width": 7}'"#).await;
    assert_eq!(world.count("vtq._result").await, 1);
}

#[tokio::test]
async fn results_are_recorded() {
    let world = World::new().await;
    let error = json!({"class": "Declined", "message": "no\u{0}", "detail": "line 1\n".repeat(20_000)});
    let cases = [
        (json!({"outcome": "retry", "retry_after": 600, "error": error}), "failed", json!("Declined")),
        (json!({"outcome": "permanent", "error": error}), "permanent", json!("Declined")),
        (json!({"outcome": "defer", "delay": 600}), "deferred", Value::Null),
        (json!({"outcome": "defer", "delay": -1}), "failed", json!("InvalidResult")),
    ];
    let mut package = Package::start(&world, &["--queues", "q: 1"]).await;
    world
        .client
        .batch_execute(r#"SELECT vtq.set_queue('q', '{"backoff": {"base": 600, "max": 600}}')"#)
        .await
        .unwrap();

    for (result, outcome, class) in cases {
        let id = world.send_with("1", KIND_A).await;
        let job = package.expect("job").await;
        package.send(&json!({"type": "from a newer package"})).await;
        package.reply(&job, result).await;

        wait_for_row(&world, &format!("vtq.q_attempts WHERE msg_id = {id}")).await;
        let attempt = world.attempt(id).await;
        assert_eq!((&attempt["outcome"], &attempt["error_class"]), (&json!(outcome), &class));
    }
    world.assert_due(1, 300, 600).await;
    assert_eq!(world.fate(2).await, "dead");
}

#[tokio::test]
async fn ack_in_the_handlers_transaction_counts_as_done() {
    let world = World::new().await;
    let id = world.send_with("1", KIND_A).await;
    let mut package = Package::start(&world, &["--queues", "q", "--once"]).await;
    let job = package.expect("job").await;

    let ack = format!("vtq.ack_one('q', {id}, {}, {}) AS acked WHERE acked", job["read_ct"], job["holder"]);
    assert_eq!(world.count(&ack).await, 1);
    package.reply(&job, json!({"outcome": "done"})).await;

    assert_eq!(package.expect("stopped").await["done"], 1);
}

#[tokio::test]
async fn handler_that_ignores_its_timeout_keeps_its_slot() {
    let world = World::new().await;
    let send =
        r#"SELECT vtq.send('q', '1', '{"vtq_kind": "a"}', max_attempts => 1, policy => '{"timeout": 0.1}')"#;
    world.client.batch_execute(send).await.unwrap();
    let mut package = Package::start(&world, &["--queues", "q: 1", "--grace", "100ms"]).await;
    let stuck = package.expect("job").await;

    assert_eq!(
        package.expect("cancel").await,
        json!({"type": "cancel", "id": stuck["id"], "cause": "timeout"})
    );

    wait_for_row(&world, "vtq.q_attempts WHERE outcome = 'timed_out'").await;
    let next = world.send_with("2", KIND_A).await;
    wait_for_row(&world, "vtq.stuck_handlers() WHERE (queue, msg_id, kind) = ('q', 1, 'a')").await;
    package.reply(&stuck, json!({"outcome": "done"})).await;
    let job = package.expect("job").await;
    assert_eq!((&job["msg_id"], &job["read_ct"]), (&json!(next.to_string()), &json!(1)));
    assert_eq!(world.fate(1).await, "dead");
}

#[tokio::test]
async fn signals_and_stop_frames_only_begin_the_shutdown() {
    let world = World::new().await;
    let id = world.send_with("1", KIND_A).await;
    let mut package =
        Package::start(&world, &["--queues", "q", "--drain-timeout", "1s", "--grace", "5m"]).await;
    let job = package.expect("job").await;

    kill(package.pid(), Signal::SIGINT).unwrap();
    assert_eq!(package.expect("cancel").await["cause"], "shutdown");
    kill(package.pid(), Signal::SIGTERM).unwrap();
    package.send(&json!({"type": "stop"})).await;
    package.reply(&job, json!({"outcome": "retry", "error": {"class": "CancelledError"}})).await;

    assert_eq!(package.expect("stopped").await["interrupted"], 1);
    assert_eq!(package.exit_code().await, Some(3));
    assert_eq!(world.attempt(id).await["outcome"], "released");
}

#[tokio::test]
async fn closed_socket_leaves_running_messages_without_an_outcome() {
    let world = World::with_options(r#"{"visibility_timeout": 600}"#).await;
    let id = world.send_with("1", KIND_A).await;
    let mut package = Package::start(&world, &["--queues", "q", "--drain-timeout", "1h"]).await;
    package.expect("job").await;

    package.socket.write_all(br#"{"type": "result", "id": 1, "outcome": "done"}"#).await.unwrap();
    package.socket.shutdown().await.unwrap();

    assert_eq!(package.exit_code().await, Some(130));
    world.assert_due(id, 300, 600).await;
    assert_eq!(world.attempts(id).await.len(), 0);
}

#[tokio::test]
async fn engine_exits_with_its_parent_even_if_the_socket_stays_open() {
    let world = World::new().await;
    let mut shell = Command::new("sh");
    let script = r#"exec 3<&0; "$0" start --socket-fd 3 --queues q & wait"#;
    shell.args(["-c", script, env!("CARGO_BIN_EXE_vtq")]).env_clear().env("DATABASE_URL", world.db.url());
    let mut package = Package::spawn(shell, &manifest()).await;
    package.expect("ready").await;
    let engine: i32 = world.client.query_one("SELECT pid FROM vtq.workers()", &[]).await.unwrap().get(0);

    package.engine.kill().await.unwrap();

    wait_for_end(&engine.to_string()).await;
}

#[tokio::test]
async fn errors_are_reported_in_a_frame() {
    let world = World::new().await;
    let with = |key: &str, value: Value| {
        let mut manifest = manifest();
        manifest[key] = value;
        manifest
    };
    for (manifest, frame, words) in [
        (json!({"protocol": 3, "new": 1}), None, "uses protocol 3, but"),
        (with("protocol", json!(1)), None, "uses protocol 1, but"),
        (with("queus", json!([])), None, "unknown field `queus`"),
        (with("queues", json!([])), None, "queue `q`: the application defines no job"),
        (
            with("queues", json!([{"name": "q", "kinds": ["a"], "options": {"max_attempts": 0}}])),
            None,
            "max_attempts",
        ),
        (with("schedules", json!([schedule("61 * * * *")])), None, "schedule `nightly`"),
        (manifest(), Some(json!("S3CRET")), "must be a JSON object"),
        (manifest(), Some(json!({"type": "result", "id": 9})), "job 9 is not running"),
    ] {
        let mut package =
            Package::spawn(world.command(&["--socket-fd", "0", "--queues", "q"]), &manifest).await;
        if let Some(frame) = frame {
            package.expect("ready").await;
            package.send(&frame).await;
        }

        let message = package.expect("error").await["message"].to_string();

        assert!(message.contains(words) && !message.contains("S3CRET"), "{message}");
        assert_eq!(package.exit_code().await, Some(2));
    }
    let ended = world.start(&["--socket-fd", "0"]).ended().await;
    assert!(ended.code == Some(2) && ended.stderr.contains("is not an open Unix socket"), "{ended:?}");
}

#[tokio::test]
async fn migrate_applies_a_manifest() {
    let world = World::new().await;
    let queues =
        json!([{"name": "q", "options": {"max_attempts": 8, "on_dead": "alerts"}}, {"name": "alerts"}]);
    let manifest = json!({"protocol": 2, "queues": queues, "schedules": [schedule("@yearly")]});
    std::fs::write(world.path("app.json"), manifest.to_string()).unwrap();

    for _ in 0..2 {
        let output = world.vtq(&["migrate", "--manifest", "app.json"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    world.client.batch_execute("SELECT vtq.schedule_run('nightly')").await.unwrap();
    let sent = "vtq.q WHERE headers ->> 'vtq_kind' = 'b' AND message ->> 'n' = '1.10' AND policy ? 'timeout'";
    assert_eq!(world.count(sent).await, 1);
    assert_eq!(world.count("vtq._queue WHERE queue = 'q' AND max_attempts = 8").await, 1);
}

#[tokio::test]
async fn worker_runs_although_its_role_cannot_apply_the_manifest() {
    let world = World::new().await;
    let role = world.db.name();
    let grant =
        format!("DROP ROLE IF EXISTS {role}; CREATE ROLE {role}; SELECT vtq.grant('q', '{role}', 'work')");
    world.client.batch_execute(&grant).await.unwrap();
    world.send_with("1", KIND_A).await;
    let queues = json!([{"name": "q", "kinds": ["a"], "options": {"max_attempts": 8}}]);
    let manifest = json!({"protocol": 2, "queues": queues, "schedules": [schedule("@yearly")]});
    let mut command = world.command(&["--socket-fd", "0", "--queues", "q"]);
    command.env("PGOPTIONS", format!("-c role={role}"));

    let mut package = Package::spawn(command, &manifest).await;

    package.expect("ready").await;
    assert_eq!(package.expect("job").await["max_attempts"], 10);
}

#[tokio::test]
async fn pattern_takes_only_queues_for_which_the_manifest_has_jobs() {
    let world = World::new().await;
    world.send_with("1", KIND_A).await;
    let manifest = json!({"protocol": 2, "queues": [{"name": "tenant_*", "kinds": ["sync"]}]});
    let mut package =
        Package::spawn(world.command(&["--socket-fd", "0", "--queues", "*: 2"]), &manifest).await;
    package.expect("ready").await;

    world
        .client
        .batch_execute("SELECT vtq.create_queue('tenant_7'); SELECT vtq.send('tenant_7', '1')")
        .await
        .unwrap();
    let job = package.expect("job").await;
    package.reply(&job, json!({"outcome": "done"})).await;
    package.send(&json!({"type": "stop"})).await;

    assert_eq!((&job["queue"], &job["kind"]), (&json!("tenant_7"), &json!("sync")));
    assert_eq!(package.expect("stopped").await["done"], 1);
    assert_eq!(world.count("vtq.q WHERE read_ct = 0").await, 1);
}

#[tokio::test]
async fn process_learns_that_the_drain_has_begun_and_finishes_its_job() {
    let world = World::new().await;
    world.send_with("1", KIND_A).await;
    let mut package = Package::start(&world, &["--queues", "q"]).await;
    let job = package.expect("job").await;

    kill(package.pid(), Signal::SIGTERM).unwrap();

    package.expect("stopping").await;
    package.reply(&job, json!({"outcome": "done"})).await;
    assert_eq!(package.expect("stopped").await["done"], 1);
}

#[tokio::test]
async fn deferral_with_has_failed_records_its_error_and_uses_no_attempt() {
    let world = World::new().await;
    world.send_with("1", KIND_A).await;
    let mut package = Package::start(&world, &["--queues", "q"]).await;
    let error = json!({"class": "Busy", "message": "try later", "detail": "line 7"});

    for result in [
        json!({"outcome": "defer", "delay": 0, "error": error, "has_failed": true}),
        json!({"outcome": "defer", "delay": 0, "error": error}),
        json!({"outcome": "done", "has_failed": true}),
    ] {
        let job = package.expect("job").await;
        assert_eq!(job["attempt"], 1);
        package.reply(&job, result).await;
    }
    package.send(&json!({"type": "stop"})).await;
    assert_eq!(package.exit_code().await, Some(0));

    for rows in [
        "vtq.attempts('q', 1) WHERE read_ct = 1 AND outcome = 'deferred' AND worker IS NOT NULL
            AND (error_class, error_message, error_detail) = ('Busy', 'try later', 'line 7')",
        "vtq.attempts('q', 1) WHERE read_ct = 2 AND error_class IS NULL AND reason = 'try later'",
        "vtq.kind_figures('q') WHERE (kind, done_ct, failed_ct) = ('a', 1, 1)",
    ] {
        assert_eq!(world.count(rows).await, 1, "{rows}");
    }
}

#[tokio::test]
async fn deferrals_with_has_failed_do_not_open_the_circuit_breaker() {
    let world = World::new().await;
    for _ in 0..12 {
        world.send_with("1", KIND_A).await;
    }
    let mut package = Package::start(&world, &["--queues", "q"]).await;
    let deferral = json!({"outcome": "defer", "delay": 0, "error": "try later", "has_failed": true});

    // An open breaker would be published before the later deliveries.
    for _ in 0..60 {
        let job = package.expect("job").await;
        package.reply(&job, deferral.clone()).await;
    }

    assert_eq!(world.count("vtq.health('q') WHERE state = 'breaker_open'").await, 0);
}

#[tokio::test]
async fn kind_that_the_manifest_lacks_is_unknown_only_if_the_process_does_not_find_it() {
    let world = World::new().await;
    world.send_with("1", Some(r#"{"vtq_kind": "found"}"#)).await;
    let mut manifest = manifest();
    manifest["worker"] = json!({"finds_kinds": true});
    let mut package = Package::spawn(world.command(&["--socket-fd", "0", "--queues", "q"]), &manifest).await;
    package.expect("ready").await;
    let busy = json!({"class": "Busy", "message": "try later"});

    for result in [
        json!({"outcome": "defer", "delay": 0, "error": busy, "has_failed": true}),
        json!({"outcome": "retry", "error": {"class": "UnknownKind", "message": "no such class"}}),
    ] {
        let job = package.expect("job").await;
        package.reply(&job, result).await;
    }

    let deferrals = "vtq.q_attempts WHERE outcome = 'deferred'";
    wait_for_row(&world, &format!("{deferrals} AND read_ct = 2 AND error_code = 'vtq_unknown_kind'")).await;
    let found = format!("{deferrals} AND read_ct = 1 AND error_class = 'Busy' AND error_code IS NULL");
    assert_eq!(world.count(&found).await, 1);
}
