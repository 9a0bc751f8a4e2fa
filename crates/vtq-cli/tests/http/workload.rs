//! A known workload has the same counts, wait times and run times in SQL, the CLI, `/metrics` and the web UI as in the
//! log of its handler.

use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::sleep;
use vtq::worker::{Capsule, handler_fn};
use vtq::{Context, Failure, Message, Worker};
use vtq_tests::wait_until;

use crate::site::{LIMIT, Site, request};

/// The length of every delay and of every long piece of work. A definition that includes or omits one is off by this.
const LONG: Duration = Duration::from_millis(2500);
/// How much a surface may differ from the log besides its resolution, for the time that statements take.
const SLACK: f64 = 1.0;
const KINDS: [&str; 6] = ["approval", "delayed", "flaky", "keyed", "plain", "stepped"];
const SEND: &str = r#"
    SELECT vtq.enqueue(jsonb_build_object('queue', 'orders', 'kind', kind, 'payload', kind) || options::jsonb)
    FROM (VALUES
        ('approval', 2, '{}'), ('delayed', 1, '{"delay": 2.5}'), ('flaky', 1, '{}'), ('keyed', 2, '{"exclusive_key": "k"}'),
        ('plain', 3, '{}'), ('stepped', 1, '{}')
    ) AS w (kind, qty, options), generate_series(1, qty)"#;

/// One call of the handler.
#[derive(Debug, Clone)]
struct Delivery {
    kind: String,
    id: i64,
    attempt: i32,
    sent_at: DateTime<Utc>,
    began_at: DateTime<Utc>,
    ended_at: DateTime<Utc>,
    /// `done`, `failed` or `suspended`.
    outcome: &'static str,
}

/// Adds a delivery to the log when its handler ends. The worker drops a handler that suspends its job.
struct Entry(Delivery, Arc<Mutex<Vec<Delivery>>>);

impl Drop for Entry {
    fn drop(&mut self) {
        self.1.lock().unwrap().push(Delivery { ended_at: Utc::now(), ..self.0.clone() });
    }
}

/// What the log says about one kind. The durations are seconds, in ascending order.
#[derive(Debug)]
struct Expected {
    done: u64,
    failed: u64,
    waits: Vec<f64>,
    runs: Vec<f64>,
}

impl Expected {
    fn of(log: &[Delivery], kind: Option<&str>) -> Self {
        let seconds = |from: DateTime<Utc>, to: DateTime<Utc>| (to - from).as_seconds_f64();
        let own: Vec<_> = log.iter().filter(|one| kind.is_none_or(|kind| one.kind == kind)).collect();
        let wait = |one: &&Delivery| {
            let due_at = match own.iter().rfind(|other| other.id == one.id && other.began_at < one.began_at) {
                Some(previous) => previous.ended_at + LONG,
                None if one.kind == "delayed" => one.sent_at + LONG,
                None => one.sent_at,
            };
            seconds(due_at, one.began_at).max(0.0)
        };
        let run = |last: &&Delivery| {
            let parts = own.iter().filter(|one| (one.id, one.attempt) == (last.id, last.attempt));
            parts.map(|one| seconds(one.began_at, one.ended_at)).sum()
        };
        let count = |outcome| own.iter().filter(|one| one.outcome == outcome).count() as u64;
        let mut waits: Vec<f64> = own.iter().map(wait).collect();
        let mut runs: Vec<f64> = own.iter().filter(|one| one.outcome != "suspended").map(run).collect();
        waits.sort_by(f64::total_cmp);
        runs.sort_by(f64::total_cmp);
        Self { done: count("done"), failed: count("failed"), waits, runs }
    }

