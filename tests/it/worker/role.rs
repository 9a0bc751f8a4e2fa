//! Workers whose role owns nothing.

use vtq::admin::Purpose;
use vtq::schedule::Schedule;
use vtq::worker::{WorkerEvent, handler_fn};
use vtq::{ConnectOptions, Outgoing, QueueOptions};

use super::{Fixture, until};

/// A fixture with the queues `q` and `other`, a schedule of each that sends every second, and a role that has no rights yet.
async fn fixture() -> (Fixture, String) {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.vtq.queue("other").unwrap().create(&QueueOptions::new()).await.unwrap();
    for (name, queue) in [("ours", "q"), ("theirs", "other")] {
        let schedule = Schedule::new(name, "* * * * * *", queue, Outgoing::new(&1).unwrap());
        fixture.vtq.schedule_add(&schedule).await.unwrap();
    }
    let role = format!("{}_worker", fixture.db.name());
    fixture.client.batch_execute(&format!("DROP ROLE IF EXISTS {role}; CREATE ROLE {role}")).await.unwrap();
    (fixture, role)
}

/// Has the workers of the fixture act as the role.
async fn act_as(fixture: &mut Fixture, role: &str) {
    let options = ConnectOptions::from_url(fixture.db.url()).unwrap();
    fixture.vtq = options.param("options", &format!("-c role={role}")).unwrap().connect().await.unwrap();
}

async fn drop_role(fixture: &Fixture, role: &str) {
    fixture.client.batch_execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn work_grant_is_enough_to_maintain_a_queue_and_send_its_schedules() {
    let (mut fixture, role) = fixture().await;
    for queue in ["q", "other"] {
        fixture.vtq.queue(queue).unwrap().grant(&role, Purpose::Work).await.unwrap();
    }
    act_as(&mut fixture, &role).await;

    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);

    until("three ticks to be handled", async || fixture.archived().await >= 3).await;
    let maintained = "SELECT count(*) FROM vtq._queue WHERE maintained_at IS NOT NULL AND queue = 'q'";
    until("it to maintain its queue", async || fixture.number(maintained).await == 1).await;
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.other").await, 0, "it does not serve that queue");
    let events = worker.events.clone();
    worker.stop().await;
    let refused = events.count(|event| {
        matches!(
            event,
            WorkerEvent::MaintenanceRefused { .. }
                | WorkerEvent::FiguresRefused { .. }
                | WorkerEvent::SchedulesRefused { .. }
                | WorkerEvent::ScheduleTrouble { .. }
        )
    });
    assert_eq!(refused, 0);
    assert!(fixture.number("SELECT done_ct FROM vtq._figure WHERE minutes = 0").await >= 3);
    drop_role(&fixture, &role).await;
}

