//! The page, asked as a browser asks it.

#[cfg(feature = "all-tests")]
mod access;
#[cfg(feature = "all-tests")]
mod assistant;
#[cfg(feature = "all-tests")]
mod bulk;
#[cfg(feature = "all-tests")]
mod health;
#[cfg(feature = "all-tests")]
mod invalid_input;
#[cfg(feature = "all-tests")]
mod jobs;
#[cfg(feature = "all-tests")]
mod kind_figures;
#[cfg(feature = "all-tests")]
mod kinds;
#[cfg(feature = "all-tests")]
mod message;
#[cfg(feature = "all-tests")]
mod numbers;
#[cfg(feature = "all-tests")]
mod overview;
#[cfg(feature = "all-tests")]
mod proxy;
#[cfg(feature = "all-tests")]
mod replicas;
#[cfg(feature = "all-tests")]
mod retry;
#[cfg(feature = "all-tests")]
mod running;
#[cfg(feature = "all-tests")]
mod schedules;
mod scopes;
#[cfg(feature = "all-tests")]
mod search;
#[cfg(feature = "all-tests")]
mod secrets;
#[cfg(feature = "all-tests")]
mod slow;
#[cfg(feature = "all-tests")]
mod text;
#[cfg(feature = "all-tests")]
mod waiting;

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use axum::response::Response;
use serde_json::json;
use tower::ServiceExt;
use vtq::{ConnectOptions, Failure, Queue, QueueOptions, ReadOptions, Vtq};
use vtq_tests::{TestDb, wait_until};
use vtq_web::{Page, Rights};

const TOKEN: &str = "a token: & %";
const ALL: Rights = Rights { may_read: true, may_act: true };

/// A database with queue `shop`, and its page.
struct Site {
    db: TestDb,
    vtq: Vtq,
    queue: Queue,
    page: Router,
}

impl Site {
    async fn new() -> Self {
        Self::with(|page| page.token(TOKEN, ALL)).await
    }

    async fn with(configure: impl FnOnce(Page) -> Page) -> Self {
        let db = TestDb::new().await;
        let vtq = ConnectOptions::from_url(db.url()).unwrap().connect().await.unwrap();
        let queue = vtq.queue("shop").unwrap();
        queue.create(&QueueOptions::new().max_attempts(1)).await.unwrap();
        let page = configure(Page::new(&vtq)._search_time_limit(Duration::from_secs(20))).router();
        Self { db, vtq, queue, page }
    }

    /// Makes a dead letter of a message whose handler left this error.
    async fn die(&self, message: &str, error: &str) -> i64 {
        let body = json!({ "text": message });
        let id = self.queue.send(&body).await.unwrap();
        let read = self.queue.read(&ReadOptions::default()).await.unwrap();
        let failure = Failure::new(error).class("Unavailable").code("503");
        let _ = self.queue.fail(read[0].lease, &failure).await.unwrap();
        id
    }

    async fn run(&self, sql: &str) {
        self.db.client().await.batch_execute(sql).await.unwrap();
    }

    async fn ask(&self, request: Request<Body>) -> Response {
        self.page.clone().oneshot(request).await.unwrap()
    }

    /// What somebody with the token sees, once the dead letters are grouped: the page waits only half a second for that.
    async fn see(&self, path: &str) -> String {
        let mut page = String::new();
        wait_until(Duration::from_secs(30), "the dead letters to be grouped", async || {
            page = self.see_immediately(path).await;
            !page.contains("Grouping dead letters by cause")
        })
        .await;
        page
    }

    async fn see_immediately(&self, path: &str) -> String {
        let response = self
            .ask(get(path).header("authorization", format!("Bearer {TOKEN}")).body(Body::empty()).unwrap())
            .await;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        text(response).await
    }

    /// What anybody sees.
    async fn glance(&self, path: &str) -> String {
        text(self.ask(get(path).body(Body::empty()).unwrap()).await).await
    }

    /// Waits until somebody with the token sees these words.
    async fn shows(&self, path: &str, words: &str) {
        wait_until(Duration::from_secs(90), words, async || self.see(path).await.contains(words)).await;
    }

    /// Gives an order with the token.
    async fn order(&self, path: &str, form: &str) -> Response {
        let request = Request::post(path)
            .header("host", "localhost")
            .header("authorization", format!("Bearer {TOKEN}"))
            .header("content-type", "application/x-www-form-urlencoded");
        self.ask(request.body(Body::from(form.to_owned())).unwrap()).await
    }
}

fn get(path: &str) -> axum::http::request::Builder {
    Request::get(path).header("host", "127.0.0.1:7979")
}

/// Returns the target of a redirect.
fn location(response: &Response) -> String {
    response.headers()["location"].to_str().unwrap().to_owned()
}

async fn text(response: Response) -> String {
    String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap()
}
