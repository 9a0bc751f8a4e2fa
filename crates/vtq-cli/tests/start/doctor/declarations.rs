//! Deployments of an application whose declarations change.

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::Site;
use crate::worker::Worker;

const CODE: &str = "declaration.differs";
const PROGRAM: &str = r#"
exec <&"$VTQ_SOCKET_FD" >&"$VTQ_SOCKET_FD"
echo "$0"
while read -r frame; do [[ $frame != *'"type":"ping"'* ]] || echo '{"type": "pong"}'; done"#;

/// Each version has another rate, subscription, time and payload.
fn version(number: u32) -> Value {
    let options = json!({"rate": {"limit": number, "interval": "1s"}, "backoff": {"base": 2}, "timeout": 90});
    json!({
        "protocol": 2,
        "queues": [{"name": "q", "kinds": ["a"], "options": options}],
        "subscriptions": [{"queue": "q", "pattern": "a.*", "kind": "a", "max_attempts": number}],
        "schedules": [
            {
                "name": "invoice", "cron": format!("0 {number} 29 2 *"), "timezone": "europe/berlin", "queue": "q",
                "kind": "a", "payload": format!("\"secret {number}\""), "grace": 90.5, "missed": "all",
                "headers": {"h": 1}, "delay": 0.25, "expires_in": 86400, "policy": {"timeout": 5}, "group_key": "g"
            },
            {"name": "sync", "cron": "@every 300d", "queue": "q", "kind": "a", "payload": "null"}
        ]
    })
}

impl Site {
    async fn deploy(&self, manifest: &Value) -> String {
        std::fs::write(self.world.path("app.json"), manifest.to_string()).unwrap();
        let ended = self.shell("vtq migrate --manifest app.json").ended().await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stderr
    }

    async fn run_at(&self, url: &str, manifest: &Value) -> Worker {
        let mut command =
            self.world.command(&["--queues", "q", "--spawn", "bash", "-c", PROGRAM, &manifest.to_string()]);
        let worker = Worker::start(command.env("DATABASE_URL", url));
        self.until(&format!("SELECT declared IS NOT NULL FROM vtq._worker WHERE pid = {}", worker.pid()))
            .await;
        worker
    }

    async fn run(&self, manifest: &Value) -> Worker {
        self.run_at(&self.url, manifest).await
    }

    async fn differing_at(&self, url: &str) -> Vec<String> {
        let all = self.findings(url).await;
        assert!(all.iter().all(|finding| finding["object"] != "declarations"), "{all:?}");
        let found = all.iter().filter(|finding| finding["code"] == CODE);
        found.map(|finding| finding["object"].as_str().unwrap().to_owned()).collect()
    }

    async fn differing_later(&self) -> Vec<String> {
        self.sql("UPDATE vtq._worker SET started_at = started_at - interval '16 min'").await;
        self.sql("UPDATE vtq._declaration SET declared_at = declared_at - interval '16 min'").await;
        self.differing_at(&self.url).await
    }
}

async fn stop(worker: Worker) -> String {
    worker.signal(Signal::SIGTERM);
    worker.ended().await.stderr
}

#[tokio::test]
async fn late_restart_of_old_code_keeps_the_new_values() {
    let site = Site::new("{}").await;
    site.deploy(&version(1)).await;
    site.deploy(&version(2)).await;
    let _new = site.run(&version(2)).await;

    let log = stop(site.run(&version(1)).await).await;

    assert_eq!(log.matches("was not updated").count(), 3, "{log}");
    assert_eq!(site.differing_later().await, [""; 0]);
    assert!(!site.deploy(&version(2)).await.contains("changed the"));
}

