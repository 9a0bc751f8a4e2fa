//! `--exec`: exit codes, what a command gets, and what becomes of what it says.

use std::fs;

use crate::worker::{Worker, World, wait_for_end};

#[tokio::test(flavor = "multi_thread")]
async fn blank_variables_count_as_unset() {
    let world = World::new().await;
    let id = world.send("1").await;

    let mut command = world.command(&["--queues", "q", "--exec", "true", "--once"]);
    let ended = Worker::start(command.env("VTQ_URL", "").env("VTQ_LISTEN_URL", " ").env("RUST_LOG", " "))
        .ended()
        .await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(world.fate(id).await, "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_code_determines_the_outcome() {
    let world = World::new().await;
    let mut ids = Vec::new();
    for code in [0, 75, 65, 100, 3, 127] {
        ids.push(world.send(&code.to_string()).await);
    }
    let [done, deferred, undecodable, permanent, failed, missing] = ids[..] else { panic!() };

    let ended =
        world.once(&["--exec", "read code; echo exit with $code >&2; exit $code", "--defer", "1h"]).await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(world.fate(done).await, "done");
    assert!(world.attempts(done).await.is_empty());

    world.assert_due(deferred, 3500, 3600).await;
    let attempt = world.attempt(deferred).await;
    assert_eq!((&attempt["outcome"], &attempt["attempt"]), (&"deferred".into(), &1.into()));

    assert_eq!(world.fate(undecodable).await, "dead");
    assert_eq!(world.attempt(undecodable).await["outcome"], "undecodable");

    assert_eq!(world.fate(permanent).await, "dead");
    assert_eq!(world.attempt(permanent).await["outcome"], "permanent");

    world.assert_due(failed, 1, 6).await;
    let attempt = world.attempt(failed).await;
    assert_eq!(attempt["outcome"], "failed");
    assert_eq!(attempt["error_class"], "exit 3");
    assert_eq!(attempt["error_code"], "exit-3");
    assert_eq!(attempt["error_message"], "exit with 3");
    assert!(attempt["worker"].is_string(), "{attempt}");

    assert_eq!(world.attempt(missing).await["error_class"], "exit 127");
}

#[tokio::test(flavor = "multi_thread")]
async fn signal_is_a_failure_with_its_name() {
    let world = World::new().await;
    let id = world.send("1").await;

    world.once(&["--exec", "kill -KILL $$"]).await;

    let attempt = world.attempt(id).await;
    assert_eq!(attempt["outcome"], "failed");
    assert_eq!(attempt["error_class"], "signal 9 (SIGKILL)");
    assert_eq!(attempt["error_code"], "SIGKILL");
}

#[tokio::test(flavor = "multi_thread")]
async fn command_gets_the_payload_and_its_metadata() {
    let world = World::new().await;
    let body = r#"{"n": 12345678901234567890.120, "text": "é\n\"x\""}"#;
    let id = world.send_with(body, Some(r#"{"trace": "ü"}"#)).await;
    let bare = world.send("null").await;

    world.once(&[
        "--exec",
        r#"cat > $VTQ_MSG_ID.body; echo "$VTQ_QUEUE $VTQ_READ_CT $VTQ_ATTEMPT $VTQ_MAX_ATTEMPTS $VTQ_HEADERS" > $VTQ_MSG_ID.env"#,
    ])
    .await;

    let read = |id: i64, what: &str| fs::read_to_string(world.path(&format!("{id}.{what}"))).unwrap();
    assert_eq!(read(id, "body"), format!("{body}\n"));
    assert_eq!(read(id, "env"), "q 1 1 10 {\"trace\": \"ü\"}\n");
    assert_eq!(read(bare, "body"), "null\n");
    assert_eq!(read(bare, "env"), "q 1 1 10 {}\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn command_need_not_read_its_message() {
    let world = World::new().await;
    // More than a pipe holds.
    let id = world.send(&format!("\"{}\"", "x".repeat(1_000_000))).await;

    let ended = world.once(&["--exec", "true"]).await;

    assert_eq!(ended.code, Some(0));
    assert_eq!(world.fate(id).await, "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ends_of_a_long_stderr_are_kept() {
    let world = World::new().await;
    let id = world.send("1").await;
    let command = r"echo first words >&2; head -c 3000000 /dev/zero | tr '\0' x >&2; printf '\nbad \377\000 last words\n' >&2; exit 1";

    world.once(&["--exec", command, "--output", "hide"]).await;

    let attempt = world.attempt(id).await;
    assert_eq!(attempt["error_message"], "bad \u{FFFD}\u{FFFD} last words");
    let detail = attempt["error_detail"].as_str().unwrap();
    assert!(
        detail.starts_with("first words\nxxx") && detail.ends_with("xxx\nbad \u{FFFD}\u{FFFD} last words")
    );
    assert!(detail.len() <= 16 * 1024, "{}", detail.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_without_output_is_described() {
    let world = World::new().await;
    let id = world.send("1").await;

    world.once(&["--exec", "exit 1"]).await;

    let message = world.attempt(id).await["error_message"].clone();
    assert_eq!(message, "the command ended with exit 1 and wrote nothing to stderr");
}

#[tokio::test(flavor = "multi_thread")]
async fn background_processes_of_a_command_stop_with_it() {
    let world = World::new().await;
    let id = world.send("1").await;

    // It holds stdout and stderr open, too.
    world.once(&["--exec", "sleep 1000 & echo $! > pid"]).await;

    wait_for_end(&world.words("pid")[0]).await;
    assert_eq!(world.fate(id).await, "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn process_outside_the_group_does_not_delay_the_outcome() {
    let world = World::new().await;
    let id = world.send("1").await;

    // Its stderr stays open as long as it lives, which is for as long as the folder is there.
    let script = "setsid sh -c 'while [ -d . ] && [ -e stay ]; do sleep 0.05; done' & exit 3";
    fs::write(world.path("stay"), "").unwrap();
    world.start(&["--exec", script]).says("attempt 1: exit 3, retry").await;
    fs::remove_file(world.path("stay")).unwrap();

    assert_eq!(world.attempt(id).await["error_class"], "exit 3");
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_too_long_for_the_environment_fail_permanently() {
    let world = World::new().await;
    let id = world.send_with("1", Some(&format!("{{\"a\": \"{}\"}}", "x".repeat(200_000)))).await;

    world.once(&["--exec", "true"]).await;

    assert_eq!(world.fate(id).await, "dead");
    assert_eq!(world.attempt(id).await["error_class"], "headers too long");
}

#[tokio::test(flavor = "multi_thread")]
async fn command_that_cannot_be_started_costs_no_attempt() {
    let world = World::new().await;
    let id = world.send("1").await;

    // No shell on this path.
    let mut command = world.command(&["--queues", "q", "--exec", "true", "--once"]);
    let ended = Worker::start(command.env("PATH", "/nowhere")).ended().await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stderr.contains("cannot be started"), "{}", ended.stderr);
    world.assert_due(id, 1, 10).await;
    assert_eq!(world.attempt(id).await["outcome"], "deferred");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn worker_has_no_huge_pages_before_or_after_it_starts_a_command() {
    use vtq_tests::wait_until;

    use crate::worker::LIMIT;

    let world = World::new().await;
    let worker = world.start(&["--exec", "echo done > ran"]);
    let status = format!("/proc/{}/status", worker.pid());
    let are_disabled = async || fs::read_to_string(&status).unwrap().contains("THP_enabled:\t0");
    wait_until(LIMIT, "the worker", async || world.count("vtq._worker").await == 1).await;
    assert!(are_disabled().await);

    world.send("1").await;
    world.wait_for_words("ran", 1).await;

    wait_until(LIMIT, "huge pages to be disabled again", are_disabled).await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn command_inherits_no_setting_that_the_worker_made_for_itself() {
    let world = World::new().await;
    world.send("1").await;
    let fields = "THP_enabled|Umask|NoNewPrivs|Seccomp|Cpus_allowed|SigBlk";
    let show = format!(
        "(grep -E '^({fields})' /proc/self/status; cat /proc/self/limits /proc/self/oom_score_adj; nice)"
    );
    let direct = std::process::Command::new("sh").args(["-c", &show]).output().unwrap();

    world.once(&["--exec", &format!("{show} > settings")]).await;

    assert_eq!(
        fs::read_to_string(world.path("settings")).unwrap(),
        String::from_utf8(direct.stdout).unwrap()
    );
}
