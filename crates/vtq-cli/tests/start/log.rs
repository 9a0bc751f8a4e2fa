//! What is on standard error and standard output, and what is not.

use std::net::TcpListener;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::worker::{Worker, World};

#[tokio::test(flavor = "multi_thread")]
async fn command_output_is_shown_or_hidden() {
    let world = World::new().await;
    let command = "echo to stdout; echo to stderr >&2";

    world.send("1").await;
    let shown = world.once(&["--exec", command]).await;
    world.send("2").await;
    let hidden = world.once(&["--exec", command, "--output", "hide"]).await;

    assert_eq!(shown.stdout, "to stdout\n");
    assert!(shown.stderr.lines().any(|line| line == "to stderr"), "{}", shown.stderr);
    assert_eq!(hidden.stdout, "");
    assert!(!hidden.stderr.contains("to stderr"), "{}", hidden.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn command_output_cannot_control_the_terminal() {
    let world = World::new().await;
    let command = r"printf '\033]0;title\007\n'; printf '\342\200\256\n' >&2";

    world.send("1").await;
    let shown = world.once(&["--exec", command]).await;
    world.send("2").await;
    let raw = world.once(&["--exec", command, "--output", "raw"]).await;

    assert_eq!(shown.stdout, "\\u001b]0;title\\u0007\n");
    assert!(shown.stderr.lines().any(|line| line == "\\u202e"), "{}", shown.stderr);
    assert_eq!(raw.stdout, "\u{1b}]0;title\u{7}\n");
    assert!(raw.stderr.contains('\u{202e}'), "{}", raw.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn json_log_has_one_object_per_line() {
    let world = World::new().await;
    let id = world.send("1").await;

    let ended = world.once(&["--exec", "exit 3", "--log", "json", "-v"]).await;

    let lines: Vec<Value> =
        ended.stderr.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let find = |event: &str| lines.iter().find(|line| line["event"] == event).expect(event);
    assert!(find("started")["worker"].is_string());
    assert_eq!(find("run_started")["msg_id"], id);
    let settled = find("settled");
    assert_eq!(settled["level"], "warn");
    assert_eq!((&settled["queue"], &settled["msg_id"]), (&"q".into(), &id.into()));
    assert_eq!((&settled["read_ct"], &settled["attempt"]), (&1.into(), &1.into()));
    assert_eq!((&settled["ending"], &settled["class"]), (&"retry".into(), &"exit 3".into()));
    assert_eq!(find("stopped")["retried"], 1);
    assert!(lines.iter().all(|line| line["time"].is_string() && line["text"].is_string()));
}

#[tokio::test(flavor = "multi_thread")]
async fn version_and_database_are_logged_without_the_password_while_the_database_is_down() {
    let world = World::new().await;
    // This server accepts connections and closes them, like a proxy whose database is down.
    let closing = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = closing.local_addr().unwrap();
    std::thread::spawn(move || closing.incoming().for_each(drop));
    let first_line = async |format: &str| {
        let mut command = world.command(&["--queues", "q", "--exec", "true", "--log", format]);
        let worker =
            Worker::start(command.env("DATABASE_URL", format!("postgres://ann:S3CRET@{address}/shop")));
        worker.says("database is unavailable").await;
        worker.signal(Signal::SIGTERM);
        let log = worker.ended().await.stderr;
        assert!(!log.contains("S3CRET"), "{log}");
        log.lines().next().unwrap().to_owned()
    };
    let (version, database) = (env!("CARGO_PKG_VERSION"), format!("postgres://ann@{address}/shop"));

    let text = first_line("text").await;
    let json: Value = serde_json::from_str(&first_line("json").await).unwrap();

    assert!(text.ends_with(&format!("starting vtq {version} with database {database}")), "{text}");
    assert_eq!(json["event"], "starting");
    assert_eq!(json["version"], version);
    assert_eq!(json["database"], database);
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_worker_logs_only_problems() {
    let world = World::new().await;
    let fine = world.send("0").await;
    let bad = world.send("1").await;

    let ended = world.once(&["--exec", "read code; exit $code", "-q"]).await;

    assert!(ended.stderr.contains(&format!("q/{bad} attempt 1: exit 1, retry")), "{}", ended.stderr);
    assert!(!ended.stderr.contains(&format!("q/{fine} ")), "{}", ended.stderr);
    assert_eq!(ended.stderr.lines().count(), 1, "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn log_contains_no_payload_header_or_error_text() {
    // The last handler runs until its timeout: retries that come due meanwhile would keep the worker from its end.
    let world = World::with_options(r#"{"timeout": 1, "backoff": {"base": 1000, "max": 1000}}"#).await;
    let fails = "cat >&2; echo $VTQ_HEADERS >&2; exit 1";
    let answers = r#"while read -r line; do echo '{"outcome":"retry","error":"S3CRET"}'; done"#;
    for handler in
        [["--exec", fails], ["--pipe", answers], ["--pipe", "while read -r line; do echo S3CRET; done"]]
    {
        world.send_with("{\"token\": \"S3CRET\"}", Some("{\"key\": \"S3CRET\"}")).await;

        let args = ["--queues", "q", "--once", "--output", "hide", "-vvv", handler[0], handler[1]];
        let mut command = world.command(&args);
        let ended = Worker::start(command.env("RUST_LOG", "trace")).ended().await;

        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        assert!(!ended.stderr.contains("S3CRET"), "{handler:?}: {}", ended.stderr);
        assert_eq!(ended.stdout, "", "{handler:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_queue_is_logged_with_its_reason_and_the_fix() {
    let world = World::new().await;
    world.client.batch_execute("SELECT vtq.pause('q', 'moving house')").await.unwrap();

    let for_ever = world.once(&["--exec", "true"]).await.stderr;
    world.client.batch_execute("SELECT vtq.pause('q', until => '2098-01-01 00:00:00+00')").await.unwrap();
    let until = world.once(&["--exec", "true"]).await.stderr;

    assert!(
        for_ever.contains("queue q is paused (moving house); resume it with `vtq resume q`"),
        "{for_ever}"
    );
    assert!(
        until.contains("queue q is paused until 2098-01-01T00:00:00Z; resume it with `vtq resume q`"),
        "{until}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_after_startup_is_logged_too() {
    let world = World::new().await;
    world.send("1").await;
    // One that holds a message gives a sign of life more often.
    let worker = world.start(&["--exec", "echo $$ > pid; until [ -e go ]; do sleep 0.05; done"]);
    world.wait_for_words("pid", 1).await;

    world.client.batch_execute("SELECT vtq.pause('q')").await.unwrap();

    worker.says("queue q is paused; resume it with `vtq resume q`").await;
    std::fs::write(world.path("go"), "").unwrap();
    worker.signal(Signal::SIGTERM);
    assert_eq!(worker.ended().await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn message_dead_lettered_without_an_attempt_is_logged() {
    let world = World::new().await;
    let id = world.send("1").await;
    world.client.execute("UPDATE vtq.q SET expires_at = now()", &[]).await.unwrap();

    let ended = world.once(&["--exec", "true", "-q"]).await;

    let told = format!("dead-lettered (expired): q/{id}");
    assert!(ended.stderr.contains(&told), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_privilege_is_logged_with_the_grant_command() {
    let world = World::new().await;
    let role = format!("{}_role", world.db.name());
    let prepare = format!(
        "DROP ROLE IF EXISTS {role}; CREATE ROLE {role}; SELECT vtq.grant('q', '{role}', 'work');
        REVOKE ALL ON vtq.q FROM {role}"
    );
    world.client.batch_execute(&prepare).await.unwrap();
    let mut command = world.command(&["--queues", "q: 1", "--exec", "true"]);

    let worker = Worker::start(command.env("PGOPTIONS", format!("-c role={role}")));

    worker.says("; grant the privileges with `vtq grant ROLE --to work --queue q`").await;
    worker.signal(Signal::SIGTERM);
    worker.ended().await;
    world.client.batch_execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_logged_as_errors() {
    let world = World::new().await;
    let send = "SELECT vtq.send('q', '1', max_attempts => 1), vtq.send('q', '2');
        UPDATE vtq.q SET expires_at = now() WHERE message = '2'";
    world.client.batch_execute(send).await.unwrap();

    let ended = world.once(&["--exec", "exit 3", "--log", "json"]).await;

    let lines: Vec<Value> =
        ended.stderr.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    for event in ["settled", "found_dead"] {
        let line = lines.iter().find(|line| line["event"] == event).expect(event);
        assert_eq!(line["level"], "error", "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_search_for_queues_is_logged_as_json() {
    let world = World::new().await;
    let worker = Worker::start(&mut world.command(&["--queues", "q*", "--exec", "true", "--log", "json"]));
    worker.says("started").await;

    let damage = "ALTER FUNCTION vtq._queues_for_worker RENAME TO gone; SELECT vtq.create_queue('q2')";
    world.client.batch_execute(damage).await.unwrap();

    let line = json_line_with(worker, "cannot list the queues").await;
    assert_eq!((&line["event"], &line["level"]), (&"search_failed".into(), &"warn".into()));
    assert!(line["error"].as_str().unwrap().contains("_queues_for_worker"), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn warning_without_an_event_is_logged_as_json() {
    let world = World::new().await;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://ann@{}/shop", silent.local_addr().unwrap());
    let mut command = world.command(&["--queues", "q", "--exec", "true", "--log", "json"]);

    let worker = Worker::start(command.env("DATABASE_URL", url).env("PGPASSFILE", "/"));

    let line = json_line_with(worker, "password file is not a plain file").await;
    assert_eq!((&line["event"], &line["file"]), (&"other".into(), &"/".into()));
}

/// Stops the worker once it has logged this text, and returns that line. All lines must be JSON.
async fn json_line_with(worker: Worker, text: &str) -> Value {
    worker.says(text).await;
    worker.signal(Signal::SIGTERM);
    let log = worker.ended().await.stderr;
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    lines.into_iter().find(|line| line["text"].as_str().unwrap().contains(text)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn permanent_error_of_a_statement_that_supports_reads_is_logged_once() {
    let world = World::new().await;
    let damage = "DROP FUNCTION vtq._probe_locks, vtq._describe_deliveries;
        SELECT vtq.send('q', '1', group_key => 'a') FROM generate_series(1, 3)";
    world.client.batch_execute(damage).await.unwrap();

    let ended = world.once(&["--exec", "true", "--log", "json"]).await;

    assert_eq!(world.count("vtq.q_archive").await, 3, "{}", ended.stderr);
    let lines: Vec<Value> =
        ended.stderr.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    for function in ["_probe_locks", "_describe_deliveries"] {
        let reports = lines.iter().filter(|line| line.to_string().contains(function));
        let events: Vec<_> = reports.map(|line| &line["event"]).collect();
        assert_eq!(events, ["statement_failed"], "{}", ended.stderr);
    }
}
