//! `--url`: the request, what a response means, and secrets in the address.

use std::time::{Duration, SystemTime};

use crate::server::Server;
use crate::worker::{Worker, World};

/// A server that answers with what the message says: it is the status line, and headers if it has more lines.
fn echo() -> Server {
    Server::start(|request| {
        let text: String = serde_json::from_str(&request.body).unwrap();
        Some((text.replace('\n', "\r\n"), format!("answer to {}", &text[..3])))
    })
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn message_is_posted_with_its_metadata() {
    let world = World::new().await;
    let body = r#"{"n": 12345678901234567890.120, "t": "é"}"#;
    let id = world.send_with(body, Some(r#"{"who": "Zoë 😀"}"#)).await;
    let server = Server::start(|_| Some(("204 No Content".into(), String::new())));

    let ended = world.once(&["--url", &server.url()]).await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(world.fate(id).await, "done");
    let request = server.requests().remove(0);
    assert_eq!(request.line, "POST /hook HTTP/1.1");
    assert_eq!(request.body, body);
    for (name, value) in [
        ("content-type", "application/json"),
        ("vtq-msg-id", id.to_string().as_str()),
        ("vtq-read-ct", "1"),
        ("vtq-attempt", "1"),
        ("vtq-max-attempts", "10"),
        ("vtq-queue", "q"),
        ("vtq-headers", r#"{"who": "Zo\u00eb \ud83d\ude00"}"#),
    ] {
        assert_eq!(request.header(name), Some(value), "{name}");
    }
    assert!(request.header("user-agent").is_some_and(|agent| agent.starts_with("vtq/")));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_determines_the_outcome() {
    let world = World::new().await;
    let statuses =
        [200, 202, 400, 410, 422, 401, 403, 404, 405, 408, 409, 413, 415, 425, 429, 431, 451, 500, 503, 520];
    let mut ids = Vec::new();
    for status in statuses {
        ids.push(world.send(&quoted(&format!("{status} Whatever"))).await);
    }

    world.once(&["--url", &echo().url()]).await;

    for (id, status) in ids.into_iter().zip(statuses) {
        match status {
            200..=299 => assert_eq!(world.fate(id).await, "done", "{status}"),
            400 | 410 | 422 => {
                assert_eq!(world.fate(id).await, "dead", "{status}");
                assert_eq!(world.attempt(id).await["outcome"], "permanent", "{status}");
            }
            _ => {
                world.assert_due(id, 1, 6).await;
                let attempt = world.attempt(id).await;
                assert_eq!(attempt["error_class"], format!("HTTP {status}"));
                assert_eq!(attempt["error_code"], format!("http-{status}"));
                assert_eq!(attempt["error_message"], format!("answer to {status}"));
            }
        }
    }
}

/// In a peer a receiver that answered 404 while it was deployed cost a thousand messages.
#[tokio::test(flavor = "multi_thread")]
async fn final_statuses_are_configurable() {
    let world = World::new().await;
    let gone = world.send(&quoted("404 Not Found")).await;
    let wrong = world.send(&quoted("400 Bad Request")).await;

    world.once(&["--url", &echo().url(), "--final", "404,500-599"]).await;

    assert_eq!(world.fate(gone).await, "dead");
    world.assert_due(wrong, 1, 6).await;
    for (statuses, words) in
        [("404,gone", "\"gone\" is not an HTTP status"), ("200-299", "2xx means success")]
    {
        let ended = world.once(&["--url", "http://127.0.0.1:1/", "--final", statuses]).await;
        assert_eq!(ended.code, Some(2), "{}", ended.stderr);
        assert!(ended.stderr.contains(words), "{}", ended.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_response_is_not_a_success() {
    let world = World::new().await;
    let id = world.send("1").await;
    // Longer by its header than it is, as when the receiver was stopped in the middle of its answer.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = std::io::Read::read(&mut stream, &mut [0; 4096]);
            let _ = std::io::Write::write_all(
                &mut stream,
                b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{\"do",
            );
        }
    });

    world.once(&["--url", &url]).await;

    world.assert_due(id, 1, 6).await;
    let attempt = world.attempt(id).await;
    assert_eq!(attempt["error_class"], "answer broke off");
}

#[tokio::test(flavor = "multi_thread")]
async fn response_that_quotes_the_url_reveals_no_secret() {
    let world = World::new().await;
    let id = world.send("1").await;
    let server =
        Server::start(|request| Some(("404 Not Found".into(), format!("no route: {}", request.line))));

    world.once(&["--url", &format!("{}/T0KEN?key=S3CRET", server.url())]).await;

    let attempt = world.attempt(id).await.to_string();
    assert!(attempt.contains("no route: POST …"), "{attempt}");
    assert!(!attempt.contains("T0KEN") && !attempt.contains("S3CRET"), "{attempt}");
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_is_honored_in_both_forms() {
    let world = World::new().await;
    let date = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(2000));
    let seconds = world.send(&quoted("503 Busy\nRetry-After: 1000")).await;
    let dated = world.send(&quoted(&format!("429 Slow Down\nRetry-After: {date}"))).await;
    let garbled = world.send(&quoted("503 Busy\nRetry-After: soon")).await;
    let forbidden = world.send(&quoted("403 Forbidden\nretry-after: 1000")).await;
    let too_large = world.send(&quoted("413 Content Too Large\nRETRY-AFTER: 1000")).await;
    let endless = world.send(&quoted("503 Busy\nRetry-After: 999999999999")).await;

    world.once(&["--url", &echo().url()]).await;

    world.assert_due(seconds, 940, 1000).await;
    world.assert_due(dated, 1930, 2000).await;
    world.assert_due(garbled, 1, 6).await;
    world.assert_due(forbidden, 940, 1000).await;
    world.assert_due(too_large, 940, 1000).await;
    world.assert_due(endless, 86_000, 86_400).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_does_not_shorten_the_backoff() {
    let world = World::with_options(r#"{"backoff": {"kind": "fixed", "base": 1000}}"#).await;
    let date = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(300));
    let seconds = world.send(&quoted("503 Busy\nRetry-After: 1")).await;
    let dated = world.send(&quoted(&format!("503 Busy\nRetry-After: {date}"))).await;

    world.once(&["--url", &echo().url()]).await;

    world.assert_due(seconds, 790, 1150).await;
    world.assert_due(dated, 790, 1150).await;
}

const THROTTLED: &str = "429 Too Many Requests";

#[tokio::test(flavor = "multi_thread")]
async fn status_429_is_a_failure_that_uses_no_attempt() {
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    let id = world.send(&quoted(THROTTLED)).await;

    let ended = world.once(&["--url", &echo().url()]).await;

    assert_eq!(world.count("vtq.q WHERE read_ct = 1 AND refunded_ct = 1").await, 1);
    let attempt = world.attempt(id).await;
    assert_eq!([&attempt["outcome"], &attempt["error_class"]], ["deferred", "HTTP 429"]);
    assert!(ended.stderr.contains("HTTP 429, retry"), "{}", ended.stderr);
    assert!(ended.stderr.contains("0 done, 1 retried"), "{}", ended.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_429_uses_an_attempt_from_the_300th_delivery() {
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    let ids = [world.send(&quoted(THROTTLED)).await, world.send(&quoted(THROTTLED)).await];
    let deliver = "UPDATE vtq.q SET read_ct = 297 + msg_id, refunded_ct = 297 + msg_id";
    world.client.batch_execute(deliver).await.unwrap();

    world.once(&["--url", &echo().url()]).await;

    assert_eq!(world.attempt(ids[0]).await["outcome"], "deferred");
    assert_eq!(world.attempt(ids[1]).await["outcome"], "failed");
    assert_eq!(world.fate(ids[1]).await, "dead");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_429_can_be_final() {
    let world = World::new().await;
    let id = world.send(&quoted(THROTTLED)).await;

    world.once(&["--url", &echo().url(), "--final", "4xx"]).await;

    assert_eq!(world.attempt(id).await["outcome"], "permanent");
}

#[tokio::test(flavor = "multi_thread")]
async fn redirect_is_not_followed() {
    let world = World::new().await;
    let elsewhere = echo();
    let id = world.send(&quoted(&format!("302 Found\nLocation: {}?S3CRET", elsewhere.url()))).await;

    world.once(&["--url", &echo().url()]).await;

    assert!(elsewhere.requests().is_empty());
    let attempt = world.attempt(id).await;
    let message = attempt["error_message"].as_str().unwrap();
    assert!(message.contains("redirects are not followed") && !message.contains("S3CRET"), "{message}");
    world.assert_due(id, 1, 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beginning_of_a_long_response_is_kept() {
    let world = World::new().await;
    let id = world.send("1").await;
    let body = format!("first words {}", "é".repeat(1_000_000));
    let server = Server::start(move |_| Some(("500 Oops".into(), body.clone())));

    world.once(&["--url", &server.url()]).await;

    let message = world.attempt(id).await["error_message"].as_str().unwrap().to_owned();
    assert!(message.starts_with("first words é") && message.ends_with('é'), "{message}");
    assert_eq!(message.len(), 4096);
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_server_causes_a_retry() {
    let world = World::new().await;
    let id = world.send("1").await;
    // Port 1 is nobody's.
    world.once(&["--url", "http://user:S3CRET@127.0.0.1:1/S3CRET?key=S3CRET"]).await;

    let attempt = world.attempt(id).await;
    assert_eq!(attempt["error_class"], "cannot connect");
    assert_eq!(attempt["error_code"], "http-connect");
    assert!(attempt["error_message"].as_str().unwrap().contains("onnection refused"), "{attempt}");
    assert!(!attempt.to_string().contains("S3CRET"), "{attempt}");
    world.assert_due(id, 1, 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_never_responds_causes_a_timeout() {
    let world = World::with_options(r#"{"timeout": 0.3}"#).await;
    let id = world.send("1").await;
    let server = Server::start(|_| None);

    world.once(&["--url", &server.url()]).await;

    let attempt = world.attempt(id).await;
    assert_eq!(attempt["outcome"], "timed_out");
    let detail = format!("http://127.0.0.1:{} did not respond to the request", server.port);
    assert_eq!(attempt["error_detail"], detail);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_is_checked() {
    let world = World::new().await;
    let id = world.send("1").await;
    let (server, certificate) = Server::start_tls(|_| Some(("200 OK".into(), String::new())));
    std::fs::write(world.path("trusted.pem"), certificate).unwrap();
    let url = format!("https://localhost:{}/hook", server.port);
    let once = ["--queues", "q", "--once", "--url", &url];

    Worker::start(&mut world.command(&once)).ended().await;

    assert!(server.requests().is_empty());
    let attempt = world.attempt(id).await;
    assert_eq!(attempt["error_class"], "cannot connect");
    assert!(attempt["error_message"].as_str().unwrap().contains("certificate"), "{attempt}");

    world.client.execute("SELECT vtq.run_now('q', $1)", &[&id]).await.unwrap();
    Worker::start(world.command(&once).env("SSL_CERT_FILE", "trusted.pem")).ended().await;

    assert_eq!(world.fate(id).await, "done");
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_http_needs_no_certificates_on_the_machine() {
    let world = World::new().await;
    let id = world.send("1").await;
    let server = Server::start(|_| Some(("200 OK".into(), String::new())));

    let mut command = world.command(&["--queues", "q", "--once", "--url", &server.url()]);
    Worker::start(command.env("SSL_CERT_FILE", "none").env("SSL_CERT_DIR", "none")).ended().await;

    assert_eq!(world.fate(id).await, "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_of_the_environment_is_used() {
    let world = World::new().await;
    let id = world.send("1").await;
    let proxy = Server::start(|_| Some(("200 OK".into(), String::new())));

    let mut command = world.command(&["--queues", "q", "--once", "--url", "http://nowhere.example/hook"]);
    Worker::start(command.env("http_proxy", format!("http://127.0.0.1:{}", proxy.port))).ended().await;

    assert_eq!(world.fate(id).await, "done");
    assert_eq!(proxy.requests()[0].line, "POST http://nowhere.example/hook HTTP/1.1");
}

#[tokio::test(flavor = "multi_thread")]
async fn url_credentials_reach_only_the_server() {
    let world = World::new().await;
    let id = world.send("1").await;
    let server = Server::start(|_| Some(("500 Oops".into(), String::new())));
    let url = format!("http://user:S3CRET@127.0.0.1:{}/hook?key=S3CRET", server.port);

    let mut command = world.command(&["--queues", "q", "--once", "-vvv"]);
    let ended = Worker::start(command.env("VTQ_URL", url).env("RUST_LOG", "trace")).ended().await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let request = server.requests().remove(0);
    assert_eq!(request.line, "POST /hook?key=S3CRET HTTP/1.1");
    // user:S3CRET
    assert_eq!(request.header("authorization"), Some("Basic dXNlcjpTM0NSRVQ="));
    let attempt = world.attempt(id).await.to_string();
    for text in [&ended.stderr, &ended.stdout, &attempt] {
        assert!(!text.contains("S3CRET") && !text.contains("dXNlcjpTM0NSRVQ="), "{text}");
    }
}
