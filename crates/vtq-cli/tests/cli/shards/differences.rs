//! Interrupted changes leave shards that disagree. `--shard` creates the same states.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::Two;
use crate::support::{Cli, run};

impl Two {
    /// Two joined shards with queue `q`, made from migrated templates.
    async fn ready() -> Self {
        let two = Self([Cli::with_queues(&["q"]).await, Cli::with_queues(&[]).await]);
        two.run("shards join").done();
        two
    }

    fn show(&self, queue: &str, shard: usize) -> Value {
        let shown = self.run(&format!("queue show {queue} --json --shard {shard}")).json();
        json!([shown["options"], shown["paused"]])
    }

    fn paused(&self) -> [Value; 2] {
        [0, 1].map(|shard| self.show("q", shard)[1].clone())
    }

    /// Returns the findings of `vtq doctor` that compare shards.
    fn findings(&self, arguments: &str) -> Vec<Value> {
        let ran = self.run(&format!("doctor --json{arguments}"));
        let mut found = ran.json().as_array().unwrap().clone();
        found.retain(|finding| finding["shard"].is_null());
        if !found.is_empty() {
            ran.expect(1);
        }
        found
    }

    /// Checks that `vtq doctor` has one finding with this text, runs its remedy in a shell, and checks that it is gone.
    fn repair(&self, code: &str, text: &str) {
        let found = self.findings("");
        assert!(found.len() == 1 && found[0]["says"].as_str().unwrap().contains(text), "{found:?}");
        assert_eq!(found[0]["code"], code);
        let folder = Path::new(env!("CARGO_BIN_EXE_vtq")).parent().unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", found[0]["remedy"].as_str().unwrap()]).env_clear().env("PATH", folder);
        shell.env("VTQ_SHARD_URLS", format!("{} {}", self.0[0].db.url(), self.0[1].db.url()));
        run(shell).expect(0);
        assert_eq!(self.findings(""), [] as [Value; 0]);
    }
}

#[tokio::test]
async fn repeating_pause_all_or_resume_all_reaches_every_shard() {
    let two = Two::ready().await;
    two.run("pause q --for 1h --shard 0").done();

    let partial = &two.run("queues --json").json()[0];
    assert_eq!((&partial["paused"], &partial["partially_paused"]), (&json!(false), &json!(true)));
    assert!(two.run("queue list").stdout().ends_with("partially paused"));
    assert!(two.run("dlq retry-all q --trial 1").failed().contains("paused on some shards"));

    two.run("pause --all --for 2h --reason upgrade").done();
    assert_eq!((two.paused(), two.findings("").len()), ([json!(true), json!(true)], 0));

    two.run("pause q --reason repair --shard 0").done();
    let resumed = two.run("resume --all --reason upgrade");
    assert!(resumed.stderr().contains("paused on shard 0, but running on shard 1"), "{}", resumed.stderr());
    assert_eq!(two.paused(), [true, false]);
    two.run("resume --all").done();
    assert_eq!(two.paused(), [false, false]);
}

#[tokio::test]
async fn doctor_reports_different_settings_and_its_remedy_repairs_them() {
    let two = Two::ready().await;
    two.run("queue create alerts").done();

    two.run("queue set q --max-attempts 2 --shard 1").done();
    for line in ["queue show q --json", "queue list --json", "lint q --json"] {
        let warning = two.run(line).stderr();
        assert!(warning.contains("max_attempts is 10 (default) on shard 0, but 2 on shard 1"), "{warning}");
    }
    assert_eq!(two.run("queue show q --json").json()["shard_differences"][0]["kind"], "options");
    assert!(two.findings(" alerts").is_empty());
    two.repair("shard.settings_differ", "max_attempts");

    two.run("queue set q --backoff 10s,1m --timeout none --on-dead alerts --priorities 1,0 --shard 0").done();
    two.run("queue set q --key-rate 3/1m --shard 1").done();
    two.repair("shard.settings_differ", "backoff");

    two.run("queue set --all --vt 90s --shard 0").done();
    two.repair("shard.settings_differ", "default options");

    two.0[1].sql("SELECT vtq.pause('q', '-it''s $HOME', now() + '1 hour')").await;
    two.repair("shard.settings_differ", "running on shard 0, but paused until");

    assert_eq!(two.show("q", 0), two.show("q", 1));
    assert_eq!(two.run("queues q --json --shard 0").json()[0]["pause_reason"], "-it's $HOME");
}

