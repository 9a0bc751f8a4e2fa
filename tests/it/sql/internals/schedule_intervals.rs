//! Schedules with a fixed interval.

use vtq::schedule::Cron;

use super::schedule_runs::{FIRE, overdue, runs};
use crate::sql::session::Session;

#[tokio::test]
async fn database_and_library_accept_the_same_intervals() {
    let s = Session::with_queue("{}").await;
    let add = |cron: &str, zone: &str| format!("SELECT vtq.schedule_add('s', '{cron}', 'q', '1', '{zone}')");

    for cron in ["@every 90m", " @EVERY 1h 30m ", "@every 1.5 hours", "@every PT90M"] {
        s.run(&add(cron, "UTC")).await;

        let stored: String = s.value("SELECT cron || ' ' || missed FROM vtq.schedule_list()").await;
        assert_eq!(stored, "@every 5400s once");
        let next = Cron::new(cron, "UTC").unwrap().next_after(std::time::UNIX_EPOCH.into());
        assert_eq!(next.unwrap().timestamp(), 5400);
    }
    let lengths = ["", "0s", "-5m", "1500ms", "366d", "1M", "soon"].map(|length| (length, "UTC"));
    for (length, zone) in lengths.into_iter().chain([("1h", "Europe/Berlin")]) {
        let cron = format!("@every {length}");

        assert_eq!(s.code(&add(&cron, zone)).await, "22023", "{cron}");
        assert!(Cron::new(&cron, zone).is_err(), "{cron}");
    }
}

#[tokio::test]
async fn missed_runs_follow_the_policy_and_none_is_sent_twice() {
    for (policy, expected) in [
        ("'skip'", &["missed 3"][..]),
        ("'once'", &["pending", "missed 2"]),
        ("'all', missed_cap => 2", &["pending", "pending", "missed"]),
    ] {
        let s = overdue(3, &format!(", missed => {policy}")).await;

        s.run(FIRE).await;
        s.run(&format!(
            "UPDATE vtq._schedule SET next_at = next_at - interval '72 h', due_at = now(); {FIRE}"
        ))
        .await;

        assert_eq!(runs(&s).await, expected);
        assert_eq!(s.count("vtq.q").await, expected.len() as i64 - 1);
    }
}

#[tokio::test]
async fn changed_interval_first_sends_the_runs_that_were_due() {
    let s = overdue(2, ", missed => 'all'").await;

    s.run(&format!("SELECT vtq.schedule_add('s', '@every 7d', 'q', '2'); {FIRE}; {FIRE}; {FIRE}")).await;

    assert_eq!(s.values::<String>("SELECT message::text FROM vtq.q").await, ["1", "1"]);
    let is_aligned =
        "SELECT next_at > now() AND extract(epoch FROM next_at) % 604800 = 0 FROM vtq.schedule_list()";
    assert!(s.value::<bool>(is_aligned).await);
}

#[tokio::test]
async fn pause_skips_its_runs_unless_the_policy_is_all() {
    let pause = "SELECT vtq.schedule_pause('s');";
    let change = "SELECT vtq.schedule_add('s', '@every 365d', 'q', '1');";
    for (policy, during, sent) in
        [("once", "", 1), ("once", pause, 0), ("once", &format!("{pause} {change}"), 0), ("all", pause, 3)]
    {
        let s = overdue(3, &format!(", missed => '{policy}'")).await;

        s.run(&format!("{during} SELECT vtq.schedule_resume('s'); {FIRE}; {FIRE}")).await;

        assert_eq!(s.count("vtq.q").await, sent, "{policy} {during}");
    }
}

#[tokio::test]
async fn run_that_is_due_exactly_at_the_end_of_a_timed_pause_is_sent() {
    let s = overdue(3, ", missed => 'once'").await;
    s.run("UPDATE vtq._schedule SET paused_until = next_at + interval '48 h'").await;

    s.run(&format!("{FIRE}; {FIRE}")).await;

    assert_eq!(runs(&s).await, ["pending", "paused 2"]);
}
