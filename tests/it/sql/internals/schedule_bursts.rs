//! Runs that are late because of other schedules, and schedules that must not hold others back.

use super::schedule_runs::{FIRE, overdue, runs};
use crate::sql::session::{Session, buffers};

/// Returns the policy with which a worker would fire the schedule `s`.
const POLICY: &str = "SELECT missed FROM vtq._due_for('{q}', 100) WHERE name = 's'";

/// `s` became due 30 minutes ago. The schedule named N sent a run N minutes ago.
async fn burst() -> Session {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.schedule_add('s', '@yearly', 'q', '1', missed => 'skip', grace => '5 min');
        UPDATE vtq._schedule SET next_at = now() - interval '30 min', due_at = now() - interval '30 min';
        SELECT vtq.schedule_add(n::text, '@yearly', 'q', '1') FROM generate_series(1, 29) AS n;
        UPDATE vtq._schedule SET next_at = '2999-01-01', due_at = '2999-01-01', last_sent_at = now() - name::int * interval '1 min'
        WHERE name <> 's'",
    )
    .await;
    s
}

#[tokio::test]
async fn run_is_missed_only_after_a_grace_period_without_other_runs() {
    let s = burst().await;
    let overlaps = "INSERT INTO vtq._tick (name, tick_at, queue, msg_id, sent_at, reason)
        SELECT name, now(), queue, 1, last_sent_at, 'overlap' FROM vtq._schedule WHERE name <> 's';
        UPDATE vtq._schedule SET last_sent_at = NULL, overlap_ct = 1";

    for (change, expected) in [
        ("SELECT", "once"),
        (overlaps, "once"),
        ("DELETE FROM vtq._schedule WHERE name ~ '^1[1-3]$'", "once"),
        ("DELETE FROM vtq._schedule WHERE name ~ '^[1-6]$'", "skip"),
        ("DELETE FROM vtq._schedule WHERE name ~ '^1[1-6]$'", "skip"),
        ("DELETE FROM vtq._schedule WHERE name ~ '^2[4-9]$'", "skip"),
        ("UPDATE vtq._schedule SET resumed_at = now() WHERE name = 's'", "skip"),
        ("SELECT vtq._schedule_failed(name, revision, 'no queue', '0') FROM vtq._schedule", "skip"),
    ] {
        s.run(&format!("BEGIN; {change}")).await;
        assert_eq!(s.value::<String>(POLICY).await, expected, "{change}");
        s.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn late_interval_sends_its_latest_run_if_the_worker_has_not_found_it_missed() {
    let s = overdue(3, ", missed => 'skip'").await;

    s.run(&FIRE.replace("'{}'", "ARRAY[d.next_at]")).await;

    assert_eq!(runs(&s).await, ["pending", "missed 2"]);
}

#[tokio::test]
async fn runs_after_the_end_of_a_pause_are_missed() {
    let s = overdue(5, ", missed => 'skip'").await;
    s.run("UPDATE vtq._schedule SET resumed_at = next_at + interval '24 h'").await;

    s.run(&format!("{FIRE}; {FIRE}")).await;

    assert_eq!(runs(&s).await, ["missed 3", "paused 2"]);
}

#[tokio::test]
async fn due_run_comes_before_new_schedules_and_those_of_a_locked_queue() {
    let s = burst().await;
    s.run(
        "SELECT vtq.create_queue('locked');
        SELECT vtq.schedule_add(q || n, '@yearly', q, '1') FROM generate_series(1, 110) AS n, unnest('{q,locked}'::text[]) AS q;
        UPDATE vtq._schedule SET next_at = '2000-01-01', due_at = '2000-01-01' WHERE queue = 'locked'",
    )
    .await;
    let locker = s.another().await;
    locker.run("BEGIN; LOCK vtq.locked IN SHARE MODE").await;

    let names: Vec<String> = s.values("SELECT name FROM vtq._due_for('{q}', 100)").await;

    assert_eq!((names.len(), &*names[0]), (100, "s"));
}

#[tokio::test]
async fn summary_reads_back_only_to_the_newest_success() {
    let s = overdue(20, ", missed => 'all'").await;
    s.run(&format!("{FIRE}; SELECT vtq.read('q', qty => 20); SELECT vtq.schedule_outcomes()")).await;
    let without_success = buffers(&s, "SELECT vtq.schedule_outcomes()").await;

    s.run("SELECT vtq.ack_one('q', 20, 1)").await;

    assert_eq!(s.value::<String>("SELECT outcome FROM vtq.schedule_outcomes()").await, "done");
    assert!(buffers(&s, "SELECT vtq.schedule_outcomes()").await < without_success / 2);
}

#[tokio::test]
async fn doctor_reports_a_new_failure_behind_many_old_ones() {
    let s = burst().await;
    s.run(
        "INSERT INTO vtq._tick (name, tick_at, queue, sent_at, reason)
        SELECT name, coalesce(last_sent_at, now()), queue, now(), 'missed' FROM vtq._schedule",
    )
    .await;

    assert_eq!(s.count("vtq._doctor_runs('{q}') WHERE object = 'schedule s'").await, 1);
}

/// Workers of 0.7.0 crash if they get the policy `once` for such a schedule.
#[tokio::test]
async fn schedule_that_is_due_without_a_run_has_nothing_to_send_late() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.schedule_add('s', '@yearly', 'q', '1');
        UPDATE vtq._schedule SET next_at = '2999-01-01', paused_until = now(), due_at = now()",
    )
    .await;

    assert_eq!(s.value::<String>(POLICY).await, "skip");
}
