//! Any worker fires any schedule, and each tick is sent once.

use serde_json::json;
use vtq::schedule::{Missed, Schedule, ScheduleState};
use vtq::worker::{Capsule, WorkerEvent, handler_fn};
use vtq::{ConnectOptions, Created, ErrorKind, Outgoing, QueueOptions, Worker};

use super::{Fixture, Running, until};

/// Sends to `other`, which the fixture's workers do not serve.
fn every_second(name: &str) -> Schedule {
    Schedule::new(name, "* * * * * *", "other", Outgoing::new(&1).unwrap())
}

async fn fixture() -> Fixture {
    let fixture = Fixture::new(QueueOptions::new()).await;
    fixture.vtq.queue("other").unwrap().create(&QueueOptions::new()).await.unwrap();
    fixture
}

fn start(fixture: &Fixture) -> Running {
    fixture.start(handler_fn(|_, _| async {}), |builder| builder)
}

async fn sent(fixture: &Fixture) -> i64 {
    fixture.number("SELECT count(*) FROM vtq.other").await
}

/// An hourly schedule whose ticks are half an hour away from now, and whose last five nobody has sent.
async fn add_late(fixture: &Fixture, missed: Missed) {
    let minute = fixture.text("SELECT (extract(minute FROM clock_timestamp())::int + 30) % 60 || ''").await;
    let hourly = Schedule::new("s", format!("{minute} * * * *"), "other", Outgoing::new(&1).unwrap());
    fixture.vtq.schedule_add(&hourly.missed(missed)).await.unwrap();
    let set_back =
        "UPDATE vtq._schedule SET next_at = next_at - interval '5 h', due_at = next_at - interval '5 h'";
    fixture.client.batch_execute(set_back).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_workers_send_each_scheduled_run_once_even_if_one_is_killed() {
    let fixture = fixture().await;
    assert_eq!(fixture.vtq.schedule_add(&every_second("s")).await.unwrap(), Created::New);
    let (first, second) = (start(&fixture), start(&fixture));

    until("three ticks", async || sent(&fixture).await >= 3).await;
    first.kill();
    let before = sent(&fixture).await;
    until("three more", async || sent(&fixture).await >= before + 3).await;
    second.stop().await;

    // Every tick from the first to the last, each with one message.
    let odd = "
        SELECT count(*) FILTER (WHERE tick - last <> '1 s') FROM (
            SELECT tick, lag(tick) OVER (ORDER BY tick) AS last
            FROM (SELECT (headers #>> '{vtq_schedule,tick}')::timestamptz AS tick FROM vtq.other) AS t
        ) AS pairs";
    assert_eq!(fixture.number(odd).await, 0);
    let info = &fixture.vtq.schedules().await.unwrap()[0];
    assert_eq!((info.sent_total, info.skipped_total), (sent(&fixture).await as u64, 0));
    assert_eq!(info.last_id, Some(fixture.number("SELECT max(msg_id) FROM vtq.other").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_runs_follow_the_missed_policy() {
    for (missed, expected) in [
        (Missed::Skip, (0, 5)),
        (Missed::Once, (1, 4)),
        (Missed::All { cap: 100 }, (5, 0)),
        (Missed::All { cap: 2 }, (2, 3)),
    ] {
        let fixture = fixture().await;
        add_late(&fixture, missed).await;

        let worker = start(&fixture);
        until("the plan to go on", async || {
            fixture.number("SELECT count(*) FROM vtq._schedule WHERE next_at > clock_timestamp()").await == 1
        })
        .await;
        worker.stop().await;

        let info = &fixture.vtq.schedules().await.unwrap()[0];
        assert_eq!((info.sent_total, info.skipped_total), expected, "{missed:?}");
        assert_eq!(sent(&fixture).await as u64, info.sent_total);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_without_its_queue_reports_it_and_resumes_when_it_is_recreated() {
    let fixture = fixture().await;
    fixture.vtq.schedule_add(&every_second("s")).await.unwrap();
    let queue = fixture.vtq.queue("other").unwrap();
    queue.drop_queue().await.unwrap();
    let worker = start(&fixture);
    let events = worker.events.clone();

    until("the trouble to show", async || {
        fixture.vtq.schedules().await.unwrap()[0].state == ScheduleState::Failing
    })
    .await;
    let error = fixture.vtq.schedules().await.unwrap()[0].error.clone().unwrap();
    fixture.queue.send(&1).await.unwrap();
    until("the worker to work", async || fixture.archived().await == 1).await;
    queue.create(&QueueOptions::new()).await.unwrap();
    until("it to send again", async || sent(&fixture).await > 0).await;
    until("it to say so", async || events.count(|e| matches!(e, WorkerEvent::ScheduleBack { .. })) > 0).await;
    worker.stop().await;

    assert_eq!(error, "queue \"other\" does not exist");
    assert_eq!(events.count(|e| matches!(e, WorkerEvent::ScheduleTrouble { .. })), 1);
    assert_eq!(events.count(|e| matches!(e, WorkerEvent::ScheduleBack { .. })), 1);
    assert_eq!(fixture.vtq.schedules().await.unwrap()[0].error, None);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn runs_that_a_unique_key_skips_are_counted_and_logged() {
    let fixture = fixture().await;
    fixture.vtq.schedule_add(&every_second("every second").unique_key("k")).await.unwrap();

    let worker = start(&fixture);
    let events = worker.events.clone();
    let is_overlap =
        |e: &WorkerEvent| matches!(e, WorkerEvent::ScheduleOverlap { name, .. } if name == "every second");
    until("the event", async || events.count(is_overlap) > 0).await;
    until("the count", async || fixture.vtq.schedules().await.unwrap()[0].overlap_total > 0).await;
    worker.stop().await;

    let info = fixture.vtq.schedules().await.unwrap().remove(0);
    assert_eq!((sent(&fixture).await, info.sent_total, info.state), (1, 1, ScheduleState::Active));
    assert!(info.last_overlap_at > info.last_tick_at, "{info:?}");
}

/// Its next look comes only after a minute.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn listening_worker_is_notified_of_a_schedule_added_in_sql() {
    let fixture = fixture().await;
    let worker = start(&fixture);
    let events = worker.events.clone();
    until("the worker to sleep", async || events.count(|e| matches!(e, WorkerEvent::Asleep)) > 0).await;

    let add = "SELECT vtq.schedule_add('s', '* * * * * *', 'other', '1')";
    fixture.client.batch_execute(add).await.unwrap();

    until("a tick", async || sent(&fixture).await > 0).await;
    until("the event", async || events.count(|e| matches!(e, WorkerEvent::ScheduleFired { .. })) > 0).await;
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_expression_added_in_sql_fails_only_its_schedule() {
    let fixture = fixture().await;
    let add = "SELECT vtq.schedule_add('a', '61 * * * *', 'other', '1'),
        vtq.schedule_add('b', '* * * * * *', 'other', '1'), vtq.schedule_add('c', '0 0 30 2 *', 'other', '1')";
    fixture.client.batch_execute(add).await.unwrap();

    let worker = start(&fixture);
    until("a tick of the other one", async || sent(&fixture).await > 0).await;
    until("both errors to be written down", async || {
        fixture.vtq.schedules().await.unwrap().iter().filter(|info| info.error.is_some()).count() == 2
    })
    .await;
    worker.stop().await;

    let found = fixture.vtq.schedules().await.unwrap();
    let states: Vec<ScheduleState> = found.iter().map(|info| info.state).collect();
    assert_eq!(states, [ScheduleState::Failing, ScheduleState::Active, ScheduleState::Failing]);
    assert!(
        found[0].error.as_ref().unwrap().starts_with("cron \"61 * * * *\" is not allowed: "),
        "{found:?}"
    );
    assert!(found[2].error.as_ref().unwrap().ends_with("it never occurs"), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn schedule_without_further_runs_is_ignored() {
    let fixture = fixture().await;
    let past = Schedule::new("s", "0 0 0 1 1 * 2020", "other", Outgoing::new(&1).unwrap());

    fixture.vtq.schedule_add(&past).await.unwrap();

    assert_eq!(fixture.vtq.schedules().await.unwrap()[0].state, ScheduleState::Ended);
    assert_eq!(fixture.number("SELECT count(*) FROM vtq._due_in(NULL, 9, NULL)").await, 0);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn schedule_added_by_the_library_is_validated_and_planned_immediately() {
    let fixture = fixture().await;
    let add = async |cron: &str, zone: &str| {
        let schedule = Schedule::new("s", cron, "other", Outgoing::new(&json!({"n": 1})).unwrap());
        fixture.vtq.schedule_add(&schedule.timezone(zone)).await
    };

    for (cron, zone) in [("61 * * * *", "UTC"), ("0 0 30 2 *", "UTC"), ("0 * * * *", "Berlin")] {
        assert_eq!(add(cron, zone).await.unwrap_err().kind(), ErrorKind::InvalidArgument, "{cron} {zone}");
    }
    assert_eq!(add("0 3 * * *", "Europe/Berlin").await.unwrap(), Created::New);
    assert_eq!(add("0 3 * * *", "Europe/Berlin").await.unwrap(), Created::Existing);

    let info = &fixture.vtq.schedules().await.unwrap()[0];
    assert_eq!((info.state, info.body.get()), (ScheduleState::Active, "{\"n\": 1}"));
    assert!(info.next_at.unwrap() > fixture.vtq.now().await.unwrap());
    let id = fixture.vtq.schedule_run("s").await.unwrap();
    assert_eq!(id, 1);
    assert!(fixture.vtq.schedule_pause("s", Some("why"), None).await.unwrap());
    assert!(fixture.vtq.schedule_resume("s").await.unwrap());
    assert!(fixture.vtq.schedule_remove("s").await.unwrap());
    assert_eq!(fixture.vtq.schedule_run("s").await.unwrap_err().kind(), ErrorKind::ScheduleNotFound);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "all-tests")]
async fn schedule_whose_queue_is_locked_blocks_no_other() {
    let fixture = fixture().await;
    let to_q = Schedule::new("later", "* * * * * *", "q", Outgoing::new(&1).unwrap());
    fixture.vtq.schedule_add(&every_second("first")).await.unwrap();
    fixture.client.batch_execute("BEGIN; LOCK TABLE vtq.other").await.unwrap();
    let other = fixture.db.client().await;
    let handled = async || {
        let sql = "SELECT count(*) FROM vtq.q_archive";
        other.query_one(sql, &[]).await.unwrap().get::<_, i64>(0)
    };
    let options = ConnectOptions::from_url(fixture.db.url()).unwrap();
    let vtq = options.param("options", "-c lock_timeout=100ms").unwrap().connect().await.unwrap();
    let capsule = Capsule::new(["q"], handler_fn(|_, _| async {}));
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let worker = Worker::builder(&vtq).capsule(capsule).build().unwrap();
    let task = tokio::spawn(worker.run(async move {
        let _ = stopped.await;
    }));

    vtq.schedule_add(&to_q).await.unwrap();
    until("the later one to be sent", async || handled().await > 0).await;
    fixture.client.batch_execute("COMMIT").await.unwrap();

    until("the first one to be sent", async || sent(&fixture).await > 0).await;
    drop(stop);
    task.await.unwrap().unwrap();
}

#[cfg(feature = "all-tests")]
#[tokio::test(flavor = "multi_thread")]
async fn run_is_sent_behind_more_locked_schedules_than_a_poll_returns() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let setup = "SELECT vtq.schedule_add(n::text, '@yearly', 'q', '1', missed => 'once') FROM generate_series(100, 250) AS n;
        UPDATE vtq._schedule SET next_at = date_trunc('second', now()), due_at = date_trunc('second', now())";
    fixture.client.batch_execute(setup).await.unwrap();
    let locker = fixture.db.client().await;
    locker.batch_execute("BEGIN; SELECT FROM vtq._schedule WHERE name < '250' FOR UPDATE").await.unwrap();

    let worker = fixture.start(handler_fn(|_, _| async {}), |builder| builder);

    until("the last schedule's run", async || fixture.archived().await == 1).await;
    worker.stop().await;
}