#[tokio::test]
async fn equal_values_in_different_spellings_are_no_difference() {
    let two = Two::ready().await;

    two.0[0].sql(r#"SELECT vtq.set_queue('q', '{"timeout": "2 min", "max_attempts": 10}')"#).await;
    two.0[1].sql(r#"SELECT vtq.set_queue('q', '{"timeout": 120.0, "backoff": {"base": 5}}')"#).await;

    two.run("queue show q").done();
}

#[tokio::test]
async fn creating_a_queue_that_a_shard_lacks_copies_its_options_and_pause() {
    let two = Two::ready().await;
    two.run("queue create alerts --shard 1").done();
    two.run("queue create part --max-attempts 2 --on-dead alerts --shard 1").done();

    let paused = two.run("pause part");
    paused.expect(0);
    assert!(paused.stderr().contains("missing on shard 0"), "{}", paused.stderr());
    assert_eq!(two.run("queue list --json").json().as_array().unwrap().len(), 3);
    for _ in 0..6 {
        two.run("send part 1").done();
    }
    let error = two.run("messages part").failed();
    assert!(error.contains("on shard 0") && !error.contains("did you mean"), "{error}");
    assert_eq!(two.findings(" part")[0]["remedy"], "vtq queue create part");
    assert!(two.run("doctor other").failed().contains("does not exist"));

    two.run("queue create part").done();

    assert!(two.findings("").is_empty());
    assert_eq!(two.show("part", 0), two.show("part", 1));
    assert_eq!(two.show("part", 0)[0]["max_attempts"], 2);
}

#[tokio::test]
async fn repeating_an_interrupted_drop_still_asks_about_the_messages() {
    let two = Two::ready().await;
    two.run("send q 1 --shard 1").done();
    two.run("queue drop q --shard 0").done();

    assert!(two.run("queue drop q").failed().contains("--yes"));

    two.run("queue drop q --yes").done();
    assert_eq!(two.run("queue list --json").json(), json!([]));
}

#[tokio::test]
async fn every_shard_gets_the_subscriptions() {
    let two = Two([Cli::with_queues(&["q"]).await, Cli::with_queues(&[]).await]);
    two.0[0].run(&["topic", "subscribe", "q", "old"]).done();
    two.run("shards join").done();
    two.run("topic subscribe q new").done();
    let listed = |shard| two.run(&format!("topic list --shard {shard}")).done().lines().count() - 1;
    assert_eq!([listed(0), listed(1)], [2, 2]);

    for key in ["a", "b", "c", "d"] {
        two.run(&format!("topic publish old 1 --group-key {key}")).done();
        two.run(&format!("schedule add {key} --cron @yearly --queue q --message 1 --unique-key {key}"))
            .done();
        two.run(&format!("schedule run {key}")).done();
        assert!(two.run(&format!("schedule run {key}")).failed().contains("is taken"));
    }
    assert_ne!(two.0[1].sql("SELECT count(*) FROM vtq.q").await, "0");

    two.run("topic subscribe q a.* --kind k --backoff 1s --shard 1").done();
    two.repair("shard.subscription_missing", "missing on shard 0");
    two.0[1].sql("SELECT vtq.drop_queue('q')").await;
    two.repair("shard.queue_missing", "missing on shard 1");
    assert_eq!([listed(0), listed(1)], [3, 3]);
}

#[tokio::test]
async fn doctor_repairs_a_partial_rename_a_missing_queue_unlogged_and_a_misplaced_schedule() {
    let two = Two::ready().await;

    two.run("queue rename q r --shard 0").done();
    assert!(two.run("queue create r").failed().contains("vtq queue rename q r --shard 1"));
    two.repair("shard.queue_missing", "has not been applied to shard 1");

    two.run("queue drop r --shard 1").done();
    two.repair("shard.queue_missing", "missing on shard 1");

    two.run("queue drop r --shard 1").done();
    two.run("queue create r --unlogged --shard 1").done();
    two.repair("shard.settings_differ", "unlogged");

    two.run("schedule add nightly --cron @daily --queue r --message 1 --shard 1").done();
    two.repair("shard.misplaced_schedule", "runs on shard 1");
}
