//! The recorded runs of schedules, and their outcomes.

use crate::sql::findings::is_reported;
use crate::sql::role::Role;
use crate::sql::session::Session;

/// Fires the due intervals, as a worker does.
pub(super) const FIRE: &str = "SELECT f.* FROM vtq._due_for('{q}', 100) AS d,
    vtq._fire(d.name, d.revision, d.next_at, '{}', NULL, 0) AS f WHERE d.due_in <= '0'";
const ACK: &str = "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 100)";
const FAIL: &str = "SELECT vtq.fail('q', msg_id, read_ct, 'disk full') FROM vtq.read('q')";

/// Creates the daily schedule `s`, with this many overdue runs.
pub(super) async fn overdue(runs: u32, arguments: &str) -> Session {
    let s = Session::with_queue(r#"{"on_ack": "delete", "max_attempts": 1}"#).await;
    s.stay_within("1 day", "30 s").await;
    // Just after midnight, the latest run would still be on time.
    s.run("SELECT pg_sleep_until(date_trunc('day', now(), 'UTC') + interval '2 s')").await;
    s.run(&format!(
        "SELECT vtq.schedule_add_v2('s', '@every 1d', 'q', '1', grace => '1 s'{arguments}); {FIRE};
        UPDATE vtq._schedule SET next_at = next_at - {runs} * interval '24 h', due_at = now() - interval '1 s'"
    ))
    .await;
    s
}

pub(super) async fn runs(s: &Session) -> Vec<String> {
    s.values("SELECT concat_ws(' ', outcome, nullif(run_ct, 1), error) FROM vtq.schedule_runs('s')").await
}

async fn with_grants(s: &Session, purposes: &[&str]) -> Session {
    let role = Role::create(s, &purposes.join("_")).await;
    for purpose in purposes {
        s.run(&format!("SELECT vtq.grant('*', '{}', '{purpose}')", role.name())).await;
    }
    let session = s.another().await;
    session.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    session
}

#[tokio::test]
async fn run_follows_its_message_and_doctor_warns_while_it_is_dead() {
    let s = overdue(1, "").await;

    for (statement, outcome) in [
        (FIRE, "pending"),
        ("SELECT vtq.read('q')", "running"),
        ("SELECT vtq.fail('q', 1, 1, 'disk full')", "dead disk full"),
        ("SELECT vtq.redrive('q', 1)", "pending"),
        (ACK, "done"),
    ] {
        s.run(statement).await;

        assert_eq!(runs(&s).await, [outcome]);
        assert_eq!(is_reported(&s, "schedule.run_dead").await, outcome.starts_with("dead"));
    }
    assert_eq!(s.value::<String>("SELECT state FROM vtq.results('q', '{1}')").await, "unknown");
}

#[tokio::test]
async fn purged_dead_run_is_reported_until_an_operator_s_run_succeeds() {
    let s = overdue(1, "").await;
    s.run(&format!("{FIRE}; {FAIL}; SELECT vtq.dlq_purge('q', 1)")).await;

    with_grants(&s, &["plan", "operate"]).await.run("SELECT vtq.schedule_run('s')").await;
    assert!(is_reported(&s, "schedule.run_dead").await);
    s.run(ACK).await;

    assert_eq!(runs(&s).await, ["done", "dead"]);
    assert!(!is_reported(&s, "schedule.run_dead").await);
}

#[tokio::test]
async fn gap_is_reported_unless_a_pause_caused_it() {
    for (before, gap) in
        [("", "missed 3"), ("SELECT vtq.schedule_pause('s'), vtq.schedule_resume('s')", "paused 3")]
    {
        let s = overdue(3, ", missed => 'skip'").await;
        s.run(before).await;

        with_grants(&s, &["work", "plan"]).await.run(FIRE).await;

        assert_eq!(runs(&s).await, [gap]);
        assert_eq!(is_reported(&s, "schedule.run_missed").await, before.is_empty());
    }
}

#[tokio::test]
async fn overlap_does_not_share_the_outcome_of_the_earlier_run() {
    let s = overdue(2, ", missed => 'all', unique_key => 'k'").await;

    s.run(&format!("{FIRE}; {ACK}")).await;

    assert_eq!(runs(&s).await, ["overlap", "done"]);
}

#[tokio::test]
async fn every_role_that_may_fire_sends_the_run() {
    for (purposes, outcome) in [(&["work"][..], "done"), (&["work", "fire"], "done"), (&["fire"], "unknown")]
    {
        let s = overdue(1, "").await;

        with_grants(&s, purposes).await.run(FIRE).await;
        s.run(ACK).await;

        assert_eq!(runs(&s).await, [outcome], "{purposes:?}");
    }
}

#[tokio::test]
async fn worker_without_access_to_results_acknowledges_a_run() {
    let s = overdue(1, "").await;
    let worker = with_grants(&s, &["work"]).await;
    let views = "vtq._readable_result, vtq._writable_result, vtq._insertable_result";
    s.run(&format!("{FIRE}; REVOKE ALL ON {views} FROM {}_work", s.database())).await;

    worker.run(ACK).await;

    assert_eq!(runs(&s).await, ["unknown"]);
}

#[tokio::test]
async fn trigger_on_results_neither_runs_as_the_owner_nor_stops_the_schedule() {
    let s = overdue(1, "").await;
    s.run(
        "CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'the trigger ran'; END $$;
        CREATE TRIGGER refuse BEFORE INSERT ON vtq._result EXECUTE FUNCTION public.refuse()",
    )
    .await;

    with_grants(&s, &["work"]).await.run(FIRE).await;

    assert_eq!(runs(&s).await, ["pending"]);
}

#[tokio::test]
async fn error_of_a_run_needs_read_access_to_its_queue() {
    let s = overdue(1, "").await;
    s.run(&format!("{FIRE}; {FAIL}")).await;

    assert_eq!(runs(&with_grants(&s, &["read"]).await).await, ["dead disk full"]);
    assert_eq!(runs(&with_grants(&s, &["plan"]).await).await, ["dead"]);
    assert_eq!(with_grants(&s, &["send"]).await.code("SELECT * FROM vtq.schedule_outcomes()").await, "42501");
}

#[tokio::test]
async fn pruning_keeps_twenty_runs_the_last_success_and_requested_results() {
    let s = overdue(20, ", missed => 'all'").await;
    s.run(&format!(
        "{FIRE}; SELECT vtq.request_result('q', 2); SELECT vtq.read('q'); SELECT vtq.ack_one('q', 1, 1)"
    ))
    .await;

    s.run("SELECT vtq.schedule_run('s') FROM generate_series(1, 5)").await;

    assert_eq!((s.count("vtq._tick").await, s.count("vtq._result").await), (20, 21));
    assert!(s.value::<bool>("SELECT last_success_at IS NOT NULL FROM vtq.schedule_outcomes()").await);
    s.run("SELECT vtq.schedule_remove('s')").await;
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq._result").await, [2]);
}

#[tokio::test]
async fn message_of_a_recreated_queue_is_not_taken_for_a_run() {
    let s = overdue(1, "").await;

    s.run(&format!(
        "{FIRE}; SELECT vtq.drop_queue('q'); SELECT vtq.create_queue('q'); SELECT vtq.send('q', '1')"
    ))
    .await;

    assert_eq!(runs(&s).await, ["unknown"]);
}

#[tokio::test]
async fn worker_may_declare_an_unchanged_schedule() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.schedule_add('s', '@every 90m', 'q', '1')").await;
    with_grants(&s, &["work"]).await;
    let options = vtq::ConnectOptions::from_url(s.url())
        .unwrap()
        .param("options", &format!("-c role={}_work", s.database()));
    let worker = options.unwrap().connect().await.unwrap();
    let every = vtq::schedule::every(std::time::Duration::from_secs(5400));

    let declared = vtq::schedule::Schedule::new("s", every, "q", vtq::Outgoing::new(&1).unwrap());

    assert_eq!(worker.schedule_add(&declared).await.unwrap(), vtq::Created::Existing);
}