    /// Compares `[done, failed, wait p50, wait p95, run p50, run p95]` with the log.
    fn check(&self, surface: &str, shown: &[Option<f64>]) {
        let percentile = |all: &[f64], part: f64| {
            all.get(((all.len() as f64 * part).ceil() as usize).saturating_sub(1)).copied()
        };
        assert_eq!(shown[..2], [Some(self.done as f64), Some(self.failed as f64)], "{surface}: {self:?}");
        let logged =
            [&self.waits, &self.runs].map(|all| [0.5, 0.95].map(|part| percentile(all, part))).concat();
        assert_eq!(shown.len(), 6, "{surface}");
        for (shown, logged) in shown[2..].iter().zip(logged) {
            let is_close = match (*shown, logged) {
                (Some(shown), Some(logged)) => (shown - logged).abs() <= SLACK + 0.1 * logged,
                (shown, logged) => shown == logged,
            };
            assert!(is_close, "{surface} has {shown:?} for {logged:?}: {self:?}");
        }
    }
}

async fn work(kind: &str, message: &Message, context: &Context) -> Result<(), Failure> {
    match kind {
        "approval" => context.wait::<bool>("approved", Duration::from_secs(3600)).await.map(drop),
        "flaky" if message.attempt == 1 => Err(Failure::new("not yet").retry_after(LONG)),
        "keyed" => {
            sleep(LONG).await;
            Ok(())
        }
        "stepped" => {
            let render = async || {
                sleep(LONG).await;
                Ok::<_, Failure>(())
            };
            context.step("render", render).await?;
            context.sleep("pause", LONG).await
        }
        _ => Ok(()),
    }
}

/// Runs the workload until only the approvals are left, and returns the log.
async fn run(site: &Site) -> Vec<Delivery> {
    let log = Arc::new(Mutex::new(Vec::new()));
    let entries = log.clone();
    let handler = handler_fn(move |message: Message, context: Context| {
        let log = entries.clone();
        async move {
            let (kind, began_at) = (message.decode::<String>().unwrap(), Utc::now());
            let (id, attempt, sent_at) = (message.id(), message.attempt, message.enqueued_at);
            let (ended_at, outcome) = (began_at, "suspended");
            let mut entry = Entry(Delivery { kind, id, attempt, sent_at, began_at, ended_at, outcome }, log);
            let result = work(&entry.0.kind, &message, &context).await;
            entry.0.outcome = if result.is_ok() { "done" } else { "failed" };
            result
        }
    });
    let worker = Worker::builder(&site.vtq)
        .capsule(Capsule::new(["orders"], handler).concurrency(20))
        .build()
        .unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let running = tokio::spawn(worker.run(async move { stopped.await.unwrap() }));
    site.sql(SEND).await;
    let is_done = async || site.sql("SELECT count(*) FROM vtq.orders_archive").await == "8";
    wait_until(LIMIT, "the workload", is_done).await;
    stop.send(()).unwrap();
    running.await.unwrap().unwrap();
    log.lock().unwrap().clone()
}

fn cli(site: &Site, words: &[&str]) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vtq"));
    let output = command.args(words).args(["--json", "--database-url", site.db.url()]).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

/// Returns the text of the cells in the first row that contains `marker`.
fn cells(page: &str, section: &str, marker: &str) -> Vec<String> {
    let (_, section) = page.split_once(&format!("id=\"{section}\"")).unwrap();
    let row = section.split("<tr>").find(|row| row.contains(marker)).unwrap();
    let text = |cell: &str| cell.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect();
    row.split("<td").skip(1).map(text).collect()
}

