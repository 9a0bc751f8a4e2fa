//! A database and its router, which the tests call without a socket.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::request::Builder;
use axum::http::{HeaderMap, Request};
use serde_json::Value;
use tokio_postgres::SimpleQueryMessage;
use tower::ServiceExt;
use vtq::admin::{AuditEntry, AuditFilter, Scope};
use vtq::{Failure, Queue, QueueName, QueueOptions, ReadOptions, Reason, Vtq};
use vtq_tests::TestDb;
use vtq_web::Page;

pub(crate) const LIMIT: Duration = Duration::from_secs(120);

/// A database with the queues `orders` and `other`.
pub(crate) struct Site {
    pub(crate) db: TestDb,
    pub(crate) vtq: Vtq,
    pub(crate) queue: Queue,
    pub(crate) router: Router,
    /// The secret of the token `admin`, which has every scope.
    pub(crate) admin: String,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl Site {
    pub(crate) async fn new() -> Self {
        Self::with(|page| page).await
    }

    pub(crate) async fn with(configure: impl FnOnce(Page) -> Page) -> Self {
        let db = TestDb::new().await;
        let vtq = Vtq::connect(db.url()).await.unwrap();
        for name in ["orders", "other"] {
            vtq.queue(name).unwrap().create(&QueueOptions::new()).await.unwrap();
        }
        let admin = vtq.create_token("admin", Scope::ALL, None).await.unwrap();
        let router = configure(Page::new(&vtq)._search_time_limit(Duration::from_secs(20))).router();
        Self { db, queue: vtq.queue("orders").unwrap(), vtq, router, admin }
    }

    /// Creates a token, which is limited to a queue if one is given.
    pub(crate) async fn token(&self, name: &str, scopes: &[Scope], queue: Option<&str>) -> String {
        let queues = queue.map(|queue| vec![QueueName::new(queue).unwrap()]);
        self.vtq.create_token(name, scopes, queues.as_deref()).await.unwrap()
    }

    pub(crate) async fn call(&self, request: Builder, body: impl Into<Body>) -> Reply {
        call(self.router.clone(), request.body(body.into()).unwrap()).await
    }

    /// Calls the API as `admin`.
    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.call(api("GET", path, Some(&self.admin)), "").await
    }

    /// Returns a page once it contains `text`. A page omits the results of slow queries at first.
    pub(crate) async fn page_with(&self, path: &str, text: &str) -> String {
        let mut page = String::new();
        vtq_tests::wait_until(LIMIT, text, async || {
            page = self.call(request("GET", path, Some(&self.admin)), "").await.text;
            page.contains(text)
        })
        .await;
        page
    }

    /// Returns a page without its styles and its script.
    pub(crate) async fn main_of(&self, path: &str) -> String {
        let reply = self.call(request("GET", path, Some(&self.admin)), "").await;
        assert_eq!(reply.status, 200, "{path}: {}", reply.text);
        between(&reply.text, "<main", "</main>").to_owned()
    }

    /// Like `main_of`, once the queue's dead letters are grouped by cause.
    pub(crate) async fn dead_letter_page(&self, queue: &str) -> String {
        let mut page = String::new();
        vtq_tests::wait_until(LIMIT, "the causes", async || {
            page = self.main_of(&format!("/q/{queue}/dead")).await;
            !page.contains("Grouping dead letters by cause")
        })
        .await;
        page
    }

    /// Submits a form of the web UI as `admin`.
    pub(crate) async fn press(&self, path: &str, form: &str) -> Reply {
        let post = request("POST", path, Some(&self.admin));
        self.call(post.header("content-type", "application/x-www-form-urlencoded"), form.to_owned()).await
    }

    pub(crate) async fn post(&self, path: &str, body: impl ToString) -> Reply {
        self.call(api("POST", path, Some(&self.admin)), body.to_string()).await
    }

    /// Leases the next message of `orders`.
    pub(crate) async fn lease(&self) -> String {
        let read =
            self.post("/queues/orders/read", r#"{"visibility_timeout_seconds": 3600}"#).await.json(200);
        read["messages"][0]["lease"].as_str().unwrap().to_owned()
    }

    /// Adds a dead letter to `orders`, which must have no ready message.
    pub(crate) async fn dead_letter(&self, payload: &str, class: &str, error: &str) -> i64 {
        let id = self.queue.send(payload).await.unwrap();
        let lease = self.queue.read(&ReadOptions::new()).await.unwrap()[0].lease;
        let failure = Failure::new(error).class(class);
        let _ = self.queue.dead_letter(lease, Reason::PermanentFailure, Some(&failure)).await.unwrap();
        id
    }

    /// Returns the last value that the statements select.
    pub(crate) async fn sql(&self, sql: &str) -> String {
        let messages =
            self.db.client().await.simple_query(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
        let value = messages.iter().rev().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0),
            _ => None,
        });
        value.unwrap_or_default().to_owned()
    }

    /// Returns the audit entries of an actor, oldest first.
    pub(crate) async fn entries(&self, actor: &str) -> Vec<AuditEntry> {
        let mut filter = AuditFilter::default();
        filter.actor = Some(actor.into());
        self.vtq.audit_log(&filter, 10_000, None).await.unwrap().into_iter().rev().collect()
    }

    /// Returns the audit entries of an actor as `ACTION QUEUE [IDS]`.
    pub(crate) async fn actions(&self, actor: &str) -> Vec<String> {
        let line = |entry: AuditEntry| {
            format!("{} {} {:?}", entry.action, entry.queue.as_deref().unwrap_or("-"), entry.msg_ids)
        };
        self.entries(actor).await.into_iter().map(line).collect()
    }
}

pub(crate) fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start} in {text}"));
    rest.split_once(end).unwrap().0
}

pub(crate) fn request(method: &str, path: &str, token: Option<&str>) -> Builder {
    let request = Request::builder().method(method).uri(path).header("host", "localhost");
    token
        .into_iter()
        .fold(request, |request, token| request.header("authorization", format!("Bearer {token}")))
}

pub(crate) fn api(method: &str, path: &str, token: Option<&str>) -> Builder {
    request(method, &format!("/api/v1{path}"), token)
}

pub(crate) async fn call(router: Router, request: Request<Body>) -> Reply {
    let (parts, body) = router.oneshot(request).await.unwrap().into_parts();
    let text = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().to_vec()).unwrap();
    Reply { status: parts.status.as_u16(), headers: parts.headers, text }
}

impl Reply {
    /// Checks the status, and returns the body.
    #[track_caller]
    pub(crate) fn json(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.text);
        if self.text.is_empty() { Value::Null } else { serde_json::from_str(&self.text).unwrap() }
    }

    /// Checks that this is a problem with this status and code, and returns its detail.
    #[track_caller]
    pub(crate) fn problem(&self, status: u16, code: &str) -> String {
        let problem = self.json(status);
        assert_eq!(self.headers["content-type"], "application/problem+json");
        assert_eq!((problem["status"].as_u64(), problem["code"].as_str()), (Some(status.into()), Some(code)));
        problem["detail"].as_str().unwrap().to_owned()
    }
}
