//! Each place for a secret gets its own marker. After ordinary failures, no output and no table has any of them.

use std::io::{Read, Write};
use std::net::TcpStream;

use nix::sys::signal::Signal;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message;
use vtq_tests::{own_cluster, wait_until};

use crate::server::Server;
use crate::worker::{LIMIT, Worker, World};

const TOKEN: &str = "MK_TOKEN";
/// The key of a signature is base64, which has no underscore.
const SIGNING_KEY: &str = "MKxSIGNATURE";
const HEADERS: &str = "X-Key: MK_HEADER\nX-Token: Bearer MK_BEARER";
const COMMANDS: [&str; 14] = [
    "migrate",
    "queues",
    "doctor",
    "status",
    "maintain",
    "audit",
    "token list",
    "schedule list",
    "send missing 1",
    "messages q",
    "dlq list q",
    "explain q/1",
    "attempts q/1",
    "search 1",
];
const PAGES: [&str; 8] = [
    "/",
    "/metrics",
    "/readyz",
    "/workers",
    "/q/q/dead",
    "/q/q/1",
    "/q/alerts/1?message=show",
    "/api/v1/queues/q/dead-letters",
];

/// Starts the program with its most detailed log.
fn start(world: &World, database: &str, line: &str, variables: &[(&str, &str)]) -> Worker {
    let mut command = world.vtq(&line.split(' ').collect::<Vec<_>>());
    command.arg("-vv").env("DATABASE_URL", database).env("VTQ_TOKEN", TOKEN);
    command.env("VTQ_URL_SECRET", format!("whsec_{SIGNING_KEY}")).env("VTQ_URL_HEADERS", HEADERS);
    Worker::start(command.envs(variables.iter().copied()))
}

async fn output_of(process: Worker) -> String {
    let ended = process.ended().await;
    assert!(!ended.stderr.contains("Usage:"), "{}", ended.stderr);
    ended.stdout + &ended.stderr
}

/// Returns the output of the commands, and the log and the pages of `vtq serve`.
async fn inspect(world: &World, database: &str) -> String {
    let mut output = String::new();
    for line in COMMANDS {
        output += &output_of(start(world, database, line, &[])).await;
    }
    let server = start(world, database, "serve 127.0.0.1:0 --allow read,act", &[]);
    let address = server.http_address().await;
    for (path, token) in PAGES.map(|path| (path, TOKEN)).into_iter().chain([("/?token=MK_WRONG", "MK_WRONG")])
    {
        let mut stream = TcpStream::connect(&address).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\r\n")
            .unwrap();
        stream.read_to_string(&mut output).unwrap();
    }
    server.signal(Signal::SIGTERM);
    output + &output_of(server).await
}

#[track_caller]
fn assert_no_marker(output: &str) {
    let leaks: Vec<_> =
        output.lines().filter(|line| line.contains("MK_") || line.contains(SIGNING_KEY)).collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_receivers_and_handlers_reveal_no_secret() {
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    let client = world.db.client().await;
    let setup = r#"SELECT vtq.create_queue('alerts', '{"max_attempts": 1}'),
        vtq.set_queue('q', '{"on_dead": {"queue": "alerts", "chat": true}}'), vtq.send('q', '1')"#;
    client.batch_execute(setup).await.unwrap();
    let receiver = Server::start(|request| {
        let token = request.header("x-token")?.trim_start_matches("Bearer ");
        let known = [request.header("authorization")?, request.header("x-key")?, token, SIGNING_KEY];
        let quoted = format!("no route for {} with {known:?}", request.line);
        Some(("404 Not Found".into(), quoted.replace('&', "&amp;").replace('/', r"\/").replace('_', "&#95;")))
    });
    let collector = Server::start(|_| Some(("200 OK".into(), String::new())));
    let endpoint = collector.url_of("");
    let database = world.db.url();
    let mut output = String::new();

    for queue in ["q", "alerts"] {
        let url = receiver
            .url_of(&format!("/MK_PATH/{queue}?v=1&key=MK_QUERY"))
            .replace("//", "//app:MK_PASSWORD@");
        let line = format!("start --queues {queue} --once --http 127.0.0.1:0");
        let variables = [("VTQ_URL", url.as_str()), ("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)];
        output += &output_of(start(&world, database, &line, &variables)).await;
    }
    let exports = collector
        .requests()
        .into_iter()
        .map(|request| ExportTraceServiceRequest::decode(&*request.bytes).unwrap());
    let traces = format!("{:#?}", exports.collect::<Vec<_>>());
    assert!(traces.contains("process q") && traces.contains("process alerts"), "{traces}");
    output += &traces;
    output += &inspect(&world, database).await;
    world.send("2").await;
    let _failing = world.start(&["--pipe", "echo MK_PRINTED >&2; exit 1"]);
    wait_until(LIMIT, "the report", async || {
        world.count("vtq._worker WHERE unavailable_handlers ? 'q'").await == 1
    })
    .await;
    // Only the roles of a queue can read its attempts, which have what its handler has printed.
    let tables =
        "SELECT string_agg(query_to_xml('TABLE ' || oid::regclass, true, false, '')::text, '') FROM pg_class
        WHERE relnamespace = 'vtq'::regnamespace AND relkind = 'r' AND relname NOT IN ('q', 'q_attempts')";
    output += client.query_one(tables, &[]).await.unwrap().get(0);

    assert_eq!(world.count("vtq.alerts_dlq WHERE message ->> 'text' LIKE '%no route for%'").await, 1);
    assert_no_marker(&output.replace("&amp;", "&").replace("&#95;", "_"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_database_password_is_never_shown() {
    let world = World::new().await;
    let cluster = own_cluster(|builder| builder);
    let database =
        format!("postgres://app:MK_DATABASE@127.0.0.1:{}/postgres?sslmode=disable", cluster.port());

    let mut output = inspect(&world, &database).await;
    output += &output_of(start(&world, &database, "start --queues q --once --exec true", &[])).await;
    output += &output_of(start(&world, &database.replace("sslmode", "ssl_mood"), "queues", &[])).await;
    output += &output_of(start(&world, &database.replace("postgres:", "mysql:"), "queues", &[])).await;

    assert!(output.contains("password authentication failed"), "{output}");
    assert_no_marker(&output);
}
