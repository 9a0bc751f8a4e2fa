//! Schedules and subscriptions that their application no longer declares. `holds.sql` defines the applications and steps.

use vtq_tests::wait_until;

use crate::sql::findings::LIMIT;
use crate::sql::role::Role;
use crate::sql::session::Session;

const STATES: &str = "SELECT name || ' ' || state FROM vtq.schedule_list()";

async fn after(steps: &str) -> Session {
    let s = Session::new().await;
    s.run(include_str!("holds.sql")).await;
    deploy(&s, steps).await;
    s
}

async fn deploy(s: &Session, steps: &str) {
    s.run(&format!("CALL deploy('{steps}')")).await;
}

/// Checks what is sent in each state. A state continues the previous one, unless it begins with `reset`.
async fn check(states: &[(&str, &str, &str)]) {
    let s = after("reset").await;
    for (title, steps, sent) in states {
        deploy(&s, steps).await;
        assert_eq!(s.value::<String>("SELECT would_send()").await, *sent, "{title}: {steps}");
    }
}

async fn worker_of(s: &Session, queue: &str) -> Session {
    let role = Role::create(s, queue).await;
    s.run(&format!("SELECT vtq.grant('{queue}', '{}', 'work')", role.name())).await;
    let worker = s.another().await;
    worker.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    worker
}

#[tokio::test]
async fn renamed_schedule_sends_each_run_once() {
    check(&[
        ("only migrated", "migrate v1, start v1, migrate renamed", "report"),
        ("both versions run", "start renamed", "report"),
        ("an old container migrates and restarts", "migrate v1, start v1, wait 2h", "report"),
        ("the old version has left", "stop v1, start renamed", "report"),
        ("all workers are down", "crash renamed, wait 1h", "report"),
        ("they return", "start renamed", "report"),
        ("a rollback", "migrate v1, start v1, stop renamed", "report"),
        ("one version has both names", "reset, migrate twins, start twins", "report report"),
        ("an operator has added the other name", "reset, migrate v1, start v1, add manual", "report report"),
        ("a new kind", "reset, migrate v1, start v1, migrate new_kind, start new_kind", "report summary"),
        ("the old kind has left", "stop v1", "summary"),
        ("a rollback without a migration", "start v1, stop new_kind, wait 61m", "report"),
    ])
    .await;
}

#[tokio::test]
async fn deleted_schedule_is_held_until_it_is_declared_again() {
    check(&[
        ("the old version still runs", "migrate v1, start v1, migrate deleted, start deleted", "report"),
        ("it has crashed", "crash v1", ""),
        ("no worker runs", "stop deleted, wait 24h", ""),
        ("a pause does not end the hold", "pause old, resume old", ""),
        ("a rollback without a migration", "start v1", "report"),
        ("deleted without a migration", "reset, migrate v1, start v1, wait 2h, start deleted, stop v1", ""),
        ("a migration declares it", "migrate v1", "report"),
        (
            "only one worker declares it",
            "reset, migrate deleted, start v1, start deleted, wait 24h",
            "report",
        ),
        ("that worker is down", "stop v1", ""),
        ("it returns, and writes nothing", "register v1", "report"),
        ("an operator takes it over", "stop v1, add old, wait 24h", "report"),
        ("a queue pattern", "reset, migrate pattern, migrate pattern_deleted, start pattern_deleted", ""),
    ])
    .await;
}

#[tokio::test]
async fn wanted_schedule_is_not_held() {
    check(&[
        ("migrated, but not deployed", "migrate deleted, start deleted, migrate v1, wait 48h", "report"),
        ("an old worker restarts within the hour", "reset, migrate v1, start deleted, wait 59m", "report"),
        ("no worker for a week", "reset, migrate v1, start v1, stop v1, wait 168h", "report"),
        (
            "an old image runs briefly after the migration",
            "reset, migrate deleted, migrate v1, start deleted, stop deleted, wait 24h",
            "report",
        ),
        (
            "an old container migrates, and then all stop",
            "reset, migrate v1, start v1, migrate deleted, start deleted, stop deleted, stop v1, wait 24h",
            "report",
        ),
        ("a sender's", "reset, migrate sender, wait 2h, migrate deleted, start deleted, wait 24h", "mail"),
        ("a sender with other jobs", "reset, migrate partial_sender, migrate deleted, start deleted", "mail"),
        ("another application runs", "reset, migrate v1, wait 2h, migrate blog, start blog", "post report"),
        (
            "also in its queue",
            "reset, migrate v1, wait 2h, migrate neighbour, start neighbour",
            "post report",
        ),
        ("another application has its name", "reset, migrate v1, migrate clash, start clash", "report"),
    ])
    .await;
}

#[tokio::test]
async fn worker_of_the_previous_release_starts_no_hold_and_ends_one() {
    check(&[
        ("it lacks the schedule", "migrate v1, wait 2h, start deleted_of_0.7, wait 2h", "report"),
        ("it declares it", "reset, migrate v1, register v1_of_0.7, migrate deleted, start deleted", "report"),
        ("it has left", "stop v1_of_0.7", ""),
        ("it returns", "register v1_of_0.7", "report"),
        ("it has written the schedule last", "start v1_of_0.7, stop v1_of_0.7", "report"),
    ])
    .await;
}

#[tokio::test]
async fn worker_restores_a_replaced_value_only_after_the_newer_workers_have_left() {
    check(&[
        ("a restart", "migrate v1, start v1, migrate changed, start changed, start v1, retry v1", "report=2"),
        ("it was a rollback", "stop changed, retry v1", "report"),
        ("a change without a migration", "reset, migrate v1, start v1, start changed", "report=2"),
        ("a migration always writes", "migrate v1", "report"),
    ])
    .await;
}

