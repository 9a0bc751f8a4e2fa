//! The privileges that the private functions of vtq's worker require.

use crate::sql::role::Role;
use crate::sql::session::Session;

#[tokio::test]
async fn the_work_grant_allows_a_worker_to_register_and_sleep() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "worker").await;
    s.run(&format!("SELECT vtq.grant('q', '{0}', 'work'); SET SESSION AUTHORIZATION {0}", role.name())).await;

    s.run("SELECT vtq._worker_heartbeat('w', 'h', 1, '0', '{q}', '0', 0)").await;
    s.run("SELECT vtq._worker_sleeps('{q}', 'w', '1 min'), vtq._worker_wakes('w')").await;
    s.run("SELECT vtq._worker_stops('w')").await;

    role.drop(&s).await;
    assert_eq!(s.count("vtq._worker").await, 0);
}

#[tokio::test]
async fn fire_grant_sends_schedules_without_the_work_grant() {
    let s = Session::with_queue("{}").await;
    let (sender, planner) = (Role::create(&s, "sender").await, Role::create(&s, "planner").await);
    s.run(&format!(
        "SELECT vtq.grant('q', '{}', 'fire'), vtq.grant('*', '{}', 'plan')",
        sender.name(),
        planner.name()
    ))
    .await;
    let fire =
        "SELECT count(*) FROM vtq._fire('s', (SELECT revision FROM vtq._schedule), '2020-01-01 00:00:00+00',
        '{2020-01-01 00:00:00+00}', '2100-01-01', 0)";
    s.run(&format!("SET SESSION AUTHORIZATION {}", planner.name())).await;
    s.run("SELECT vtq.schedule_add('s', '0 * * * *', 'q', '1')").await;
    let plan = "SELECT vtq._fire('s', (SELECT revision FROM vtq._schedule), NULL, '{}', '2020-01-01 00:00:00+00', 0)";
    s.run(plan).await;
    let refusal = s.refusal(fire).await;
    assert!(
        refusal.starts_with(&format!(
            "42501 role \"{}\" lacks worker privileges on queue \"q\": ",
            planner.name()
        ))
    );

    s.run(&format!("RESET SESSION AUTHORIZATION; SET SESSION AUTHORIZATION {}", sender.name())).await;

    assert_eq!(
        s.values::<String>("SELECT name FROM vtq._due_for('{}', 1)").await,
        ["s"],
        "whatever it serves"
    );
    assert_eq!(s.value::<i64>(fire).await, 1);
    assert_eq!(
        s.refusal("SELECT vtq.schedule_remove('s')").await,
        "42501 permission denied for table _schedule"
    );
    assert_eq!(s.refusal("SELECT vtq.read('q')").await, "42501 permission denied for table q");
    sender.drop(&s).await;
    planner.drop(&s).await;
}
