//! How an `--exec` command reports a failure, in its own words or in a reply.

use std::process::Stdio;

use vtq_tests::wait_until;

use crate::worker::{LIMIT, World};

/// Nothing is tried again while the others still run.
const PATIENT: &str = r#"{"backoff": {"kind": "fixed", "base": 3600, "jitter": "none"}}"#;

/// Sends a message, and writes the file `output-<id>` for its handler to print.
async fn send_with_output(world: &World, body: &str, output: &str) -> i64 {
    let id = world.send(body).await;
    std::fs::write(world.path(&format!("output-{id}")), format!("{output}\n")).unwrap();
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn error_is_the_most_informative_line_of_stderr() {
    let world = World::with_options(PATIENT).await;
    let python = "\
        Traceback (most recent call last):\n  File \"/app/handle.py\", line 9, in <module>\n    main()\nKeyError: 'id'";
    let frames = "\\tat com.acme.Handler.run(Handler.java:42)\n".repeat(2000).replace("\\t", "\t");
    let java = format!(
        "Exception in thread \"main\" java.lang.RuntimeException: cannot charge\n{frames}Caused by: \
         java.net.ConnectException: Connection refused\n{frames}"
    );
    let (python, java) =
        (send_with_output(&world, "1", python).await, send_with_output(&world, "1", &java).await);

    world.once(&["--exec", "cat output-$VTQ_MSG_ID >&2; exit 1", "--output", "hide"]).await;

    let attempt = world.attempt(python).await;
    assert_eq!((&attempt["error_class"], &attempt["error_message"]), (&"KeyError".into(), &"'id'".into()));
    assert_eq!(attempt["error_code"], "exit-1");
    assert!(attempt["error_detail"].as_str().unwrap().starts_with("Traceback"), "{attempt}");

    let attempt = world.attempt(java).await;
    assert_eq!(attempt["error_class"], "java.net.ConnectException");
    assert_eq!(attempt["error_message"], "Connection refused");
    assert!(attempt["error_detail"].as_str().unwrap().contains("cannot charge"), "{attempt}");
}

#[tokio::test(flavor = "multi_thread")]
async fn indented_json_on_stdout_is_the_message_only_if_it_names_an_error() {
    let data = "{\n  \"password\": \"S3CRET\",\n  \"state\": \"locked\"\n}";
    let error = "{\n  \"errorCode\": \"card_declined\",\n  \"state\": \"locked\"\n}";
    for (output, message) in [(data, "\"state\": \"locked\""), (error, error)] {
        for kind in ["--exec", "--pipe"] {
            let world = World::with_options(PATIENT).await;
            let id = send_with_output(&world, "1", output).await;

            world.once(&[kind, "read -r request; cat output-*; exit 1"]).await;

            let attempt = world.attempt(id).await;
            let stored = attempt["error_message"].as_str().unwrap();
            assert!(stored.contains(message) && !stored.contains("S3CRET"), "{kind}: {attempt}");
            assert!(output == error || attempt["error_detail"] == data, "{kind}: {attempt}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn error_of_curl_has_the_body_of_the_response() {
    let world = World::with_options(PATIENT).await;
    let body = "{\n  \"error\": {\n    \"code\": \"card_declined\"\n  }\n}";
    let id = send_with_output(&world, "1", body).await;
    let line = "curl: (22) The requested URL returned error: 402";
    let curl = world.path("curl");
    std::fs::write(&curl, format!("#!/bin/sh\ncat output-$VTQ_MSG_ID; echo '{line}' >&2; exit 22")).unwrap();
    std::fs::set_permissions(&curl, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();

    world.once(&["--exec", "./curl -sS --fail-with-body $URL"]).await;

    let attempt = world.attempt(id).await;
    assert_eq!((&attempt["error_class"], &attempt["error_code"]), (&"exit 22".into(), &"exit-22".into()));
    assert_eq!(attempt["error_message"], format!("HTTP 402: {body}"));
    assert_eq!(attempt["error_detail"], format!("{line}\n{body}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn last_line_of_a_failed_command_may_be_a_reply() {
    let world = World::new().await;
    let declined = r#"{"outcome":"retry","retry_after":1000,"error":{"class":"Declined","code":"funds","message":"card declined"}}"#;
    let hopeless = r#"{"outcome":"permanent","error":"no such customer"}"#;
    let closed = r#"{"outcome":"defer","delay":2000,"reason":"bank closed"}"#;
    let mut ids = Vec::new();
    for (reply, code) in [(declined, 1), (hopeless, 1), (closed, 75), (declined, 100)] {
        ids.push(send_with_output(&world, &code.to_string(), reply).await);
    }
    let [later, dead, deferred, both] = ids[..] else { panic!() };

    for descriptor in [1, 2] {
        let handler = format!("echo hello; cat output-$VTQ_MSG_ID >&{descriptor}; exit $(cat)");
        world.once(&["--exec", &handler, "--output", "hide"]).await;

        world.assert_due(later, 950, 1000).await;
        let attempt = world.attempts(later).await.pop().unwrap();
        assert_eq!((&attempt["error_class"], &attempt["error_code"]), (&"Declined".into(), &"funds".into()));
        assert_eq!(attempt["error_message"], "card declined");

        assert_eq!(world.fate(dead).await, "dead");
        assert_eq!(world.attempts(dead).await.pop().unwrap()["error_message"], "no such customer");

        world.assert_due(deferred, 1950, 2000).await;
        assert_eq!(world.attempts(deferred).await.pop().unwrap()["reason"], "bank closed");

        // The exit code says that it is hopeless, and the reply why.
        assert_eq!(world.fate(both).await, "dead");
        assert_eq!(world.attempts(both).await.pop().unwrap()["error_class"], "Declined");

        let again =
            "SELECT vtq.run_now('q', $1), vtq.run_now('q', $2), vtq.redrive('q', $3), vtq.redrive('q', $4)";
        world.client.execute(again, &[&later, &deferred, &dead, &both]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_decides_at_exit_code_0() {
    let world = World::with_options(PATIENT).await;
    for descriptor in [1, 2] {
        let mut cases = Vec::new();
        for (reply, outcome, text) in [
            (r#"{"outcome":"retry","retry_after":600,"error":"card declined"}"#, "failed", "card declined"),
            (r#"{"outcome":"defer","delay":600,"reason":"bank closed"}"#, "deferred", "bank closed"),
            (r#"{"outcome":"permanent","error":"no such order"}"#, "permanent", "no such order"),
            (r#"{"outcome":"undecodable","error":"no amount"}"#, "undecodable", "no amount"),
            (r#"{"outcome":"retry","retry_after":"60"}"#, "failed", "invalid field"),
            (r#"{"outcome":"defer","delay":-1}"#, "deferred", "delay must be"),
        ] {
            cases.push((send_with_output(&world, "1", reply).await, outcome, text));
        }

        let progress = r#"echo '{"progress":{"percent":100}}'"#;
        world
            .once(&["--exec", &format!("echo hello; cat output-$VTQ_MSG_ID >&{descriptor}; {progress}")])
            .await;

        for (id, outcome, text) in cases {
            let attempt = world.attempt(id).await;
            assert_eq!(attempt["outcome"], outcome, "{attempt}");
            assert!(attempt.to_string().contains(text), "{attempt}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_is_found_while_nothing_reads_the_output_of_the_worker() {
    let world = World::new().await;
    let id = world.send("1").await;
    // The output fills the worker's pipe, and the rest of it fits into the command's.
    let command = r#"yes 'resizing an image' | head -n 6000; echo '{"outcome":"permanent"}'"#;

    let mut command = world.command(&["--queues", "q", "--exec", command]);
    let mut worker = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    wait_until(LIMIT, "the outcome", async || world.count("vtq.q").await == 0).await;
    worker.kill().unwrap();
    worker.wait().unwrap();

    assert_eq!(world.fate(id).await, "dead");
}

#[tokio::test(flavor = "multi_thread")]
async fn output_that_happens_to_be_json_is_not_a_reply() {
    let world = World::with_options(PATIENT).await;
    let (mut done, mut failed) = (Vec::new(), Vec::new());
    for line in [
        r#"{"outcome":"declined","retry_after":5000}"#,
        r#"{"retry_after":5000,"error":"x"}"#,
        r#"{"outcome":"permanent","msg_id":99}"#,
        r#"{"outcome":"done"}"#,
        r#"{"level":"info","msg":"reminder planned","outcome":"defer"}"#,
        r#"sent {"outcome":"permanent"}"#,
        r#"["outcome","permanent"]"#,
        "{",
    ] {
        done.push(send_with_output(&world, "0", line).await);
        failed.push(send_with_output(&world, "1", line).await);
    }

    let handler = "cat output-$VTQ_MSG_ID; exit $(cat)";
    world.once(&["--exec", handler, "--output", "hide"]).await;

    for id in done {
        assert_eq!(world.fate(id).await, "done", "{id}");
    }
    for id in failed {
        world.assert_due(id, 2_000, 3_600).await;
        assert_eq!(world.attempt(id).await["error_class"], "exit 1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn command_can_detect_its_last_attempt() {
    let world =
        World::with_options(r#"{"max_attempts": 2, "backoff": {"kind": "fixed", "base": 0.001}}"#).await;
    let id = world.send("1").await;
    world.client.batch_execute("SELECT vtq.send('q', '2', max_attempts => 1)").await.unwrap();

    world.once(&["--exec", "echo $(cat):$VTQ_ATTEMPT/$VTQ_MAX_ATTEMPTS >> runs; exit 1"]).await;

    let mut runs = world.words("runs");
    runs.sort();
    assert_eq!(runs, ["1:1/2", "1:2/2", "2:1/1"]);
    assert_eq!(world.fate(id).await, "dead");
}