#[tokio::test]
async fn outcomes_of_a_role_that_only_fires_come_from_the_archive() {
    let s = overdue(2, ", missed => 'all'").await;
    s.run(r#"SELECT vtq.set_queue('q', '{"on_ack": "archive"}')"#).await;

    with_grants(&s, &["fire"]).await.run(FIRE).await;
    s.run(ACK).await;

    assert_eq!(runs(&s).await, ["done", "done"]);
    assert!(
        s.value::<bool>("SELECT outcome = 'done' AND last_success_at <= now() FROM vtq.schedule_outcomes()")
            .await
    );
    assert_eq!(s.count("vtq.doctor() WHERE object LIKE 'role %fire%'").await, 0);
}

#[tokio::test]
async fn schedules_and_maintenance_need_no_privileges_on_the_queue_for_notices() {
    let s = overdue(1, ", missed => 'once'").await;
    let worker = with_grants(&s, &["work"]).await;
    s.run(r#"SELECT vtq.create_queue('alerts'), vtq.set_queue('q', '{"on_dead": "alerts"}')"#).await;

    worker.run(FIRE).await;

    assert_eq!(runs(&s).await, ["pending"]);
    assert!(!worker.value::<bool>("SELECT vtq.maintain('q') ? 'errors'").await);
}
