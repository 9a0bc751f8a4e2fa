//! Runs the service on a temporary PostgreSQL server, and calls it over HTTPS.

use std::net::TcpListener;
use std::time::Duration;

use axum_server::tls_rustls::RustlsConfig;
use reqwest::{Certificate, Client, StatusCode};
use serde_json::{Value, json};
use shop::Shop;
use sqlx::PgPool;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use vtq_dev::Cluster;

struct Service {
    url: String,
    client: Client,
    stop: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Service {
    async fn start(postgres: &Cluster) -> Self {
        let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let (certificate, key) = (pair.cert.pem(), pair.signing_key.serialize_pem());
        let roots = [Certificate::from_pem(certificate.as_bytes()).unwrap()];
        let client = Client::builder().no_proxy().tls_certs_only(roots).build().unwrap();
        let tls = RustlsConfig::from_pem(certificate.into(), key.into()).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/orders", listener.local_addr().unwrap());
        let (shop, stop) = (Shop::open(&postgres.url()).await.unwrap(), CancellationToken::new());
        let task = tokio::spawn(shop.serve(listener, tls, stop.clone().cancelled_owned()));
        Self { url, client, stop, task }
    }

    async fn post(&self, path: &str, body: Value) -> StatusCode {
        self.client.post(format!("{}{path}", self.url)).json(&body).send().await.unwrap().status()
    }

    /// Waits until the first order has this state, and returns its balance.
    async fn balance_when(&self, state: &str) -> Value {
        let order = async || -> Value {
            self.client.get(format!("{}/1", self.url)).send().await.unwrap().json().await.unwrap()
        };
        until(async || order().await["state"] == state).await;
        order().await["balance"].take()
    }
}

async fn until(mut is_so: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !is_so().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.expect("the condition holds within a minute");
}

fn postgres() -> Cluster {
    Cluster::builder().fetch_if_missing().start().unwrap()
}

async fn count(pool: &PgPool, statement: &'static str) -> i64 {
    sqlx::query_scalar(statement).fetch_one(pool).await.unwrap()
}

#[tokio::test]
async fn approved_order_is_charged_once_and_shipped() {
    let postgres = postgres();
    let shop = Service::start(&postgres).await;

    let order = json!({"cents": 2000, "discount": {"type": "percent", "percent": 12.5}});
    assert_eq!(shop.post("", order).await, StatusCode::CREATED);
    assert_eq!(shop.balance_when("paid").await, 1750);
    assert_eq!(shop.post("/1/review", json!({"approved": true})).await, StatusCode::ACCEPTED);

    assert_eq!(shop.balance_when("shipped").await, 1750);
    assert_eq!(shop.post("/1/review", json!({"approved": false})).await, StatusCode::CONFLICT);
    assert_eq!(shop.post("/2/review", json!({"approved": true})).await, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn failed_request_leaves_no_job() {
    let postgres = postgres();
    let shop = Service::start(&postgres).await;
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    // This fails the statement after the enqueue.
    sqlx::query("ALTER TABLE purchase ADD CHECK (job_id IS NULL)").execute(&pool).await.unwrap();

    assert_eq!(shop.post("", json!({"cents": 500})).await, StatusCode::INTERNAL_SERVER_ERROR);

    assert_eq!(count(&pool, "SELECT count(*) FROM vtq.orders").await, 0);
}

#[tokio::test]
async fn shutdown_finishes_a_running_step_and_the_next_process_refunds_the_order() {
    let postgres = postgres();
    let shop = Service::start(&postgres).await;
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    let mut blocker = pool.begin().await.unwrap();
    sqlx::query("LOCK TABLE ledger").execute(&mut *blocker).await.unwrap();
    shop.post("", json!({"cents": 900, "discount": {"type": "voucher", "cents": 200}})).await;
    let blocked = "SELECT count(*) FROM pg_locks WHERE relation = 'ledger'::regclass AND NOT granted";
    until(async || count(&pool, blocked).await == 1).await;

    shop.stop.cancel();
    until(async || shop.client.get(&shop.url).send().await.is_err()).await;
    blocker.commit().await.unwrap();
    shop.task.await.unwrap().unwrap();

    assert_eq!(count(&pool, "SELECT sum(cents)::bigint FROM ledger").await, 700);
    let shop = Service::start(&postgres).await;
    shop.post("/1/review", json!({"approved": false})).await;
    assert_eq!(shop.balance_when("refunded").await, 0);
}
