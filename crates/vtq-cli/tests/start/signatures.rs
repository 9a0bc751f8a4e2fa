//! `--url` with `VTQ_URL_SECRET` and `VTQ_URL_HEADERS`.

use std::collections::HashSet;

use reqwest::header::HeaderMap;
use standardwebhooks::Webhook;

use crate::server::{Request, Server};
use crate::worker::{Ended, Worker, World};

const OLD: &str = "whsec_b2xkIG9sZCBvbGQgb2xkIG9sZCBvbGQg";
const NEW: &str = "whsec_bmV3IG5ldyBuZXcgbmV3IG5ldyBuZXcg";

async fn run(world: &World, queues: &str, handler: [&str; 2], secrets: &str, headers: &str) -> Ended {
    let mut command = world.command(&["--queues", queues, "--once"]);
    command.args(handler).env("VTQ_URL_SECRET", secrets).env("VTQ_URL_HEADERS", headers);
    Worker::start(&mut command).ended().await
}

fn is_verified(secret: &str, request: &Request) -> bool {
    let headers = request.headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    Webhook::new(secret).unwrap().verify(&request.bytes, &HeaderMap::from_iter(headers)).is_ok()
}

fn webhook_ids(server: &Server) -> HashSet<String> {
    server.requests().iter().map(|request| request.header("webhook-id").unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_attempt_has_the_same_id_and_a_signature_for_each_secret() {
    let world =
        World::with_options(r#"{"max_attempts": 2, "backoff": {"kind": "fixed", "base": 0.01}}"#).await;
    world.send(r#"{"n": 1.50, "t": "é"}"#).await;
    let server = Server::start(|_| Some(("500 Internal Server Error".into(), String::new())));
    let (url, secrets) = (server.url(), format!("{OLD} {NEW}"));
    let headers = "Authorization: Bearer a:b\r\n\nContent-Type: application/cloudevents+json\n";

    run(&world, "q", ["--url", &url], &secrets, headers).await;
    world.client.batch_execute("SELECT vtq.redrive('q', 1)").await.unwrap();
    run(&world, "q", ["--url", &url], &secrets, headers).await;

    assert_eq!((server.requests().len(), webhook_ids(&server).len()), (4, 1));
    for request in server.requests() {
        assert!(is_verified(OLD, &request) && is_verified(NEW, &request), "{request:?}");
        assert!(!is_verified("whsec_b3RoZXIg", &request));
        assert_eq!(request.header("authorization"), Some("Bearer a:b"));
        assert_eq!(request.header("content-type"), Some("application/cloudevents+json"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_messages_of_other_and_recreated_queues_have_other_ids() {
    let world = World::new().await;
    let server = Server::start(|_| Some(("200 OK".into(), String::new())));
    let at_one_time = "SELECT vtq.create_queue('r'), vtq.send('q', '1'), vtq.send('r', '1');
        UPDATE vtq.r SET enqueued_at = (SELECT enqueued_at FROM vtq.q)";
    let recreate = "SELECT vtq.drop_queue('q'); SELECT vtq.create_queue('q');
        ALTER TABLE vtq.q ALTER msg_id RESTART WITH 1; SELECT vtq.send('q', '1')";

    for statements in [at_one_time, recreate] {
        world.client.batch_execute(statements).await.unwrap();
        run(&world, "q, r", ["--url", &server.url()], NEW, "").await;
    }

    assert!(server.requests().iter().all(|request| request.header("vtq-msg-id") == Some("1")));
    assert_eq!(webhook_ids(&server).len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_reach_no_redirect_no_child_process_and_no_result() {
    let world = World::new().await;
    let other = Server::start(|_| Some(("200 OK".into(), String::new())));
    let redirect = format!("307 Temporary Redirect\r\nLocation: {}", other.url());
    let server = Server::start(move |request| match request.body.as_str() {
        "1" => Some((redirect.clone(), String::new())),
        _ => Some(("200 OK".into(), format!(r#"["{}", "/hook", "test"]"#, request.header("x-key")?))),
    });
    let headers = "X-Key: S3CRET-0123456789\nX-Stage: test";
    let send = "SELECT vtq.send('q', '1'), vtq.request_result('q', vtq.send('q', '2'))";
    world.client.batch_execute(send).await.unwrap();

    run(&world, "q", ["--url", &server.url()], NEW, headers).await;
    world.send("3").await;
    let print = "echo ${VTQ_URL_SECRET:-none} ${VTQ_URL_HEADERS:-none} > seen";
    run(&world, "q", ["--exec", print], NEW, headers).await;

    assert!(other.requests().is_empty());
    assert_eq!(world.count(r#"vtq._result WHERE result = '["…", "/hook", "test"]'"#).await, 1);
    assert_eq!(world.words("seen"), ["none", "none"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_value_is_rejected_without_being_quoted() {
    let world = World::new().await;
    world.send("1").await;
    let server = Server::start(|_| Some(("200 OK".into(), String::new())));
    let url = server.url().replace("//", "//app:S3CRET@");

    for (secrets, headers, expected) in [
        ("S3CRETAA", "", "secret 1 of VTQ_URL_SECRET is invalid: it must be whsec_"),
        ("whsec_", "", "secret 1 of VTQ_URL_SECRET"),
        ("whsec_S3CRETAA,whsec_S3CRETAA", "", "Separate several secrets with spaces"),
        ("whsec_S3CRETAA whsec_S3CRET!", "", "secret 2 of VTQ_URL_SECRET"),
        ("", "A: b\nS3CRET", "line 2 of VTQ_URL_HEADERS is invalid"),
        ("", "Bearer S3CRET: x", "must be one word"),
        ("", "X-Key:", "printable ASCII"),
        ("", "X-Key: S3CRETé", "printable ASCII"),
        ("", "Webhook-Id: S3CRET", "vtq sets"),
        ("", "Authorization: S3CRET", "remove one of them"),
    ] {
        let ended = run(&world, "q", ["--url", &url], secrets, headers).await;

        assert_eq!(ended.code, Some(2), "{}", ended.stderr);
        assert!(ended.stderr.contains(expected) && !ended.stderr.contains("S3CRET"), "{}", ended.stderr);
    }
    assert!(server.requests().is_empty());
}
