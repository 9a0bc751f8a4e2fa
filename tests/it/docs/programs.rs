// Generated from docs/manual by `bash docs/generate`. Edit the pages instead.

mod batches_1 {
use vtq::batch::{Batch, FollowUp};
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Resize {
    photo: u64,
}

impl Job for Resize {
    const QUEUE: &'static str = "photos";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        // Resize the photo here.
        Ok(())
    }
}

#[derive(serde::Serialize, serde::Deserialize)]
struct AlbumReady {
    album: u64,
}

impl Job for AlbumReady {
    const QUEUE: &'static str = "mails";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        println!("Album {} is ready", self.album);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Resize>().await?;
    vtq.create::<AlbumReady>().await?;

    let photos: Vec<Resize> = (1..=100).map(|photo| Resize { photo }).collect();
    let batch = Batch::new().name("album 7").on_success(FollowUp::job(&AlbumReady { album: 7 })?);
    vtq.fan_out(&photos, &batch).await?;

    let worker = Worker::builder(&vtq).job::<Resize>(()).job::<AlbumReady>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod changing_jobs_1 {
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Welcome {
    to: String,
    language: Option<String>,
}

impl Job for Welcome {
    const QUEUE: &'static str = "emails";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        println!("Welcome, {} ({})", self.to, self.language.as_deref().unwrap_or("en"));
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Welcome>().await?;

    // The previous version enqueued this.
    vtq.queue("emails")?.send(&serde_json::json!({"to": "ann"})).await?;

    let worker = Worker::builder(&vtq).job::<Welcome>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod child_jobs_1 {
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Node {
    name: String,
    inputs: Vec<String>,
}

impl Job for Node {
    const QUEUE: &'static str = "nodes";
    type State = ();

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        context.set_result(&format!("{}({})", self.name, self.inputs.join(", ")));
        Ok(())
    }
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Chain;

impl Job for Chain {
    const QUEUE: &'static str = "chains";
    type State = ();

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        let fetched: Vec<String> = context.call("fetch", &[Node { name: "fetch".into(), inputs: vec![] }]).await?;
        let resized: Vec<String> = context.call("resize", &[Node { name: "resize".into(), inputs: fetched }]).await?;
        println!("chain: {}", resized[0]);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Node>().await?;
    vtq.create::<Chain>().await?;

    vtq.enqueue(&Chain).await?;
    Worker::builder(&vtq).job::<Node>(()).job::<Chain>(()).once().build()?.run(vtq::shutdown_signal()).await?;
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod enqueueing_1 {
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Ship {
    purchase: i64,
}

impl Job for Ship {
    const QUEUE: &'static str = "shipments";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        println!("Shipping purchase {}", self.purchase);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Ship>().await?;

    let (mut client, connection) = tokio_postgres::connect(&std::env::var("DATABASE_URL")?, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    client.batch_execute("CREATE TABLE IF NOT EXISTS purchase (id bigint)").await?;

    let tx = client.transaction().await?;
    tx.execute("INSERT INTO purchase VALUES (7)", &[]).await?;
    vtq.on(&tx).enqueue(&Ship { purchase: 7 }).await?;
    tx.commit().await?;

    let worker = Worker::builder(&vtq).job::<Ship>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
{
use std::time::Duration;
use vtq::SendOptions;

let options = SendOptions::new().delay(Duration::from_secs(15 * 60));
vtq.enqueue_with(&Ship { purchase: 8 }, &options).await?;
}
{
let jobs = [10, 11, 12].map(|purchase| Ship { purchase });
vtq.enqueue_batch(&jobs, &vtq::SendOptions::new()).await?;
}
{
use vtq::QueueOptions;

// Put this function in the job's `impl Job`.
fn options() -> QueueOptions {
    QueueOptions::new().max_attempts(8).priorities([10, 0])
}
}
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod hooks_1 {
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Charge {
    purchase: i64,
}

impl Job for Charge {
    const QUEUE: &'static str = "orders";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        Err(Failure::permanent("the card was declined"))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Charge>().await?;

    vtq.enqueue(&Charge { purchase: 7 }).await?;

    let worker = Worker::builder(&vtq)
        .job::<Charge>(())
        .on_dead_letter(|charge: Charge, _| async move { println!("Cancelling purchase {}", charge.purchase) })
        .once()
        .build()?;
    worker.run(vtq::shutdown_signal()).await?;
{
use vtq::worker::Outcome;

let builder = Worker::builder(&vtq).middleware(|message, context, next| async move {
    match next.run(message, context).await {
        // 23503 is a foreign key violation.
        Outcome::Failed(failure) if failure.error_code() == Some("23503") => Outcome::Failed(failure.into_permanent()),
        outcome => outcome,
    }
});
}
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod keys_1 {
use vtq::{Context, Failure, Job, SendOptions, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Digest {
    user: i64,
}

impl Job for Digest {
    const QUEUE: &'static str = "emails";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        println!("Sending the digest to user {}", self.user);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Digest>().await?;

    for _ in 0..2 {
        vtq.enqueue_with(&Digest { user: 7 }, &SendOptions::new().unique_key("digest/7")).await?;
    }

    let worker = Worker::builder(&vtq).job::<Digest>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
{
use std::time::Duration;

let options = SendOptions::new()
    .unique_key("digest/8")
    .on_conflict(vtq::OnConflict::Replace)
    .delay(Duration::from_secs(5))
    .max_wait(Duration::from_secs(60));
vtq.enqueue_with(&Digest { user: 8 }, &options).await?;
}
{
vtq.enqueue_with(&Digest { user: 7 }, &SendOptions::new().group_key("user/7")).await?;
}
{
use vtq::{QueueOptions, Rate};

// Put this function in the job's `impl Job`.
fn options() -> QueueOptions {
    QueueOptions::new().max_in_flight(10).rate(Rate { limit: 100, interval: std::time::Duration::from_secs(60) })
}
}
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod quick_start_1 {
// src/main.rs
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Welcome {
    to: String,
}

impl Job for Welcome {
    const QUEUE: &'static str = "emails";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        println!("Welcome, {}", self.to);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Welcome>().await?;

    vtq.enqueue(&Welcome { to: "ann@example.com".into() }).await?;

    let worker = Worker::builder(&vtq).job::<Welcome>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod results_1 {
use std::time::Duration;
use vtq::{Context, Failure, Job, SendOptions, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct CountWords {
    text: String,
}

impl Job for CountWords {
    const QUEUE: &'static str = "texts";
    type State = ();

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        context.report_progress(50.0, "counting");
        context.set_result(&self.text.split(' ').count());
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<CountWords>().await?;

    let options = SendOptions::new().keep_result(Duration::from_secs(3600));
    let id = vtq.enqueue_with(&CountWords { text: "a job queue in PostgreSQL".into() }, &options).await?;

    let worker = Worker::builder(&vtq).job::<CountWords>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;

    let result = vtq.queue(CountWords::QUEUE)?.wait_for_result(id, Duration::from_secs(30)).await?;
    println!("{} words", result.value::<usize>()?);
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod retries_1 {
use std::time::Duration;
use vtq::{Backoff, Context, Failure, Job, QueueOptions, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Deliver {
    url: String,
}

impl Job for Deliver {
    const QUEUE: &'static str = "webhooks";
    type State = ();

    fn options() -> QueueOptions {
        QueueOptions::new().max_attempts(10).backoff(&Backoff::exponential(Duration::from_secs(1)))
    }

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        let attempt = context.message().map_or(1, |message| message.attempt);
        println!("Attempt {attempt} for {}", self.url);
        if attempt == 1 { Err(Failure::new("the server is down")) } else { Ok(()) }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Deliver>().await?;

    vtq.enqueue(&Deliver { url: "https://example.com/hook".into() }).await?;

    let worker = || Worker::builder(&vtq).job::<Deliver>(()).once().build();
    worker()?.run(vtq::shutdown_signal()).await?;
    // A worker without `once` waits for the retry by itself.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    worker()?.run(vtq::shutdown_signal()).await?;
{
fn check(status: u16) -> Result<(), Failure> {
    match status {
        410 => Err(Failure::permanent("the endpoint was removed").code("gone")),
        429 => Err(Failure::defer(Duration::from_secs(60))),
        500.. => Err(Failure::new(format!("status {status}")).retry_after(Duration::from_secs(10))),
        _ => Ok(()),
    }
}
}
{
async fn write_receipt(purchase: i64, context: Context) -> Result<(), Failure> {
    let tx = context.transaction().await?;
    tx.execute("INSERT INTO receipt VALUES ($1)", &[&purchase]).await?;
    tx.done().await?;
    Ok(())
}
}
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod rust_1 {
use vtq::{Context, Failure, Job, QueueOptions, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Charge {
    order: i64,
    cents: i64,
}

impl Job for Charge {
    const QUEUE: &'static str = "charges";
    type State = ();

    fn options() -> QueueOptions {
        QueueOptions::new().max_attempts(8)
    }

    async fn run(self, _state: &(), _context: Context) -> Result<(), Failure> {
        println!("charging {} cents for order {}", self.cents, self.order);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Without a subscriber, the worker logs nothing.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Charge>().await?;
    vtq.enqueue(&Charge { order: 7, cents: 1200 }).await?;

    let worker = Worker::builder(&vtq).job::<Charge>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
{
use std::time::Duration;
use serde::de::IgnoredAny;
use vtq::{Context, Failure};

const DAY: Duration = Duration::from_secs(86_400);

async fn import(path: &str, context: Context) -> Result<(), Failure> {
    let rows = context.checkpoint("count", async || Ok(std::fs::read_to_string(path)?.lines().count() as i64)).await?;
    let approver: String = context.wait("approved", DAY).await?;
    let statement = "INSERT INTO import (rows, approver) VALUES ($1, $2)";
    context.step_in_transaction("record", async |tx| Ok(tx.execute(statement, &[&rows, &approver]).await?)).await?;
    context.wait::<IgnoredAny>("published", DAY).await?;
    Ok(())
}
}
{
use std::time::Duration;
use vtq::worker::Capsule;
use vtq::{Failure, Vtq, Worker};

#[derive(serde::Deserialize)]
struct Email {
    to: String,
}

fn email_worker(vtq: &Vtq) -> vtq::Result<Worker> {
    let handler = vtq::worker::json(|email: Email, _context| async move {
        println!("sending an email to {}", email.to);
        Ok::<_, Failure>(())
    });
    Worker::builder(vtq)
        .capsule(Capsule::new(["emails"], handler).concurrency(50))
        .drain_timeout(Duration::from_secs(60))
        .build()
}
}
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod scaling_1 {
fn unused() {
{
use vtq::{ConnectOptions, Vtq};

fn connect() -> vtq::Result<Vtq> {
    let shard = |url| ConnectOptions::from_url(url)?.lazy();
    Vtq::sharded([shard("postgres://a/shop")?, shard("postgres://b/shop")?])
}
}
}
}

mod schedules_1 {
use vtq::schedule::{Missed, Schedule};
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Report {}

impl Job for Report {
    const QUEUE: &'static str = "reports";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        println!("Building the nightly report");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Report>().await?;

    let nightly = Schedule::job("nightly", "30 2 * * *", &Report {})?;
    vtq.schedule_add(&nightly.timezone("Europe/Berlin").missed(Missed::Once)).await?;
    vtq.schedule_run("nightly").await?; // Try it now, instead of tonight.

    let worker = Worker::builder(&vtq).job::<Report>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
{
vtq.schedule_add(&Schedule::job("report-acme", "0 3 * * *", &Report {})?).await?;
vtq.schedule_remove("report-acme").await?;
}
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod steps_1 {
use vtq::steps::StepOptions;
use vtq::{Context, Failure, Job, Vtq, Worker};

async fn ship(order: i64) -> Result<(), Failure> {
    Err(Failure::permanent(format!("the address of order {order} does not exist")).code("bad_address"))
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Deliver {
    order: i64,
}

impl Job for Deliver {
    const QUEUE: &'static str = "orders";
    type State = ();

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        let order = self.order;
        context.checkpoint("charge", async || Ok(println!("Charging order {order}"))).await?;
        match context.checkpoint_with("ship", &StepOptions::new().attempts(3), || ship(order)).await {
            Err(error) if error.failed_step().is_some() => {
                let code = error.error_code().unwrap_or_default();
                let refund = async || Ok(println!("Refunding order {order}: {code}"));
                context.checkpoint_with("refund", &StepOptions::new().attempts(10), refund).await
            }
            other => other,
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Deliver>().await?;

    vtq.enqueue(&Deliver { order: 7 }).await?;
    Worker::builder(&vtq).job::<Deliver>(()).once().build()?.run(vtq::shutdown_signal()).await?;
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod testing_1 {
// tests/receipts.rs
use vtq::{Context, Failure, Job, Vtq, Worker, testing};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Receipt {
    cents: i64,
}

impl Job for Receipt {
    const QUEUE: &'static str = "receipts";
    type State = ();

    async fn run(self, _: &(), _: Context) -> Result<(), Failure> {
        if self.cents <= 0 { Err(Failure::permanent("nothing was paid")) } else { Ok(()) }
    }
}

#[tokio::test]
async fn an_empty_receipt_fails() {
    let failure = Receipt { cents: 0 }.run(&(), testing::context()).await.unwrap_err();
    assert!(failure.is_permanent());
}

#[tokio::test]
async fn a_receipt_is_sent() -> Result<(), Box<dyn std::error::Error>> {
    let postgres = vtq_dev::Cluster::builder().fetch_if_missing().start()?;
    let vtq = Vtq::connect(&postgres.url()).await?;
    vtq.migrate().await?;
    vtq.create::<Receipt>().await?;

    vtq.enqueue(&Receipt { cents: 1200 }).await?;
    assert_eq!(testing::enqueued::<Receipt>(&vtq).await?, [Receipt { cents: 1200 }]);

    let worker = Worker::builder(&vtq).job::<Receipt>(()).once().build()?;
    assert_eq!(worker.run(std::future::pending()).await?.done, 1);
    Ok(())
}
#[derive(serde::Serialize, serde::Deserialize)]
struct Fulfil {
    order: i64,
}

impl Job for Fulfil {
    const QUEUE: &'static str = "orders";
    /// Stands in for the payment service.
    type State = tokio::sync::Mutex<Vec<String>>;

    async fn run(self, payments: &Self::State, context: Context) -> Result<(), Failure> {
        let pay = async |action: &str| {
            payments.lock().await.push(format!("{action} {}", self.order));
            Ok(())
        };
        context.checkpoint("charge", || pay("charge")).await?;
        let is_approved: bool = context.wait("review", std::time::Duration::from_secs(86_400)).await?;
        if !is_approved {
            context.checkpoint("refund", || pay("refund")).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_rejected_order_is_refunded() {
    let payments = tokio::sync::Mutex::default();
    let first = testing::Delivery::of(&Fulfil { order: 7 });
    let waiting = Fulfil { order: 7 }.run(&payments, first.context()).await.unwrap_err();
    assert_eq!(waiting.error_class(), Some("Suspended"));

    let second = first.replay().step("review", &false);
    Fulfil { order: 7 }.run(&payments, second.context()).await.unwrap();
    assert_eq!(*payments.lock().await, ["charge 7", "refund 7"]);
}
}

mod topics_1 {
use vtq::topic::Subscription;
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Audit {
    order: i64,
}

impl Job for Audit {
    const QUEUE: &'static str = "audit";
    type State = ();

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        let topic = context.message().and_then(|message| message.topic()).unwrap_or_default();
        println!("{topic}: order {}", self.order);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Audit>().await?;

    vtq.subscribe(&Subscription::job::<Audit>("order.*")).await?;
    vtq.publish("order.paid", &serde_json::json!({"order": 7})).await?;

    let worker = Worker::builder(&vtq).job::<Audit>(()).once().build()?;
    worker.run(vtq::shutdown_signal()).await?;
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

mod waits_1 {
use std::time::Duration;
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Fulfil {
    order: i64,
}

impl Job for Fulfil {
    const QUEUE: &'static str = "orders";
    type State = ();

    async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
        let order = self.order;
        context.checkpoint("charge", async || Ok(println!("Charging order {order}"))).await?;
        let approver: String = context.wait("approved", Duration::from_secs(86_400)).await?;
        context.checkpoint("ship", async || Ok(println!("Shipping order {order}, approved by {approver}"))).await
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let vtq = Vtq::connect(&std::env::var("DATABASE_URL")?).await?;
    vtq.migrate().await?;
    vtq.create::<Fulfil>().await?;

    let id = vtq.enqueue(&Fulfil { order: 7 }).await?;
    let worker = || Worker::builder(&vtq).job::<Fulfil>(()).once().build();
    worker()?.run(vtq::shutdown_signal()).await?; // The job charges the order, and waits.

    vtq.queue(Fulfil::QUEUE)?.signal(id, "approved", "ann").await?;
    worker()?.run(vtq::shutdown_signal()).await?; // The job resumes, and does not charge again.
{
async fn review(context: Context) -> Result<(), Failure> {
    const DAY: Duration = Duration::from_secs(86_400);
    match context.wait_any("first day", &["approved"], DAY).await {
        Err(error) if error.error_class() == Some("StepTimeout") => {
            context.checkpoint("remind", async || Ok(println!("Please approve"))).await?
        }
        other => drop(other?),
    }
    println!("review: {}", context.wait::<String>("approved", 7 * DAY).await?);
    Ok(())
}
}
    Ok(())
}
pub(super) fn run() -> std::process::ExitCode { std::process::Termination::report(main()) }
}

pub(super) const PROGRAMS: &[super::Program] = &[
    ("batches", batches_1::run),
    ("changing-jobs", changing_jobs_1::run),
    ("child-jobs", child_jobs_1::run),
    ("enqueueing", enqueueing_1::run),
    ("hooks", hooks_1::run),
    ("keys", keys_1::run),
    ("quick-start", quick_start_1::run),
    ("results", results_1::run),
    ("retries", retries_1::run),
    ("rust", rust_1::run),
    ("schedules", schedules_1::run),
    ("steps", steps_1::run),
    ("topics", topics_1::run),
    ("waits", waits_1::run),
];