#[tokio::test]
async fn subscription_is_removed_only_by_a_worker_with_its_handler() {
    check(&[
        ("the old version still runs", "migrate wide, start wide, migrate narrow, start narrow", "ship"),
        ("it has left", "stop wide", ""),
        ("it returns, and writes nothing", "register wide", "ship"),
        ("an operator takes it over", "stop wide, subscribe order.*, wait 24h", "ship"),
        ("no worker runs", "reset, migrate wide, migrate narrow, wait 24h", "ship"),
        ("the worker lacks its kind", "start no_ship", "ship"),
        (
            "its only worker restarts beside an older one",
            "reset, start narrow, start wide, stop wide",
            "ship",
        ),
        ("the older version is deployed again", "start narrow", ""),
    ])
    .await;
}

#[tokio::test]
async fn removed_subscription_is_absent_for_every_function() {
    let s = after("migrate wide, migrate narrow, start narrow").await;
    s.run(&vtq::Vtq::pgmq_sql()).await;

    assert_eq!(s.values::<String>("SELECT pattern FROM vtq.subscriptions()").await, ["order.paid"]);
    assert_eq!(s.value::<i32>("SELECT pgmq.send_topic('order.cancelled', '1')").await, 0);
    assert!(s.value::<bool>("SELECT vtq.subscribe('shop', 'order.*', 'ship')").await);
    deploy(&s, "start wide, stop wide, start narrow").await;
    assert!(!s.value::<bool>("SELECT vtq.unsubscribe('shop', 'order.*', 'ship')").await);
}

#[tokio::test]
async fn restricted_worker_starts_and_ends_holds_only_in_its_own_queue() {
    let s = after("migrate v1, migrate wide, migrate narrow").await;
    let (own, other) = (worker_of(&s, "shop").await, worker_of(&s, "blog").await);
    let sent = async || s.value::<String>("SELECT would_send()").await;

    deploy(&other, "register narrow").await;
    assert_eq!(sent().await, "report ship");
    own.run("SELECT vtq.maintain('shop')").await;
    assert_eq!(sent().await, "");
    other.run("SELECT vtq._record_manifest(declared('wide'), false)").await;
    assert_eq!(sent().await, "");
    own.run("SELECT vtq._record_manifest(declared(name), false) FROM unnest('{v1,wide}'::text[]) AS name")
        .await;

    assert_eq!(sent().await, "report ship");
    assert_eq!(
        s.count("vtq.audit_log(action => 'declare') WHERE details ->> 'change' ~ '^(held|removed)'").await,
        2
    );
}

#[tokio::test]
async fn starting_worker_ends_a_hold_that_commits_meanwhile() {
    let s = after("migrate v1, start v1, migrate deleted, start deleted").await;
    let (stopping, starting) = (s.another().await, s.another().await);
    stopping.run("BEGIN; CALL deploy('stop v1')").await;

    let commit = async {
        let waiting = "SELECT EXISTS (
            SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory')";
        let is_waiting = async || s.value::<bool>(waiting).await;
        wait_until(LIMIT, "the start to wait", is_waiting).await;
        stopping.run("COMMIT").await;
    };
    tokio::join!(deploy(&starting, "register v1_of_0.7"), commit);

    assert_eq!(s.values::<String>(STATES).await, ["old new"]);
}

#[tokio::test]
async fn resumed_schedule_applies_its_policy_to_the_runs_of_the_hold() {
    let s = after("migrate v1, migrate deleted, start deleted").await;
    let counts = "SELECT concat_ws(' ', state, sent_ct, skipped_ct) FROM vtq.schedule_list()";

    s.run("CALL rewind(3); CALL fire()").await;
    assert_eq!(s.value::<String>(counts).await, "held 0 0");
    s.run("CALL deploy('register v1'); CALL fire()").await;

    assert_eq!(s.value::<String>(counts).await, "active 1 2");
}

#[tokio::test]
async fn run_that_was_due_before_a_rename_is_sent_before_the_hold() {
    let s = after("migrate v1").await;
    s.run("CALL rewind(1); CALL deploy('migrate renamed, start renamed')").await;

    s.run("CALL fire()").await;
    s.run("SELECT vtq.maintain('shop')").await;

    assert_eq!(s.count("vtq.shop").await, 1);
    assert_eq!(s.values::<String>(STATES).await, ["new active", "old held"]);
}

#[tokio::test]
async fn rollback_repeats_no_run_of_the_other_name() {
    let s = after("migrate v1, migrate renamed, start renamed").await;
    s.run("UPDATE vtq._schedule SET missed = 'all', added_at = 'epoch'; CALL rewind(30); CALL fire()").await;
    assert_eq!((s.count("vtq.shop").await, s.count("vtq._tick").await), (30, 20));

    s.run("CALL deploy('register v1'); CALL fire()").await;

    assert_eq!(s.count("vtq.shop").await, 30);
    assert_eq!(s.count("vtq._schedule WHERE next_at > now()").await, 2);
}

#[tokio::test]
async fn doctor_warns_only_if_the_last_migration_declared_what_is_held() {
    let s = after("reset").await;
    let findings =
        "SELECT code || ' ' || severity FROM vtq._diagnose(NULL) WHERE code ~ '^(schedule|subscription)'";

    for (steps, found) in [
        ("migrate v1, wait 2h, start deleted", &["schedule.held warning"][..]),
        ("migrate deleted", &["schedule.held note"]),
        ("reset, migrate wide, wait 2h, start narrow", &["subscription.removed warning"]),
        ("migrate narrow", &[]),
    ] {
        deploy(&s, steps).await;
        assert_eq!(s.values::<String>(findings).await, found, "{steps}");
    }
}
