//! Telemetry never stops a message or a worker, and the exporter follows the `OTEL_*` variables.

use std::fs;

use serde_json::{Value, json};

use crate::server::Server;
use crate::worker::{Ended, Worker, World};

const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn accept(_: &crate::server::Request) -> Option<(String, String)> {
    Some(("200 OK".into(), String::new()))
}

/// Processes one message with these variables, and checks that it succeeds.
async fn process_with(world: &World, variables: &[(&str, &str)]) -> Ended {
    let id = world.send("7").await;
    let mut command = world.command(&["--queues", "q", "--exec", "true", "--once"]);
    let ended = Worker::start(command.envs(variables.iter().copied())).ended().await;
    assert_eq!((ended.code, &*world.fate(id).await), (Some(0), "done"), "{variables:?}: {}", ended.stderr);
    ended
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_trace_header_causes_one_warning_and_the_message_is_delivered() {
    let world = World::new().await;
    let hook = Server::start(accept);
    let long = (0..30).map(|n| format!("k{n}={}", "x".repeat(100))).collect::<Vec<_>>().join(",");
    let invalid = [json!("shop=1\n"), json!("shop=é"), json!("no pair"), json!(7), json!(long)];
    for state in invalid.iter().chain([&json!("shop=1, till=2")]) {
        world
            .send_with("7", Some(&json!({"traceparent": TRACEPARENT, "tracestate": state}).to_string()))
            .await;
    }
    world.send_with("7", Some(r#"{"traceparent": "00-\r\n", "baggage": "a=\r\n"}"#)).await;

    let mut command = world.command(&["--queues", "q: 1", "--once", "--url", &hook.url()]);
    let ended = Worker::start(&mut command).ended().await;

    assert_eq!(world.count("vtq.q_archive").await, 7, "{}", ended.stderr);
    let requests = hook.requests();
    let sent: Vec<_> =
        requests.iter().map(|one| (one.header("traceparent"), one.header("tracestate"))).collect();
    assert_eq!(sent[..5], [(Some(TRACEPARENT), None); 5]);
    assert_eq!(sent[5..], [(Some(TRACEPARENT), Some("shop=1,till=2")), (None, None)]);
    assert_eq!(ended.stderr.matches("header is invalid").count(), 1, "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_baggage_is_omitted_and_other_headers_are_kept() {
    let world = World::new().await;
    let hook = Server::start(accept);
    let headers =
        json!({"tenant": 1, "Baggage": "x".repeat(200_000), "traceparent": TRACEPARENT}).to_string();
    for handler in [["--url", &hook.url()], ["--exec", "echo $VTQ_HEADERS $TRACEPARENT > seen"]] {
        let id = world.send_with("7", Some(&headers)).await;

        let ended = world.once(&handler).await;

        assert_eq!(world.fate(id).await, "done", "{}", ended.stderr);
        assert!(ended.stderr.contains("telemetry headers are omitted"), "{}", ended.stderr);
    }
    assert_eq!(world.words("seen"), [r#"{"tenant":1}"#, TRACEPARENT]);
    assert_eq!(hook.requests()[0].header("vtq-headers"), Some(r#"{"tenant":1}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn vtq_send_omits_an_invalid_tracestate() {
    let world = World::new().await;

    let mut send = world.vtq(&["send", "q", "7"]);
    assert!(
        send.env("TRACEPARENT", TRACEPARENT).env("TRACESTATE", "a=1\n").output().unwrap().status.success()
    );

    let headers: Value = world.client.query_one("SELECT headers FROM vtq.q", &[]).await.unwrap().get(0);
    assert_eq!(headers, json!({"traceparent": TRACEPARENT}));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_variable_causes_a_warning_and_the_worker_runs() {
    let world = World::new().await;
    let collector = Server::start(accept);
    for invalid in [
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://["),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", "missing.pem"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "99999999999999"),
    ] {
        let ended =
            process_with(&world, &[("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url_of("")), invalid]).await;

        assert!(ended.stderr.contains(invalid.0), "{}", ended.stderr);
    }
    assert_eq!(collector.requests().len(), 2, "only the invalid endpoint turns tracing off");
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_are_exported_with_a_timeout_of_zero_and_empty_variables() {
    let world = World::new().await;
    let collector = Server::start(accept);
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.url_of("")),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "0"),
        ("OTEL_SERVICE_NAME", ""),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
        ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b"),
    ];

    process_with(&world, &variables).await;
    process_with(&world, &[variables[0], ("OTEL_TRACES_EXPORTER", "NONE")]).await;

    let requests = collector.requests();
    assert_eq!(requests.len(), 1);
    assert_eq!(requests[0].header("api-key"), Some("a b"));
    assert!(!requests[0].body.contains("unknown_service"), "{}", requests[0].body);
}

#[tokio::test(flavor = "multi_thread")]
async fn collector_is_reached_with_its_certificate_and_a_client_certificate() {
    let world = World::new().await;
    let client = rcgen::generate_simple_self_signed(["worker".to_owned()]).unwrap();
    let (collector, certificate) = Server::start_mutual_tls(Some(client.cert.der().clone()), accept);
    fs::write(world.path("ca.pem"), certificate).unwrap();
    fs::write(world.path("client.pem"), client.cert.pem()).unwrap();
    fs::write(world.path("client.key"), client.signing_key.serialize_pem()).unwrap();
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*format!("https://localhost:{}", collector.port)),
        ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "client.pem"),
        ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", "client.key"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", "ca.pem"),
    ];

    let untrusted = process_with(&world, &variables[..3]).await;
    assert!(untrusted.stderr.contains("spans cannot be sent"), "{}", untrusted.stderr);
    assert_eq!(collector.requests().len(), 0);

    let trusted = process_with(&world, &variables).await;
    assert_eq!(collector.requests().len(), 1, "{}", trusted.stderr);
}