#[tokio::test]
async fn migration_of_old_code_is_reported_until_the_next_one() {
    let site = Site::new("{}").await;
    let (role, reader_url) = site.role().await;
    site.sql(&format!("SELECT vtq.grant('q', '{role}', 'read')")).await;
    let _new = site.run(&version(2)).await;

    let log = site.deploy(&version(1)).await;

    for change in
        [r#"cron from "0 2 29 2 *" to "0 1 29 2 *""#, "max_attempts from 2 to 1", r#"rate from {"limit": 2"#]
    {
        assert!(log.contains(change) && !log.contains("secret"), "{log}");
    }
    let audited = "vtq.audit_log(action => 'declare') WHERE details ->> 'change' LIKE '%from 2 to 1'";
    assert_eq!(site.world.count(audited).await, 1);
    let objects = ["option rate of queue q", "schedule invoice", "subscription a.* (a) of queue q"];
    assert_eq!(site.differing_later().await, objects);
    assert_eq!(site.differing_at(&reader_url).await, objects);
    assert_eq!(site.finding(CODE).await.severity, "note");
    assert_eq!(site.deploy(&version(2)).await.matches("changed the").count(), 3);
    assert_eq!(site.differing_later().await, [""; 0]);
}

#[tokio::test]
async fn clean_deployment_canary_and_rollback_give_no_finding() {
    let site = Site::new("{}").await;
    let old = site.run(&version(1)).await;
    site.sql(r#"SELECT vtq.set_queue('q', '{"timeout": "90 s"}')"#).await;
    assert_eq!(site.differing_later().await, [""; 0], "another spelling");

    site.deploy(&version(2)).await;
    assert_eq!(site.differing_at(&site.url).await, [""; 0], "before the rollout");
    let new = site.run(&version(2)).await;
    assert_eq!(site.differing_later().await, [""; 0], "a canary");
    stop(old).await;
    assert_eq!(site.differing_later().await, [""; 0], "after the rollout");
    site.deploy(&version(1)).await;
    let _old = site.run(&version(1)).await;
    assert!(!stop(new).await.contains("this worker has"));
    assert_eq!(site.differing_later().await, [""; 0], "after a rollback");
}

#[tokio::test]
async fn what_only_old_code_declares_ends_with_its_last_worker() {
    let site = Site::new("{}").await;
    let (role, url) = site.role().await;
    let without = json!({"protocol": 2, "queues": [{"name": "q", "kinds": ["a"]}]});
    site.sql(&format!("SELECT vtq.grant('q', '{role}', 'work')")).await;
    site.sql("SELECT vtq.schedule_add('tenant', '0 0 29 2 *', 'q', '1')").await;
    site.deploy(&version(1)).await;
    let old = site.run_at(&url, &version(1)).await;
    site.deploy(&without).await;
    let _new = site.run_at(&url, &without).await;
    let in_effect = async || {
        let schedules = site.world.count("vtq.schedule_list() WHERE state <> 'held'").await;
        (schedules, site.world.count("vtq.subscriptions()").await)
    };
    assert_eq!(in_effect().await, (3, 1));

    let log = stop(old).await;

    assert!(log.contains("schedule invoice is held") && log.contains("a.* (a) was removed"), "{log}");
    assert_eq!(in_effect().await, (1, 0));
    assert_eq!(site.finding("schedule.held").await.severity, "note");
    let _rolled_back = site.run_at(&url, &version(1)).await;
    assert_eq!(in_effect().await, (3, 1));
}

#[tokio::test]
async fn doctor_warns_about_a_removed_subscription_that_the_last_migration_declared() {
    let site = Site::new("{}").await;
    site.deploy(&version(1)).await;
    site.sql("UPDATE vtq._declaration SET migrated_at = migrated_at - interval '2 h'").await;

    let _worker = site.run(&json!({"protocol": 2, "queues": [{"name": "q", "kinds": ["a"]}]})).await;

    assert_eq!(site.finding("subscription.removed").await.severity, "warning");
}

#[tokio::test]
async fn worker_leaves_the_schedule_of_another_application() {
    let site = Site::new("{}").await;
    let schedule = json!({"name": "sync", "cron": "@yearly", "queue": "other", "kind": "b", "payload": "1"});
    let queue = json!({"name": "other", "kinds": ["b"]});
    site.deploy(&json!({"protocol": 2, "queues": [queue], "schedules": [schedule]})).await;

    let log = stop(site.run(&version(1)).await).await;

    assert!(log.contains("`sync` belongs to another application"), "{log}");
    assert_eq!(site.world.count("vtq.schedule_list() WHERE queue = 'other'").await, 1);
}

#[tokio::test]
async fn worker_warns_when_it_restores_what_was_removed() {
    let site = Site::new("{}").await;
    let first = stop(site.run(&version(1)).await).await;
    site.sql("UPDATE vtq._declaration SET declared_at = declared_at - interval '30 days'").await;
    site.sql("SELECT vtq.schedule_remove('invoice'), vtq.unsubscribe('q', 'a.*', 'a')").await;
    site.deploy(&json!({"protocol": 2, "queues": [{"name": "q", "kinds": ["a"]}]})).await;

    let second = stop(site.run(&version(1)).await).await;

    for object in ["schedule invoice", "subscription a.*"] {
        let warns = |log: &str| log.lines().any(|line| line.contains(" warn ") && line.contains(object));
        assert!(!warns(&first) && warns(&second), "{first}{second}");
    }
}

#[tokio::test]
async fn worker_that_only_sends_to_a_queue_says_nothing_about_its_settings() {
    let site = Site::new("{}").await;
    let schedule =
        json!({"name": "nightly", "cron": "@yearly", "queue": "other", "kind": "a", "payload": "1"});
    let queue = json!({"name": "other", "kinds": ["a"], "options": {"max_in_flight": 2}});
    site.deploy(&json!({"protocol": 2, "queues": [queue], "schedules": [schedule]})).await;

    let queues = json!([{"name": "q", "kinds": ["a"]}, {"name": "other", "kinds": []}]);
    let _sender = site.run(&json!({"protocol": 2, "queues": queues})).await;

    assert_eq!(site.differing_later().await, [""; 0]);
}

#[tokio::test]
async fn restricted_worker_is_compared_unless_the_declarations_of_another_are_unknown() {
    let site = Site::new("{}").await;
    let (role, url) = site.role().await;
    site.deploy(&version(1)).await;
    site.sql(&format!("SELECT vtq.grant('q', '{role}', 'work'), vtq.schedule_remove('sync')")).await;
    assert_eq!(site.differing_later().await, [""; 0], "without workers");

    let _worker = site.run_at(&url, &version(1)).await;

    assert_eq!(site.differing_later().await, ["schedule sync"]);
    site.sql("SELECT vtq._worker_heartbeat('undeclared', 'host', 1, '0.7.0', '{q}', '0', 0)").await;
    assert_eq!(site.differing_later().await, [""; 0]);
}
