//! Findings about workers and schedules.

use nix::sys::signal::Signal;
use serde_json::Value;

use super::{Site, runnable};
use crate::worker::Worker;

const START: &str = "vtq start --queues q --exec true";
/// Adds a schedule that was due an hour ago.
const OVERDUE: &str = "SELECT vtq.schedule_add('hourly', '0 * * * *', 'q', '1');
    UPDATE vtq._schedule SET added_at = now() - interval '1 day', next_at = date_trunc('hour', now()) - interval '1 h',
        due_at = now() - interval '1 h'";

/// Keeps a running worker's next heartbeat from overwriting a staged symptom.
const IGNORE_HEARTBEATS: &str = "
    CREATE FUNCTION public.keep_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN OLD; END';
    CREATE TRIGGER keep_row BEFORE UPDATE ON vtq._worker FOR EACH ROW EXECUTE FUNCTION public.keep_row()";

/// Starts a worker, and waits until it has reported that it is listening.
async fn running(site: &Site, line: &str) -> Worker {
    let worker = site.shell(line);
    site.until(&format!("SELECT wake_up = 'listening' FROM vtq.workers() WHERE pid = {}", worker.pid()))
        .await;
    worker
}

async fn stop(worker: Worker) {
    worker.signal(Signal::SIGTERM);
    worker.ended().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_worker_clears_when_it_is_replaced() {
    let site = Site::new("{}").await;
    drop(running(&site, START).await);
    // A heartbeat that is still in progress would overwrite the staged one.
    let sessions =
        "SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name ~ '^vtq'";
    site.until(&format!("NOT EXISTS ({sessions})")).await;
    site.sql("UPDATE vtq._worker SET heartbeat_at = now() - interval '3 min'").await;

    let finding = site.finding("worker.lost").await;
    let _replacement = site.start(&finding, "true");

    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_with_a_problem_is_restarted() {
    let site = Site::new("{}").await;
    let mut worker = running(&site, START).await;
    for (code, symptom) in [
        ("worker.stalled", "last_claim_at = now() - interval '9 min'"),
        ("worker.busy", "last_claim_at = now() - interval '9 min', in_flight = 2"),
        ("worker.no_notifications", "wake_up = 'deaf'"),
        ("worker.outdated", "version = '0.0.1'"),
    ] {
        site.sql(&format!(
            "LOCK vtq._worker IN EXCLUSIVE MODE; UPDATE vtq._worker SET {symptom}; {IGNORE_HEARTBEATS}"
        ))
        .await;
        let finding = site.finding(code).await;

        assert!(finding.fix.to_lowercase().contains("restart it"), "{finding:?}");
        stop(worker).await;
        site.sql("DROP FUNCTION public.keep_row CASCADE").await;
        let line = if finding.fix.contains("vtq start") { runnable(&finding.fix) } else { START };
        worker =
            running(&site, &line.replace("COMMAND", "true").replace("DIRECT_URL", "$DATABASE_URL")).await;

        site.gone(&finding).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_handler_is_shown_with_its_job_until_its_worker_is_restarted() {
    let site = Site::new("{}").await;
    let worker = running(&site, START).await;
    let handlers = r#"[{"queue": "q", "msg_id": 7, "kind": "report", "attempt": 2, "seconds": 90}]"#;
    site.sql(&format!("SELECT vtq._record_stuck_handlers(worker_id, '{handlers}') FROM vtq.workers()")).await;

    let finding = site.finding("worker.stuck_handler").await;

    assert!(finding.text.contains("q/7 (report)") && finding.fix.starts_with("Restart"), "{finding:?}");
    let status = site.shell("vtq status").ended().await.stdout;
    assert!(status.lines().any(|line| line.contains("q/7") && line.contains("report")), "{status}");
    let json = site.shell("vtq status --json").ended().await.stdout;
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()[0]["stuck_handlers"][0]["msg_id"], 7);
    stop(worker).await;
    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_schedule_of_sql_workers_gets_a_vtq_worker() {
    let site = Site::new("{}").await;
    site.sql(&format!("SET vtq.worker = 'python-1'; SELECT vtq.read('q'); {OVERDUE}")).await;

    let finding = site.finding("schedule.no_worker").await;
    let _scheduler = site.start(&finding, "");

    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_schedule_is_sent_once_the_worker_has_the_grant() {
    for (code, queue, harm) in [
        ("schedule.no_fire_grant", "other", ""),
        ("schedule.worker_lacks_grants", "q", "REVOKE INSERT ON vtq.q_dlq FROM ROLE"),
    ] {
        let site = Site::new("{}").await;
        let (role, url) = site.role().await;
        site.sql(&format!("SELECT vtq.create_queue('other'), vtq.grant('{queue}', '{role}', 'work')")).await;
        site.sql(&format!("{OVERDUE}; {}", harm.replace("ROLE", &role))).await;
        let line = format!("vtq start --database-url '{url}' --queues {queue} --exec true");
        let worker = running(&site, &line).await;

        let finding = site.finding(code).await;
        site.apply(&finding.fix.replace("ROLE", &role)).await;
        stop(worker).await;
        let _worker = running(&site, &line).await;

        site.until("SELECT state = 'active' AND next_at > now() FROM vtq.schedule_list()").await;
        site.gone(&finding).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_gets_its_queue_back() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.schedule_add('hourly', '0 * * * *', 'q', '1'), vtq.drop_queue('q')").await;

    site.fix("schedule.queue_missing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_schedule_is_retried_after_its_cause_is_fixed() {
    let site = Site::new("{}").await;
    site.sql(&format!("{OVERDUE}; UPDATE vtq._schedule SET missed = 'once'")).await;
    site.sql("ALTER TABLE vtq.q ADD CONSTRAINT closed CHECK (message <> '1')").await;
    let _worker = site.shell(START);

    let finding = site.finding("schedule.failing").await;
    site.fix("table.foreign_constraint").await;

    assert!(finding.text.contains("closed"), "{finding:?}");
    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broad_grant_is_named_as_the_cause_of_stopped_schedules_and_retention() {
    let site = Site::new("{}").await;
    let (role, url) = site.role().await;
    site.sql(&format!(
        "SELECT vtq.grant('q', '{role}', 'work'); GRANT ALL ON SCHEMA vtq TO {role}; {OVERDUE}"
    ))
    .await;
    let _worker = running(&site, &format!("vtq start --database-url '{url}' --queues q --exec true")).await;
    let maintenance = site.finding("maintenance.refused").await;

    let schedule = site.fix("schedule.refused").await;

    assert_eq!(schedule.fix, format!("REVOKE CREATE ON SCHEMA vtq FROM {role};"));
    assert_eq!(maintenance.fix, schedule.fix);
    site.gone(&maintenance).await;
}
