//! The options and the keys that a job type declares, through every way to enqueue it.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vtq::batch::{Batch, FollowUp};
use vtq::schedule::Schedule;
use vtq::topic::Subscription;
use vtq::worker::handler_fn;
use vtq::{Backoff, Context, ErrorKind, Failure, Job, JobKeys, OnConflict, QueueOptions, SendOptions};

use super::{Fixture, until};

const HOUR: Duration = Duration::from_secs(3600);

/// Its value says which keys it has.
#[derive(Default, Serialize, Deserialize)]
struct Export {
    unique: Option<u32>,
    customer: Option<u32>,
}

impl Export {
    fn with_keys(number: u32) -> Self {
        Self { unique: Some(number), customer: Some(number) }
    }
}

impl Job for Export {
    const QUEUE: &'static str = "exports";
    const KIND: Option<&'static str> = Some("export");
    type State = ();

    fn options() -> QueueOptions {
        QueueOptions::new().priorities([10, 0])
    }

    fn send_defaults() -> SendOptions {
        SendOptions::new().max_attempts(8).backoff(Backoff::fixed(HOUR)).timeout(2 * HOUR).priority(10)
    }

    fn job_keys(&self) -> JobKeys {
        let mut keys = JobKeys::new();
        if let Some(number) = self.unique {
            keys = keys.unique(format!("export/{number}"));
        }
        if let Some(customer) = self.customer {
            keys = keys.group(format!("customer/{customer}"));
        }
        keys
    }

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

/// An `Export` that declares no keys.
#[derive(Serialize, Deserialize)]
struct Keyless {}

impl Job for Keyless {
    const QUEUE: &'static str = Export::QUEUE;
    const KIND: Option<&'static str> = Export::KIND;
    type State = ();

    fn send_defaults() -> SendOptions {
        Export::send_defaults()
    }

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

/// Shares the queue of `Export`. It is debounced if it has a page.
#[derive(Serialize, Deserialize)]
struct Index {
    page: Option<u32>,
    version: u32,
}

impl Job for Index {
    const QUEUE: &'static str = "exports";
    const KIND: Option<&'static str> = Some("index");
    type State = ();

    fn send_defaults() -> SendOptions {
        let debounced = SendOptions::new().on_conflict(OnConflict::Replace).delay(HOUR).max_wait(2 * HOUR);
        debounced.max_attempts(2).header("team", "search").header("tier", "free")
    }