/// Parses a count, or a duration such as `84 ms` into seconds.
fn number(text: &str) -> Option<f64> {
    match text.split_once(' ') {
        Some((number, "ms")) => Some(number.parse::<f64>().unwrap() / 1000.0),
        Some((number, "s")) => Some(number.parse().unwrap()),
        _ => text.parse().ok(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_surface_agrees_with_the_log_of_the_handler() {
    let site = Site::new().await;
    let log = run(&site).await;
    let get = async |path| site.call(request("GET", path, Some(&site.admin)), "").await.text;
    let mut page = String::new();
    wait_until(LIMIT, "the whole page", async || {
        page = get("/q/orders").await;
        ["waiting", "kinds"].iter().all(|id| page.contains(&format!("id=\"{id}\"")))
    })
    .await;
    let (metrics, shown) = (get("/metrics").await, cli(&site, &["queue", "show", "orders"]));
    let metric = |name: &str, label: &str| {
        let is_wanted = |line: &&str| line.starts_with(&format!("vtq_{name}{{")) && line.contains(label);
        metrics.lines().find(is_wanted).and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
    };

    for kind in KINDS.map(Some).into_iter().chain([None]) {
        let (expected, name) = (Expected::of(&log, kind), kind.unwrap_or("the queue"));
        let source = match kind {
            Some(kind) => format!("vtq.kind_figures('orders') WHERE kind = '{kind}'"),
            None => "vtq.figures('orders', now() - interval '10 min', '1 h')".to_owned(),
        };
        let times =
            ["wait_p50", "wait_p95", "run_p50", "run_p95"].map(|time| format!("extract(epoch FROM {time})"));
        let row = site
            .sql(&format!("SELECT json_build_array(done_ct, failed_ct, {}) FROM {source}", times.join(", ")))
            .await;
        expected.check(&format!("SQL for {name}"), &serde_json::from_str::<Vec<_>>(&row).unwrap());

        let kinds = shown["kinds"]["last_hour"].as_array().unwrap();
        let row = kind.map_or(&shown["figures"]["last_hour"], |kind| {
            kinds.iter().find(|row| row["kind"] == kind).unwrap()
        });
        let time = |of: &str, part: &str| row[of][part].as_f64().map(|ms| ms / 1000.0);
        let times = ["wait", "run"].map(|of| ["p50_ms", "p95_ms"].map(|part| time(of, part))).concat();
        expected.check(
            &format!("the CLI for {name}"),
            &[vec![row["done"].as_f64(), row["failed"].as_f64()], times].concat(),
        );

        let label = kind.map_or_else(|| "All jobs".to_owned(), |kind| format!("<bdi>{kind}</bdi>"));
        let (row, columns) = (cells(&page, "kinds", &label), [1, 2, 5, 6, 7, 8]);
        expected.check(&format!("the web UI for {name}"), &columns.map(|column| number(&row[column])));

        let (prefix, label) =
            kind.map_or(("", "orders".to_owned()), |kind| ("kind_", format!("kind=\"{kind}\"")));
        assert_eq!(metric(&format!("{prefix}done_total"), &label), Some(expected.done as f64), "{name}");
        for (histogram, logged) in [("waited", &expected.waits), ("ran", &expected.runs)] {
            let part =
                |part: &str| metric(&format!("{prefix}{histogram}_seconds_{part}"), &label).unwrap_or(0.0);
            let (count, sum) = (logged.len() as f64, logged.iter().sum::<f64>());
            assert_eq!(part("count"), count, "{histogram} of {name}");
            assert!(
                (part("sum") - sum).abs() <= SLACK * count,
                "{histogram} of {name}: {} {logged:?}",
                part("sum")
            );
        }
    }
    // Its minute may have only a part of the workload, so it must equal the statistics of one minute.
    let is_one_minute =
        "SELECT count(*) > 0 FROM vtq.throughput('{orders}') AS t JOIN vtq.figures('orders') AS f
        ON (t.wait_p50, t.wait_p95, t.run_p50, t.run_p95) = (f.wait_p50, f.wait_p95, f.run_p50, f.run_p95)";
    assert_eq!(site.sql(is_one_minute).await, "t");
    let suspended = log.iter().filter(|one| one.kind == "approval").count().to_string();
    let counts = [
        site.sql("SELECT message_ct FROM vtq.wait_counts('orders') WHERE step = 'approved'").await,
        cli(&site, &["messages", "orders", "--waiting"])[0]["messages"].to_string(),
        cli(&site, &["messages", "orders", "--step", "approved", "--count"])["messages"].to_string(),
        metric("waiting_messages", "suspended").unwrap().to_string(),
        cells(&page, "waiting", "approved")[2].clone(),
    ];
    assert_eq!(counts, [suspended.as_str(); 5]);
    assert_eq!(cli(&site, &["search", "approval"])["matches"][1]["step"], "approved");
    assert_eq!(page.matches("aria-label=\"Mean run time").count(), KINDS.len() - 1);
}
