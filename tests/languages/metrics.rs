//! Prometheus's own linter accepts `/metrics` and the shipped alert rules.

use std::io::Write;
use std::process::{Command, Stdio};

use axum::body::{Body, to_bytes};
use axum::http::Request;
use tower::ServiceExt;
use vtq::worker::{Capsule, handler_fn};
use vtq::{Vtq, Worker};
use vtq_tests::TestDb;
use vtq_web::Page;

fn promtool(args: &[&str], input: &[u8]) {
    let mut command = Command::new("promtool");
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool is missing: apt-get install prometheus");
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn promtool_accepts_every_metric() {
    let db = TestDb::with_queue().await;
    let vtq = Vtq::connect(db.url()).await.unwrap();
    let send = r#"SELECT vtq.send('q', '1', '{"vtq_kind": "Odd\"\\\n\r\u001b}é"}')"#;
    db.client().await.batch_execute(send).await.unwrap();
    let capsule = Capsule::new(["q"], handler_fn(|_, _| async {}));
    let worker = Worker::builder(&vtq).capsule(capsule).once().build().unwrap();
    let page = Page::new(&vtq).worker(worker.health()).router();
    worker.run(std::future::pending()).await.unwrap();
    let fail = r#"SELECT vtq.send_batch('q', '{1,2,3,4,5}');
        SELECT vtq.fail('q', msg_id, read_ct, '{"class": "Odd\"\\\n}"}') FROM vtq.read('q', '1 h', 5)"#;
    db.client().await.batch_execute(fail).await.unwrap();

    let request = Request::get("/metrics").header("host", "localhost").body(Body::empty()).unwrap();
    let body = to_bytes(page.oneshot(request).await.unwrap().into_body(), 1 << 20).await.unwrap();

    let text = String::from_utf8_lossy(&body);
    for name in [
        "vtq_run_seconds{",
        "vtq_ran_seconds_bucket{",
        "vtq_worker_done_total ",
        "vtq_last_error_info{",
        "vtq_kind_ran_seconds_bucket{",
    ] {
        assert!(text.contains(name), "{name} is missing in {text}");
    }
    promtool(&["check", "metrics"], &body);
}

#[test]
fn promtool_accepts_the_alert_rules() {
    promtool(&["check", "rules", super::example("prometheus/alerts.yml").to_str().unwrap()], b"");
}

#[test]
fn shard_alerts_fire_for_an_unavailable_shard_and_for_a_difference() {
    let fires = |alert: &str, at: &str| {
        let expr = format!(r#"count(ALERTS{{alertname="{alert}", alertstate="firing"}})"#);
        serde_json::json!({"expr": expr, "eval_time": at, "exp_samples": [{"value": 1}]})
    };
    let series =
        |series: &str, value: u8| serde_json::json!({"series": series, "values": format!("{value}+0x10")});
    let tests = serde_json::json!({
        "rule_files": [super::example("prometheus/alerts.yml")],
        "tests": [{
            "interval": "1m",
            "input_series": [
                series("vtq_up", 1),
                series(r#"vtq_shard_up{shard="0"}"#, 1),
                series(r#"vtq_shard_up{shard="1"}"#, 0),
                series(r#"vtq_shard_differences{kind="options"}"#, 1),
                series(r#"vtq_shard_differences{kind="missing"}"#, 0),
                series(r#"vtq_stuck_handlers{queue="q",kind="a"}"#, 1),
            ],
            "promql_expr_test": [fires("VtqShardDown", "3m"), fires("VtqShardsDiffer", "6m"), fires("VtqHandlerStuck", "6m")],
        }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, tests.to_string()).unwrap();

    promtool(&["test", "rules", file.path().to_str().unwrap()], b"");
}
