//! The commands on a list of databases.

mod differences;

use crate::support::{Cli, Ran, run};

/// A database with queue `q`, and an empty one.
struct Two([Cli; 2]);

impl Two {
    async fn new() -> Self {
        Self([Cli::with_queues(&["q"]).await, Cli::empty().await])
    }

    fn run(&self, line: &str) -> Ran {
        let mut command = self.0[0].command(&line.split(' ').collect::<Vec<_>>());
        command.env("VTQ_SHARD_URLS", format!("{}\n {}", self.0[0].db.url(), self.0[1].db.url()));
        run(command)
    }

    async fn joined() -> Self {
        let two = Self::new().await;
        two.run("migrate").done();
        two.run("shards prepare").done();
        assert_eq!(two.run("shards join").done(), "2 shards have joined");
        two
    }
}

#[tokio::test]
async fn database_that_has_not_joined_is_not_used() {
    let two = Two::new().await;

    assert_eq!(two.run("send q 1").done(), "1");
    two.run("start --queues q --exec true --once").expect(0);

    assert_eq!(two.run("queues --json").json()[0]["ready"], 0);
    let listed = two.run("shards list --json");
    listed.expect(1);
    assert_eq!(listed.json()[1]["state"], "new");
    let refusal = two.run("shards join").failed();
    assert!(refusal.starts_with("shard 1: ") && refusal.contains("vtq migrate"), "{refusal}");
}

#[tokio::test]
async fn signal_goes_to_the_shard_of_its_message() {
    let two = Two::joined().await;
    let id = two.0[1].sql("SELECT vtq.send('q', '1')").await;

    two.run(&format!("signal q/{id} go 7")).done();

    assert_eq!(two.0[1].sql(&format!("SELECT value FROM vtq.steps('q', {id})")).await, "7");
}

#[tokio::test]
async fn kinds_are_summed_over_the_shards() {
    let two = Two::joined().await;
    let send =
        "SELECT vtq.send('q', to_jsonb(n), jsonb_build_object('vtq_kind', E'\\x1b' || n), max_attempts => 1)
        FROM unnest('{1,1,1,1,1,2}'::integer[]) AS n";
    for shard in &two.0 {
        shard.sql(send).await;
    }
    let start = ["start", "--queues", "q", "--exec", "grep -q 2", "--once"];
    let mut command = two.0[0].command(&start);
    command.env("VTQ_SHARD_URLS", format!("{} {}", two.0[0].db.url(), two.0[1].db.url()));
    run(command).expect(0);

    let (text, json) = (two.run("queue show q").done(), two.run("queue show q --json").json());
    let health = &two.run("queues --json").json()[0]["health"];

    let kinds = json["kinds"]["last_week"].as_array().unwrap();
    let counts: Vec<_> = kinds
        .iter()
        .map(|kind| (kind["kind"].as_str(), kind["done"].as_u64(), kind["dead"].as_u64()))
        .collect();
    assert_eq!(counts, [(Some("\u{1b}1"), Some(0), Some(10)), (Some("\u{1b}2"), Some(2), Some(0))]);
    assert!(text.to_lowercase().contains("kind, last hour") && !text.contains('\u{1b}'), "{text}");
    assert_eq!(health["state"], "failing");
    assert_eq!(health["failing_kinds"][0]["failed"], 10);
}

#[tokio::test]
async fn messages_are_sent_dead_lettered_and_retried_as_in_one_queue() {
    let two = Two::joined().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "{}\n{}\n").unwrap();
    two.run("shards list").done();
    two.run("queue set q --max-attempts 1").done();
    for key in ["ann", "bob"] {
        two.run(&format!("send q 1 --unique-key {key}")).done();
        two.run(&format!("send q --file {} --group-key {key}", file.path().display())).done();
    }

    two.run("start --queues q --exec false --once").expect(0);

    assert_eq!(two.run("queues --json").json()[0]["dead"], 6);
    assert_eq!(two.run("queues --json --shard 1").json()[0]["dead"], 3);
    assert_eq!(two.run("dlq list --json").json().as_array().unwrap().len(), 6);
    assert_eq!(two.run("explain q/35184372088833 --json").json()["where"], "dead_letter");
    for line in ["dlq show q/35184372088833", "dlq causes", "queue show q", "dlq retry-all q"] {
        two.run(line).expect(0);
    }
    assert_eq!(two.run("messages q --json").json().as_array().unwrap().len(), 6);
}

#[tokio::test]
async fn no_command_silently_affects_only_one_shard() {
    let two = Two::joined().await;

    for line in ["read q", "peek q", "maintain", "queue rename q r", "bench", "grant ann --to send --queue q"]
    {
        assert_eq!(
            two.run(line).failed(),
            "this works on one shard at a time: choose one, for example with --shard 0",
            "{line}"
        );
    }
    assert!(two.run("demo").failed().contains("VTQ_SHARD_URLS"));
    assert_eq!(two.run("queues --shard 2").failed(), "--shard 2 is not allowed: it must be from 0 to 1");
    let alone = two.run(&format!("queues --database-url {}", two.0[1].db.url()));
    assert!(alone.stderr().contains("this database is shard 1 of 2, and the others are not included"));
    assert!(two.0[0].run(&["explain", "q/35184372088833"]).stderr().contains("this ID belongs to shard 1"));
}

#[tokio::test]
async fn status_check_requires_a_worker_on_every_shard() {
    let two = Two::joined().await;
    let register = "SET vtq.worker = 'w'; SELECT count(*) FROM vtq.read('q')";
    two.0[0].sql(register).await;

    assert_eq!(two.run("status q --check").nothing(), "shard 1: no worker is running for q");

    two.0[1].sql(register).await;
    two.run("status q --check").done();
}

#[tokio::test]
async fn archive_is_purged_on_every_shard() {
    let two = Two::joined().await;
    for shard in &two.0 {
        shard.sql("SELECT vtq.send('q', '7'), vtq.send('q', '8')").await;
        shard.sql("SELECT count(vtq.ack_one('q', msg_id, read_ct)) FROM vtq.read('q', qty => 2)").await;
    }

    assert_eq!(two.run("archive purge q --message 7").done(), "2 messages purged");

    for shard in &two.0 {
        assert_eq!(shard.sql("SELECT string_agg(message::text, ' ') FROM vtq.q_archive").await, "8");
        assert_eq!(shard.sql("SELECT count(*) FROM vtq.audit_log(action => 'archive_purge')").await, "1");
    }
}
