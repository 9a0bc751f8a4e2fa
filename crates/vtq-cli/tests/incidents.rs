//! Stages incidents, and checks that `vtq doctor` names each cause and that a shipped alert fires.
//!
//! It needs `promtool`, jq and curl, so it runs only by name: `cargo test --test incidents`.

#![allow(clippy::unwrap_used, missing_docs)]

#[allow(dead_code)]
#[path = "start/server.rs"]
mod server;
#[path = "incidents/teams.rs"]
mod teams;
#[allow(dead_code)]
#[path = "start/worker.rs"]
mod worker;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tokio_postgres::Client;
use vtq_tests::{Frozen, connect, install, own_cluster, wait_until};

use crate::worker::{LIMIT, Worker, World};

/// A queue in trouble, the cause that doctor must name, its state in `/metrics`, and the alert that must fire.
const INCIDENTS: [(&str, &str, &str, &str); 6] = [
    ("keyed", "no worker is running, and it has 3 messages ready", "no_worker", "VtqNoWorker"),
    ("outage", "the circuit breaker is open", "breaker_open", "VtqCircuitBreakerOpen"),
    ("failing", "attempts failed", "failing", "VtqMostRunsFail"),
    ("kinds", r#"attempts of kind "sync" failed"#, "failing", "VtqKindFails"),
    ("expiring", "messages are expiring", "falling_behind", "VtqMessagesExpire"),
    ("unreadable", "it is unreadable", "unreadable", "VtqQueueUnreadable"),
];

struct Stage {
    world: World,
    url: String,
    client: Client,
}

impl Stage {
    fn vtq(&self, args: &[&str]) -> Worker {
        Worker::start(self.world.vtq(args).env("DATABASE_URL", &self.url))
    }

    async fn sql(&self, sql: &str) {
        self.client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    async fn until(&self, condition: &str) {
        let query = format!("SELECT ({condition}) IS TRUE");
        wait_until(LIMIT, condition, async || self.client.query_one(&query, &[]).await.unwrap().get(0)).await;
    }

    /// Creates a queue, and waits until a worker with this handler and one slot has registered.
    async fn worker(&self, queue: &str, options: &str, handler: &str) -> Worker {
        self.sql(&format!("SELECT vtq.create_queue('{queue}', '{options}')")).await;
        let url = format!("{}?application_name={queue}", self.url);
        let worker = self.vtq(&[
            "start",
            "--database-url",
            &url,
            "--queues",
            &format!("{queue}: 1"),
            "--exec",
            handler,
        ]);
        self.until(&format!("EXISTS (SELECT FROM vtq.workers() WHERE queues = '{{{queue}}}')")).await;
        worker
    }

    async fn send(&self, queue: &str, count: u32, arguments: &str) {
        self.sql(&format!(
            "SELECT vtq.send('{queue}', '1'{arguments}) FROM generate_series(1, {count}) AS n"
        ))
        .await;
    }

    async fn kill_all_workers_and_send_keyed_messages(&self) {
        drop(self.worker("keyed", "{}", "true").await);
        self.until("NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'keyed')").await;
        // This skips the two minutes after which a worker without a heartbeat counts as lost.
        self.sql(
            "UPDATE vtq._worker SET heartbeat_at = heartbeat_at - interval '2 min' WHERE queues = '{keyed}'",
        )
        .await;
        self.send("keyed", 3, ", group_key => n::text").await;
    }

    async fn fail_every_attempt(&self, queue: &str, options: &str) -> Worker {
        let worker = self.worker(queue, options, "echo bank is down >&2; exit 1").await;
        self.send(queue, 30, "").await;
        worker
    }

    async fn fail_one_kind_of_twelve(&self) -> Worker {
        let worker = self.worker("kinds", "{}", "case $VTQ_HEADERS in *sync*) exit 1; esac").await;
        let kind = "CASE n % 12 WHEN 1 THEN 'sync' ELSE 'kind ' || n % 12 END";
        self.send("kinds", 72, &format!(", jsonb_build_object('vtq_kind', {kind})")).await;
        worker
    }

    /// The handler takes so long that most messages expire while they wait.
    async fn let_messages_expire(&self) -> Worker {
        let worker = self.worker("expiring", "{}", "sleep 1").await;
        self.send("expiring", 20, ", expires_at => clock_timestamp() + interval '500 ms'").await;
        worker
    }

    /// Returns the session that has locked the table.
    async fn lock_a_queue(&self) -> Client {
        self.sql("SELECT vtq.create_queue('unreadable')").await;
        let session = connect(&self.url).await;
        session.batch_execute("BEGIN; LOCK TABLE vtq.unreadable").await.unwrap();
        session
    }
}

fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = String::new();
    stream
        .write_all(
            format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer shared\r\n\r\n")
                .as_bytes(),
        )
        .unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Returns the samples of `/metrics` by series.
fn scrape(address: SocketAddr) -> BTreeMap<String, String> {
    let response = get(address, "/metrics");
    let samples = response.lines().filter(|line| line.starts_with("vtq_"));
    samples
        .map(|line| line.rsplit_once(' ').unwrap())
        .map(|(series, value)| (series.into(), value.into()))
        .collect()
}

/// Builds promtool's input: a sample per scrape and minute. The last scrape then repeats for ten minutes.
fn input_series(scrapes: &[BTreeMap<String, String>]) -> Vec<Value> {
    let last = scrapes.last().unwrap();
    let series = |name: &String| {
        let all = scrapes.iter().chain(std::iter::repeat_n(last, 10));
        let values: Vec<&str> = all.map(|scrape| scrape.get(name).map_or("_", String::as_str)).collect();
        json!({"series": name, "values": values.join(" ")})
    };
    last.keys().map(series).collect()
}

/// Expects this many firing alerts with these labels after ten minutes.
fn firing(labels: &str, count: u32) -> Value {
    firing_after("10m", labels, count)
}

fn firing_after(time: &str, labels: &str, count: u32) -> Value {
    json!({
        "expr": format!(r#"count(ALERTS{{alertstate="firing",{labels}}}) or vector(0)"#),
        "eval_time": time,
        "exp_samples": [{"labels": "{}", "value": count}],
    })
}

fn assert_alerts(world: &World, scrapes: &[BTreeMap<String, String>], expected: &[Value]) {
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/prometheus/alerts.yml");
    let test = json!({"interval": "1m", "input_series": input_series(scrapes), "promql_expr_test": expected});
    let file = world.path("test.yml");
    std::fs::write(&file, json!({"rule_files": [rules], "tests": [test]}).to_string()).unwrap();

    let ran = Command::new("promtool").args(["test", "rules"]).arg(file).output();

    let ran = ran.expect("promtool is required: apt-get install prometheus");
    let printed = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    assert!(ran.status.success(), "{printed}\n{:#?}", scrapes.last());
}

fn has_state(scrape: &BTreeMap<String, String>, queue: &str, state: &str) -> bool {
    let labels = [format!(r#"queue="{queue}""#), format!(r#"state="{state}""#)];
    scrape.iter().any(|(series, value)| {
        series.starts_with("vtq_health{")
            && labels.iter().all(|label| series.contains(label))
            && value.parse() == Ok(1.0)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_each_incident_and_an_alert_fires() {
    // Doctor reports a server that is not durable, which would hide the exit code of an incident.
    let cluster = own_cluster(|builder| builder.durable());
    install(&cluster.url()).await;
    let stage =
        Stage { world: World::new().await, url: cluster.url(), client: connect(&cluster.url()).await };
    let server = stage.vtq(&["serve", "127.0.0.1:0"]);
    let address = server.http_address().await.parse().unwrap();
    let _healthy = stage.worker("healthy", "{}", "true").await;
    stage.send("healthy", 10, ", group_key => n::text").await;
    stage.until("NOT EXISTS (SELECT FROM vtq.healthy)").await;
    wait_until(LIMIT, "a scrape of the healthy queue", async || {
        has_state(&scrape(address), "healthy", "healthy")
    })
    .await;

    let mut scrapes = vec![scrape(address)];
    let ended = stage.vtq(&["doctor"]).ended().await;
    assert!(ended.code == Some(0) && ended.stdout.contains("no problems found"), "{ended:?}");
    assert_alerts(&stage.world, &scrapes, &[firing("", 0)]);

    stage.kill_all_workers_and_send_keyed_messages().await;
    let _outage = stage.fail_every_attempt("outage", "{}").await;
    let _failing = stage.fail_every_attempt("failing", r#"{"circuit_breaker": false}"#).await;
    let _kinds = stage.fail_one_kind_of_twelve().await;
    let _expiring = stage.let_messages_expire().await;
    let _lock = stage.lock_a_queue().await;
    // The server caches a slow snapshot for longer, so it is scraped only after all incidents have developed.
    for (queue, _, state, _) in INCIDENTS {
        stage.until(&format!("SELECT state = '{state}' FROM vtq.health('{queue}')")).await;
    }
    let shows_all = async || {
        let scrape = scrape(address);
        let is_complete = INCIDENTS.iter().all(|(queue, _, state, _)| has_state(&scrape, queue, state));
        scrapes.extend(is_complete.then_some(scrape));
        is_complete
    };
    wait_until(2 * LIMIT, "a scrape of all incidents", shows_all).await;

    let mut expected = vec![
        firing(r#"queue="healthy""#, 0),
        firing(r#"queue="kinds",kind="sync""#, 1),
        firing(r#"queue="kinds",alertname="VtqMostRunsFail""#, 0),
    ];
    for (queue, cause, _, alert) in INCIDENTS {
        let ended = stage.vtq(&["doctor", queue]).ended().await;

        let is_named = ended
            .stdout
            .lines()
            .any(|line| line.contains(&format!("queue {queue}: ")) && line.contains(cause));
        assert!(ended.code == Some(1) && is_named, "{queue}: {ended:?}");
        expected.push(firing(&format!(r#"queue="{queue}",alertname="{alert}""#), 1));
    }
    let ended = stage.vtq(&["doctor", "healthy"]).ended().await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert_alerts(&stage.world, &scrapes, &expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_database_raises_an_alert_within_two_minutes_and_no_view_shows_it_as_healthy() {
    let cluster = own_cluster(|builder| builder.durable());
    install(&cluster.url()).await;
    let stage =
        Stage { world: World::new().await, url: cluster.url(), client: connect(&cluster.url()).await };
    stage.sql("SELECT vtq.create_queue('orders')").await;
    // One server is only scraped, and the other only has visitors.
    let servers = [(); 2].map(|()| stage.vtq(&["serve", "127.0.0.1:0", "--token", "shared"]));
    let scraped = servers[0].http_address().await.parse().unwrap();
    let visited = servers[1].http_address().await.parse().unwrap();
    let is_well = async || {
        has_state(&scrape(scraped), "orders", "healthy")
            && get(visited, "/").contains("No queue needs attention")
    };
    wait_until(LIMIT, "a healthy queue", is_well).await;
    let mut scrapes = vec![scrape(scraped)];

    let frozen = Frozen::new(&cluster).await;

    scrapes.extend([scrape(scraped), scrape(scraped)]);
    for scrape in &scrapes[1..] {
        assert_eq!(Vec::from_iter(scrape.keys()), [r#"vtq_shard_up{shard="0"}"#, "vtq_up"]);
    }
    let alert = r#"alertname="VtqAway""#;
    assert_alerts(&stage.world, &scrapes, &[firing_after("0m", alert, 0), firing_after("2m", alert, 1)]);
    let is_reported = async || get(visited, "/").contains("The database is unavailable");
    wait_until(4 * LIMIT, "the overview to report the outage", is_reported).await;
    assert!(get(scraped, "/livez").ends_with("ok\n"));
    drop(frozen);
    wait_until(2 * LIMIT, "the end of the outage", is_well).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_warnings_of_doctor_raise_one_alert_each() {
    let world = World::new().await;
    let problems = r#"
        SELECT vtq.create_queue('photos'), vtq.create_queue('idle'), vtq.pause('idle'), vtq.send('q', '1');
        SELECT vtq.create_queue('held'), vtq.pause('held'), vtq.send('held', '1');
        SELECT vtq.schedule_add('hourly', '0 * * * *', 'q', '{}');
        SELECT vtq.fan_out('photos', '{1}', on_success => '{"queue": "q", "message": 1}');
        SELECT vtq.ack_one('photos', msg_id, read_ct) FROM vtq.read('photos');
        UPDATE vtq._schedule SET added_at = now() - interval '1 day', due_at = now() - interval '1 h';
        UPDATE vtq._batch SET created_at = now() - interval '1 h', sealed_at = now() - interval '1 h';
        UPDATE vtq._batch_count SET counted_at = now() - interval '1 h';
        SELECT vtq.create_queue('broken');
        DROP TABLE vtq.broken_archive"#;
    world.client.batch_execute(problems).await.unwrap();
    let server = Worker::start(&mut world.vtq(&["serve", "127.0.0.1:0"]));
    let address = server.http_address().await.parse().unwrap();

    let mut last = BTreeMap::new();
    wait_until(LIMIT, "a scrape with the findings", async || {
        last = scrape(address);
        last.contains_key(r#"vtq_doctor_findings{code="queue.paused",severity="note",queue="idle"}"#)
    })
    .await;

    let expected = [
        firing(r#"code="schedule.no_worker",severity="ticket""#, 1),
        firing(r#"code="batch.not_finished",severity="ticket""#, 1),
        firing(r#"code="queue.paused",queue="held""#, 1),
        firing(r#"code="table.missing",severity="page""#, 1),
        // A note raises no alert, and a finding that has a specific rule raises only that one.
        firing(r#"queue="idle""#, 0),
        firing(r#"queue="q""#, 1),
    ];
    assert_alerts(&world, &[last], &expected);
}

/// Each queue's name, options and backlog: its size, the arguments of its sends, and its age.
const HEALTHY_QUEUES: [(&str, &str, u32, &str, &str); 10] = [
    ("newsletter", r#"{"rate": {"limit": 30, "interval": "1 min"}}"#, 1000, "", "30 min"),
    ("reports", r#"{"max_in_flight": 1}"#, 500, "", "30 min"),
    ("tenants", r#"{"exclusive_limit": 2}"#, 1000, ", exclusive_key => 'large'", "30 min"),
    ("ledger", "{}", 500, ", group_key => 'account'", "30 min"),
    (
        "partners",
        r#"{"key_rate": {"limit": 5, "interval": "10 s"}}"#,
        300,
        ", exclusive_key => 'api'",
        "30 min",
    ),
    ("indexing", "{}", 60, ", unique_key => (n % 20)::text", "0"),
    ("reminders", "{}", 60, ", delay => n * interval '1 s'", "0"),
    ("flaky", "{}", 60, "", "0"),
    ("trials", "{}", 60, "", "0"),
    ("ticks", "{}", 0, "", "0"),
];

#[tokio::test(flavor = "multi_thread")]
async fn ten_healthy_busy_queues_raise_no_warning_and_no_alert() {
    let cluster = own_cluster(|builder| builder.durable());
    install(&cluster.url()).await;
    let stage =
        Stage { world: World::new().await, url: cluster.url(), client: connect(&cluster.url()).await };
    for (queue, options, count, arguments, age) in HEALTHY_QUEUES {
        stage.sql(&format!("SELECT vtq.create_queue('{queue}', '{options}')")).await;
        stage.send(queue, count, arguments).await;
        let make_older = format!(
            "UPDATE vtq.{queue} SET enqueued_at = enqueued_at - a.age, ready_at = ready_at - a.age, vt = vt - a.age,
                arrives_at = arrives_at - a.age, lane_place = lane_place - extract(epoch FROM a.age) * 1e6
            FROM (SELECT interval '{age}') AS a (age)"
        );
        stage.sql(&make_older).await;
    }
    let sleeps_and_schedule = "SELECT vtq.schedule_add('tick', '* * * * * *', 'ticks', '1');
        SELECT vtq.fail('trials', msg_id, read_ct, '\"timeout\"', '10 min') FROM vtq.read('trials', qty => 6);
        SELECT vtq.suspend('trials', msg_id, read_ct, 'trial', 'sleep', '14 days') FROM vtq.read('trials', qty => 60)";
    stage.sql(sleeps_and_schedule).await;
    let queues = HEALTHY_QUEUES.map(|(queue, ..)| format!("{queue}: 3")).join("; ");
    // A tenth of the first attempts fails, in every queue.
    let handler = "sleep 0.5; case $VTQ_ATTEMPT/$VTQ_MSG_ID in 1/*7) exit 1; esac";
    let _worker = stage.vtq(&["start", "--queues", &queues, "--exec", handler]);
    stage.until("SELECT count(*) >= 55 FROM vtq.flaky_archive").await;
    stage.until("EXISTS (SELECT FROM vtq.ticks_archive) AND EXISTS (SELECT FROM vtq.flaky_attempts)").await;

    for _ in 0..5 {
        let ended = stage.vtq(&["doctor"]).ended().await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    let server = stage.vtq(&["serve", "127.0.0.1:0"]);
    let address = server.http_address().await.parse().unwrap();
    let mut last = BTreeMap::new();
    wait_until(LIMIT, "a scrape with the findings", async || {
        last = scrape(address);
        last.keys().any(|series| series.starts_with(r#"vtq_doctor_findings{code="queue.rate_limited""#))
    })
    .await;
    assert!(HEALTHY_QUEUES.iter().all(|(queue, ..)| has_state(&last, queue, "healthy")), "{last:#?}");
    assert_alerts(&stage.world, &[last], &[firing("", 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_of_another_database_silences_no_alert() {
    let samples = [
        (r#"vtq_oldest_ready_seconds{instance="eu",queue="orders"}"#, "9000"),
        (r#"vtq_paused{instance="eu",queue="orders"}"#, "0"),
        (r#"vtq_health{instance="us",queue="orders",state="healthy"}"#, "1"),
        (r#"vtq_health{instance="eu",queue="mail",state="failing"}"#, "1"),
        (r#"vtq_kind_failing{instance="us",queue="mail",kind="sync"}"#, "1"),
    ];
    let scrape = samples.map(|(series, value)| (series.to_owned(), value.to_owned())).into();

    let expected = [firing(r#"alertname="VtqMessagesWait""#, 1), firing(r#"alertname="VtqMostRunsFail""#, 1)];
    assert_alerts(&World::new().await, &[scrape], &expected);
}

/// Each try scrapes a new server, because a running one caches a slow result for longer than the test waits.
async fn scrape_schedules(stage: &Stage) -> BTreeMap<String, String> {
    let mut last = BTreeMap::new();
    wait_until(LIMIT, "a scrape with the schedules", async || {
        let server = stage.vtq(&["serve", "127.0.0.1:0"]);
        last = scrape(server.http_address().await.parse().unwrap());
        last.contains_key(r#"vtq_schedule_last_success_timestamp_seconds{schedule="minutely"}"#)
            && !last.keys().any(|series| series.contains("check.failed"))
    })
    .await;
    last
}

#[tokio::test(flavor = "multi_thread")]
async fn only_missed_and_dead_runs_raise_alerts_and_a_success_ends_them() {
    let cluster = own_cluster(|builder| builder);
    install(&cluster.url()).await;
    let stage =
        Stage { world: World::new().await, url: cluster.url(), client: connect(&cluster.url()).await };
    // No worker has run for three minutes. The nightly schedules were due at the beginning of that time.
    let outage = "SELECT vtq.create_queue('jobs'); SELECT vtq.send('jobs', '0', delay => '1 h', unique_key => 'k');
        SELECT vtq.schedule_add_v2(s.name, n.cron, 'jobs', s.exit::jsonb, missed => s.missed, unique_key => s.key)
        FROM to_char((now() - interval '3 min') AT TIME ZONE 'UTC', 'FMMI FMHH24 * * *') AS n (cron), (VALUES
            ('missed', '0', 'skip', NULL), ('dead', '65', 'once', NULL), ('paused', '0', 'skip', NULL),
            ('resumed', '0', 'skip', NULL), ('overlap', '0', 'once', 'k')
        ) AS s (name, exit, missed, key);
        SELECT vtq.schedule_add('minutely', '* * * * *', 'jobs', '0');
        UPDATE vtq._schedule SET next_at = date_trunc('minute', now() - interval '3 min'), due_at = now();
        SELECT vtq.schedule_pause('paused'), vtq.schedule_pause('resumed'), vtq.schedule_resume('resumed')";
    stage.sql(outage).await;
    let _worker = stage.worker("jobs", "{}", "exit $(cat)").await;
    stage.until("SELECT count(DISTINCT name) = 5 FROM vtq._tick").await;
    stage.until("SELECT count(outcome) = 3 FROM vtq.schedule_outcomes()").await;

    let during = scrape_schedules(&stage).await;

    for name in ["missed", "dead"] {
        assert_eq!(
            during[&format!(
                r#"vtq_doctor_findings{{code="schedule.run_{name}",severity="warning",schedule="{name}"}}"#
            )]
                .parse(),
            Ok(1.0)
        );
    }
    assert_alerts(&stage.world, &[during], &[firing(r#"code=~"schedule.*""#, 2)]);
    let listed = stage.vtq(&["schedule", "list"]).ended().await.stdout;
    assert!(listed.contains("run was missed") && listed.contains("run is dead"), "{listed}");
    let runs = stage.vtq(&["schedule", "runs", "dead"]).ended().await.stdout;
    assert!(runs.contains("dead") && runs.contains("jobs/"), "{runs}");

    let fix = ["schedule", "add", "dead", "--every", "90m", "--queue", "jobs", "--message", "0"];
    assert_eq!(stage.vtq(&fix).ended().await.code, Some(0));
    stage.sql("SELECT vtq.schedule_run('missed'), vtq.schedule_run('dead')").await;
    stage.until("SELECT count(last_success_at) = 3 FROM vtq.schedule_outcomes()").await;

    assert_alerts(&stage.world, &[scrape_schedules(&stage).await], &[firing(r#"code=~"schedule.*""#, 0)]);
}
