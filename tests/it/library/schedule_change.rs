//! Changing a schedule's expression or time zone first sends the runs that were due.

use vtq::schedule::{Missed, Schedule};
use vtq::worker::{Capsule, handler_fn};
use vtq::{ConnectOptions, Outgoing, QueueOptions, Vtq, Worker};

use crate::worker::{Fixture, until};

const YEARLY: &str = "0 0 1 1 *";
const CHANGE_IN_SQL: &str = "SELECT vtq.schedule_add('s', '0 0 1 1 *', 'q', '\"new\"')";

/// Adds an hourly schedule for queue `bills`, with five runs due. The latest is half an hour old.
async fn with_five_due(missed: Missed) -> (Fixture, String) {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.vtq.queue("bills").unwrap().create(&QueueOptions::new()).await.unwrap();
    let cron =
        fixture.text("SELECT (extract(minute FROM clock_timestamp())::int + 30) % 60 || ' * * * *'").await;
    fixture.vtq.schedule_add(&schedule(&cron, "old").missed(missed)).await.unwrap();
    make_five_due(&fixture).await;
    (fixture, cron)
}

async fn make_five_due(fixture: &Fixture) {
    let rewind = "UPDATE vtq._schedule
        SET next_at = next_at - interval '5 h', due_at = next_at - interval '5 h', added_at = added_at - interval '6 h'";
    fixture.client.batch_execute(rewind).await.unwrap();
}

fn schedule(cron: &str, message: &str) -> Schedule {
    Schedule::new("s", cron, "bills", Outgoing::new(&message).unwrap())
}

/// Returns how many old messages were sent, and how many runs were skipped.
async fn outcome(fixture: &Fixture) -> (i64, i64) {
    let sent = fixture.number("SELECT count(*) FROM vtq.bills WHERE message = '\"old\"'").await;
    (sent, fixture.number("SELECT skipped_ct FROM vtq.schedule_list()").await)
}

async fn run_worker_until(fixture: &Fixture, vtq: &Vtq, sent_ct: i64) {
    let worker =
        Worker::builder(vtq).capsule(Capsule::new(["q"], handler_fn(|_, _| async {}))).build().unwrap();
    let is_sent = async || fixture.number("SELECT sent_ct FROM vtq.schedule_list()").await == sent_ct;
    tokio::select! {
        stopped = worker.run(std::future::pending()) => panic!("{stopped:?}"),
        () = until("the due runs are sent", is_sent) => {}
    }
}

async fn connect_as(fixture: &Fixture, purpose: &str) -> (Vtq, String) {
    let role = format!("{}_{purpose}", fixture.db.name());
    let grant = format!("CREATE ROLE {role}; SELECT vtq.grant('*', '{role}', '{purpose}')");
    fixture.client.batch_execute(&grant).await.unwrap();
    let options =
        ConnectOptions::from_url(fixture.db.url()).unwrap().param("options", &format!("-c role={role}"));
    (options.unwrap().connect().await.unwrap(), role)
}

#[tokio::test]
async fn new_expression_first_applies_the_previous_missed_policy() {
    for (missed, expected) in [
        (Missed::Skip, (0, 5)),
        (Missed::Once, (1, 4)),
        (Missed::All { cap: 100 }, (5, 0)),
        (Missed::All { cap: 2 }, (2, 3)),
    ] {
        let (fixture, _) = with_five_due(missed).await;

        fixture.vtq.schedule_add(&schedule(YEARLY, "new")).await.unwrap();

        assert_eq!(outcome(&fixture).await, expected, "{missed:?}");
        let next = fixture
            .text("SELECT to_char(due_at AT TIME ZONE 'UTC', 'MM-DD HH24:MI') FROM vtq._schedule")
            .await;
        assert_eq!(next, "01-01 00:00");
    }
}

#[tokio::test]
async fn new_time_zone_first_sends_the_due_runs() {
    let (fixture, cron) = with_five_due(Missed::All { cap: 100 }).await;

    fixture.vtq.schedule_add(&schedule(&cron, "new").timezone("Asia/Tokyo")).await.unwrap();

    assert_eq!(outcome(&fixture).await, (5, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_sends_the_runs_that_were_due_at_a_change_in_sql() {
    let (fixture, _) = with_five_due(Missed::All { cap: 100 }).await;
    let (worker, role) = connect_as(&fixture, "work").await;

    // A program that adds its schedules at every start repeats the call.
    fixture.client.batch_execute(&format!("{CHANGE_IN_SQL}; {CHANGE_IN_SQL}")).await.unwrap();
    run_worker_until(&fixture, &worker, 5).await;

    assert_eq!(outcome(&fixture).await, (5, 0));
    fixture.client.batch_execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_sends_them_if_the_changing_role_may_not_send() {
    let (fixture, _) = with_five_due(Missed::All { cap: 100 }).await;
    let (planner, role) = connect_as(&fixture, "plan").await;

    planner.schedule_add(&schedule(YEARLY, "new")).await.unwrap();

    assert_eq!(outcome(&fixture).await, (0, 0));
    run_worker_until(&fixture, &fixture.vtq, 5).await;
    assert_eq!(outcome(&fixture).await, (5, 0));
    fixture.client.batch_execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_schedule_sends_them_when_it_is_resumed() {
    let (fixture, _) = with_five_due(Missed::All { cap: 100 }).await;
    fixture.vtq.schedule_pause("s", None, None).await.unwrap();

    fixture.vtq.schedule_add(&schedule(YEARLY, "new")).await.unwrap();

    assert_eq!(outcome(&fixture).await, (0, 0));
    fixture.vtq.schedule_resume("s").await.unwrap();
    run_worker_until(&fixture, &fixture.vtq, 5).await;
    assert_eq!(outcome(&fixture).await, (5, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_previous_queue_does_not_block_the_schedule() {
    let (fixture, _) = with_five_due(Missed::All { cap: 100 }).await;

    fixture
        .client
        .batch_execute(&format!("{CHANGE_IN_SQL}; SELECT vtq.drop_queue('bills'), vtq.pause('q')"))
        .await
        .unwrap();
    run_worker_until(&fixture, &fixture.vtq, 5).await;

    assert_eq!(fixture.number("SELECT count(*) FROM vtq.q WHERE message = '\"new\"'").await, 5);
}