    fn job_keys(&self) -> JobKeys {
        self.page.map_or_else(JobKeys::new, |page| JobKeys::new().unique(format!("index/{page}")))
    }

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

async fn fixture() -> Fixture {
    let f = Fixture::new(QueueOptions::new()).await;
    f.vtq.create::<Export>().await.unwrap();
    f
}

/// Returns the options and the keys of the queued messages.
async fn stored(f: &Fixture) -> Vec<Value> {
    let statement = "SELECT jsonb_strip_nulls(jsonb_build_object(
            'kind', headers -> 'vtq_kind', 'attempts', max_attempts, 'priority', priority,
            'backoff', (policy #> '{backoff,base}')::numeric::integer, 'timeout', (policy -> 'timeout')::numeric::integer,
            'unique', unique_key, 'group', group_key, 'exclusive', exclusive_key
        )) FROM vtq.exports ORDER BY msg_id";
    f.client.query(statement, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

/// Returns what is stored for an `Export`, with these changes. Null removes a key.
fn export(changes: Value) -> Value {
    let mut all = json!({"kind": "export", "attempts": 8, "priority": 10, "backoff": 3600, "timeout": 7200});
    let fields = all.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    all
}

fn keyed(number: u32) -> Value {
    export(json!({"unique": format!("export/{number}"), "group": format!("customer/{number}")}))
}

#[tokio::test]
async fn every_direct_send_applies_the_options_and_the_keys() {
    let f = fixture().await;
    let (job, none) = (Export::with_keys, SendOptions::new());
    let mut client = f.db.client().await;

    f.vtq.enqueue(&job(1)).await.unwrap();
    f.vtq.enqueue_batch(&[job(2), job(1), job(3)], &none).await.unwrap();
    f.vtq.fan_out(&[job(4), job(1)], &Batch::new()).await.unwrap();
    let tx = client.transaction().await.unwrap();
    f.vtq.on(&tx).enqueue(&job(5)).await.unwrap();
    f.vtq.on(&tx).enqueue_batch(&[job(6)], &none).await.unwrap();
    f.vtq.on(&tx).fan_out(&[job(7)], &Batch::new()).await.unwrap();
    let description = vtq::job_json(&job(8), &none).unwrap();
    tx.execute("SELECT vtq.enqueue($1::text::jsonb)", &[&description]).await.unwrap();
    tx.commit().await.unwrap();
    f.vtq.schedule_add(&Schedule::job("nightly", "0 3 1 1 *", &job(9)).unwrap()).await.unwrap();
    f.vtq.schedule_run("nightly").await.unwrap();

    assert_eq!(stored(&f).await, (1..=9).map(keyed).collect::<Vec<_>>());
}

#[tokio::test]
async fn follow_ups_subscriptions_and_jobs_without_keys_get_the_options() {
    let f = fixture().await;
    let batch = Batch::new().on_end(FollowUp::job(&Export::default()).unwrap().max_attempts(3));

    f.vtq.enqueue(&Export::default()).await.unwrap();
    f.vtq.fan_out::<Export>(&[], &batch).await.unwrap();
    f.vtq.subscribe(&Subscription::job::<Keyless>("order.*").priority(0)).await.unwrap();
    f.vtq.publish("order.paid", &json!({})).await.unwrap();

    let changes = [json!({}), json!({"attempts": 3}), json!({"priority": 0})];
    assert_eq!(stored(&f).await, changes.map(export));
}

#[tokio::test]
async fn batch_of_jobs_with_keys_ends_after_its_members() {
    let f = fixture().await;
    let batch = Batch::new().on_success(FollowUp::new("q", vtq::Outgoing::new(&()).unwrap()).unwrap());

    let id = f.vtq.fan_out(&[1, 2, 1].map(Export::with_keys), &batch).await.unwrap();

    assert_eq!((f.vtq.batch_status(id).await.unwrap().queued, f.live().await), (2, 0));
    let worker = f.start_custom(|builder| builder.job::<Export>(()));
    until("the follow-up is sent", async || f.live().await == 1).await;
    assert_eq!(worker.stop().await.done, 2);
}

#[tokio::test]
async fn handler_applies_them_to_its_children_and_in_its_transaction() {
    let f = fixture().await;
    let handler = handler_fn(|_, context: Context| async move {
        let children = [Export { unique: None, customer: Some(1) }];
        context.start("export", &children, &SendOptions::new().max_attempts(3)).await?;
        let tx = context.transaction().await?;
        tx.enqueue(&Export::with_keys(2)).await?;
        tx.commit().await?;
        context.start("unique", &[Export::with_keys(3)], &SendOptions::new()).await
    });
    f.queue.send(&()).await.unwrap();

    f.start(handler, |builder| builder.once()).ended().await;

    assert_eq!(stored(&f).await, [export(json!({"attempts": 3, "group": "customer/1"})), keyed(2)]);
    let error = f.text("SELECT error_message FROM vtq.q_attempts").await;
    assert!(error.contains("child 1 cannot have a unique_key"), "{error}");
}

#[tokio::test]
async fn options_of_a_call_override_those_of_the_type_one_by_one() {
    let f = fixture().await;
    let new = SendOptions::new;
    let cases = [
        (new().max_attempts(2), json!({"attempts": 2})),
        (new().priority(0), json!({"priority": 0})),
        (new().backoff(Backoff::fixed(HOUR / 2)), json!({"backoff": 1800})),
        (new().timeout(HOUR), json!({"timeout": 3600})),
        (new().unique_key("other"), json!({"unique": "other"})),
        (new().group_key("other"), json!({"group": "other"})),
        (new().exclusive_key("other"), json!({"exclusive": "other", "group": null})),
    ];
    let job = Export::with_keys(1);

    for (options, changes) in cases {
        let mut expected = json!({"unique": "export/1", "group": "customer/1"});
        expected.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        for is_batch in [false, true] {
            if is_batch {
                f.vtq.enqueue_batch(std::slice::from_ref(&job), &options).await.unwrap();
            } else {
                f.vtq.enqueue_with(&job, &options).await.unwrap();
            }

            assert_eq!(stored(&f).await, [export(expected.clone())], "{changes}");
            f.client.batch_execute("SELECT vtq.cancel('exports', msg_id) FROM vtq.exports").await.unwrap();
        }
    }
}

#[tokio::test]
async fn methods_of_a_schedule_override_the_type() {
    let f = fixture().await;
    let schedule = Schedule::job("nightly", "0 3 1 1 *", &Export::with_keys(1)).unwrap();

    f.vtq.schedule_add(&schedule.timeout(HOUR).exclusive_key("other")).await.unwrap();
    f.vtq.schedule_run("nightly").await.unwrap();

    let changes = json!({"timeout": 3600, "unique": "export/1", "exclusive": "other"});
    assert_eq!(stored(&f).await, [export(changes)]);
}

#[tokio::test]
async fn types_of_one_queue_keep_their_own_options() {
    let f = fixture().await;
    f.vtq.create::<Index>().await.unwrap();

    f.vtq.enqueue(&Export::default()).await.unwrap();
    for version in [1, 2] {
        let options = SendOptions::new().header("tier", "paid");
        f.vtq.enqueue_with(&Index { page: Some(7), version }, &options).await.unwrap();
    }

    let index = json!({"kind": "index", "attempts": 2, "priority": 0, "unique": "index/7"});
    assert_eq!(stored(&f).await, [export(json!({})), index]);
    let latest = "SELECT concat_ws(' ', message ->> 'version', headers ->> 'team', headers ->> 'tier')
        FROM vtq.exports WHERE unique_key IS NOT NULL AND vt > clock_timestamp()";
    assert_eq!(f.text(latest).await, "2 search paid");
    assert_eq!(f.vtq.queue("exports").unwrap().options().await.unwrap()["max_attempts"], 10);
}

#[tokio::test]
async fn defaults_that_contradict_a_job_or_a_call_are_left_out() {
    let f = fixture().await;
    let index = |page| Index { page, version: 1 };
    let now = f.client.query_one("SELECT clock_timestamp()", &[]).await.unwrap().get(0);

    f.vtq.enqueue(&index(None)).await.unwrap();
    f.vtq.enqueue_batch(&[index(None), index(Some(1))], &SendOptions::new()).await.unwrap();
    f.vtq.enqueue_with(&index(Some(2)), &SendOptions::new().on_conflict(OnConflict::Skip)).await.unwrap();
    f.vtq.enqueue_with(&index(Some(3)), &SendOptions::new().visible_at(now)).await.unwrap();

    let due = "SELECT string_agg((vt <= clock_timestamp())::text, ' ' ORDER BY msg_id) FROM vtq.exports";
    assert_eq!(f.text(due).await, "false false false false true");
}

#[tokio::test]
async fn default_that_a_sender_cannot_apply_is_rejected_by_name() {
    let f = fixture().await;

    let errors = [
        Schedule::job("index", "0 3 * * *", &Index { page: Some(1), version: 1 }).unwrap_err(),
        FollowUp::job(&Export::with_keys(1)).unwrap_err(),
        f.vtq.subscribe(&Subscription::job::<Index>("page.*")).await.unwrap_err(),
    ];

    let problems = [
        "Index` declares on_conflict, but a schedule accepts only priority, max_attempts, backoff, timeout, headers, ",
        "Export` declares unique_key, but a follow-up accepts only",
        "Index` declares delay, but a subscription accepts only",
    ];
    for (error, problem) in errors.iter().zip(problems) {
        assert!(error.kind() == ErrorKind::InvalidArgument && error.to_string().contains(problem), "{error}");
    }
}

#[derive(Serialize, Deserialize)]
struct Keyed<T>(T);

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Job for Keyed<T> {
    const QUEUE: &'static str = "exports";
    const KIND: Option<&'static str> = Some("keyed");
    type State = ();

    fn job_keys(&self) -> JobKeys {
        JobKeys::new().exclusive("account/7")
    }

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[tokio::test]
async fn subscription_rejects_a_type_with_keys() {
    #[derive(Serialize, Deserialize)]
    enum Event {
        Paid {
            by: String,
            from: std::net::IpAddr,
            cents: (std::num::NonZeroU32, f64),
            items: Vec<Event>,
            extra: Value,
        },
    }
    let f = fixture().await;

    for subscription in [Subscription::job::<Export>("order.*"), Subscription::job::<Keyed<Event>>("order.*")]
    {
        let error = f.vtq.subscribe(&subscription).await.unwrap_err();

        assert!(error.to_string().contains("declares job_keys"), "{error}");
    }
    assert_eq!(f.vtq.subscriptions(None).await.unwrap(), []);
}

#[tokio::test]
async fn published_job_never_runs_without_the_keys_that_only_its_worker_can_detect() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Event {
        Paid,
    }
    let f = fixture().await;
    f.vtq.subscribe(&Subscription::job::<Keyed<Event>>("order.*")).await.unwrap();
    f.vtq.publish("order.paid", &Event::Paid).await.unwrap();
    f.vtq.enqueue(&Keyed(Event::Paid)).await.unwrap();

    let worker = vtq::Worker::builder(&f.vtq).job::<Keyed<Event>>(()).once().build().unwrap();
    let summary = worker.run(std::future::pending()).await.unwrap();

    assert_eq!((summary.done, summary.dead), (1, 1));
    assert!(
        f.text("SELECT error_message FROM vtq.exports_attempts WHERE msg_id = 1").await.contains("job_keys")
    );
}

#[derive(Serialize, Deserialize)]
struct Limited<const ATTEMPTS: u16, const LEASE: u64>;

impl<const ATTEMPTS: u16, const LEASE: u64> Job for Limited<ATTEMPTS, LEASE> {
    const QUEUE: &'static str = "shared_options";
    const KIND: Option<&'static str> = Some("limited");
    type State = ();

    fn options() -> QueueOptions {
        QueueOptions::new().max_attempts(ATTEMPTS).visibility_timeout(Duration::from_secs(LEASE))
    }

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[tokio::test]
async fn type_that_contradicts_the_options_of_another_is_rejected_before_it_writes() {
    let (f, other_database) = (fixture().await, fixture().await);
    f.vtq.create::<Limited<3, 9>>().await.unwrap();

    let error = f.vtq.create::<Limited<8, 9>>().await.unwrap_err().to_string();

    for part in ["Limited<8, 9>` declares max_attempts 8", "Limited<3, 9>` declares 3", "`send_defaults`"] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(f.vtq.queue("shared_options").unwrap().options().await.unwrap()["max_attempts"], 3);
    f.vtq.create::<Limited<3, 9>>().await.unwrap();
    other_database.vtq.create::<Limited<8, 9>>().await.unwrap();
}