/// It has the grants of an older release: it tells once what is missing, works on, and leaves schedules to others.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn worker_names_missing_privileges_and_keeps_working() {
    let (mut fixture, role) = fixture().await;
    let grants = format!(
        "GRANT USAGE ON SCHEMA vtq TO {role}; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO {role};
        GRANT SELECT ON vtq._queue, vtq._migration TO {role};
        GRANT SELECT, INSERT, UPDATE, DELETE ON vtq._worker, vtq._sleeper TO {role};
        GRANT SELECT, UPDATE, DELETE ON vtq.q TO {role}; GRANT INSERT ON vtq.q_archive TO {role};
        GRANT SELECT, INSERT, UPDATE ON vtq.q_attempts TO {role}"
    );
    fixture.client.batch_execute(&grants).await.unwrap();
    let owner = fixture.vtq.clone();
    act_as(&mut fixture, &role).await;

    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);

    let says = |error: &str| error.contains("lacks worker privileges on queue \"q\": GRANT ");
    let is_meant =
        |event: &WorkerEvent| matches!(event, WorkerEvent::SchedulesRefused { error } if says(error));
    until("it to say so", async || worker.events.count(is_meant) == 1).await;
    fixture.queue.send(&1).await.unwrap();
    until("it to work", async || fixture.archived().await == 1).await;

    fixture.vtq = owner;
    let other = fixture.start(handler_fn(|_, _| async {}), |builder| builder);
    until("the other to send", async || fixture.number("SELECT count(*) FROM vtq.other").await > 0).await;
    other.stop().await;
    let events = worker.events.clone();
    worker.stop().await;
    assert_eq!(events.count(|event| matches!(event, WorkerEvent::FiguresRefused { .. })), 1);
    drop_role(&fixture, &role).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn a_worker_reports_a_failed_maintenance_step() {
    let (mut fixture, role) = fixture().await;
    fixture.vtq.queue("q").unwrap().grant(&role, Purpose::Work).await.unwrap();
    let trigger = "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER audit AFTER DELETE ON vtq.q_attempts EXECUTE FUNCTION audit()";
    fixture.client.batch_execute(trigger).await.unwrap();
    fixture.client.batch_execute("SELECT vtq.send('q', '1')").await.unwrap();
    act_as(&mut fixture, &role).await;

    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);

    let is_report = |event: &WorkerEvent| matches!(event, WorkerEvent::MaintenanceRefused { error, .. } if error.starts_with("step attempts_retention: "));
    until("the failed step to be reported", async || worker.events.count(is_report) == 1).await;
    worker.stop().await;
    drop_role(&fixture, &role).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn worker_finishes_batches_without_the_grant_batch_and_reports_a_failed_follow_up() {
    let (mut fixture, role) = fixture().await;
    fixture.client.batch_execute("DELETE FROM vtq._schedule").await.unwrap();
    fixture.vtq.queue("q").unwrap().grant(&role, Purpose::Work).await.unwrap();
    act_as(&mut fixture, &role).await;
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);
    let reports = |text: &str| {
        worker
            .events
            .count(|event| matches!(event, WorkerEvent::BatchTrouble { error, .. } if error.contains(text)))
    };
    let with_follow_up =
        r#"SELECT vtq.fan_out('q', '{1}', on_success => '{"queue": "other", "message": 1}')"#;

    fixture.client.batch_execute(with_follow_up).await.unwrap();
    until("the follow-up", async || fixture.number("SELECT count(*) FROM vtq.other").await == 1).await;
    assert_eq!(reports(""), 0);

    let broken = format!(
        "SELECT vtq.grant('q', '{role}', 'batch'); ALTER TABLE vtq.other ADD CHECK (false) NOT VALID"
    );
    fixture.client.batch_execute(&format!("{broken}; {with_follow_up}")).await.unwrap();
    until("the report", async || reports("follow-up cannot be sent") > 0).await;
    worker.stop().await;
    drop_role(&fixture, &role).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn run_that_a_temporary_trigger_blocks_is_sent_after_its_grace() {
    let (mut fixture, role) = fixture().await;
    fixture.vtq.queue("q").unwrap().grant(&role, Purpose::Work).await.unwrap();
    let blocked = "DELETE FROM vtq._schedule;
        CREATE FUNCTION log_change() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER repack_trigger AFTER INSERT ON vtq.q EXECUTE FUNCTION log_change();
        SELECT vtq.schedule_add('nightly', '0 0 29 2 *', 'q', '{}', missed => 'skip')";
    fixture.client.batch_execute(blocked).await.unwrap();
    act_as(&mut fixture, &role).await;
    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);
    let is_refusal = |event: &WorkerEvent| matches!(event, WorkerEvent::ScheduleTrouble { .. });
    until("the refusal", async || worker.events.count(is_refusal) == 1).await;
    let make_due = "UPDATE vtq._schedule SET grace = '0', next_at = date_trunc('second', now()) + '1 s'";
    fixture.client.batch_execute(make_due).await.unwrap();
    let late = "SELECT count(*) FROM vtq._schedule WHERE next_at + grace < now()";
    until("the grace to end", async || fixture.number(late).await == 1).await;

    fixture.client.batch_execute("DROP TRIGGER repack_trigger ON vtq.q").await.unwrap();

    until("the run", async || fixture.archived().await == 1).await;
    worker.stop().await;
    drop_role(&fixture, &role).await;
}
