#![doc = include_str!("../README.md")]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod guard;
mod health;
mod mcp;
mod metrics;
mod query_error;
mod redrive;
mod routes;
mod view;
mod watch;
mod words;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::Router;
use vtq::{Vtq, WorkerHealth};

pub use crate::mcp::serve_assistant;

use crate::guard::Guard;
use crate::watch::Watch;

/// What a visitor may do beside looking at numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rights {
    /// See messages, their headers, and the texts of errors, which may quote a message.
    pub may_read: bool,
    /// Pause queues, and send dead letters back.
    pub may_act: bool,
}

/// The page, before it is served.
#[derive(Debug, Clone)]
pub struct Page {
    vtq: Vtq,
    guard: Guard,
    worker: Option<WorkerHealth>,
}

impl Page {
    /// A page that shows numbers to whoever reaches it, and lets nobody do more.
    pub fn new(vtq: &Vtq) -> Self {
        Self { vtq: vtq.clone(), guard: Guard::default(), worker: None }
    }

    /// Gives rights to whoever brings this token: once in the address, as `/?token=...`, or with each request as
    /// `Authorization: Bearer ...`.
    #[must_use]
    pub fn token(mut self, token: &str, rights: Rights) -> Self {
        self.guard.set_token(token, rights);
        self
    }

    /// Shows nothing without the token, but `/metrics`, `/livez` and `/readyz`.
    #[must_use]
    pub fn private(mut self) -> Self {
        self.guard.is_private = true;
        self
    }

    /// Answers under this name too, beside `localhost` and IP addresses. Others are refused: a site whose name leads here
    /// could else read the page through its visitors' browsers.
    #[must_use]
    pub fn host(mut self, name: impl Into<String>) -> Self {
        self.guard.hosts.push(name.into().to_lowercase());
        self
    }

    /// Has `/livez` and `/readyz` speak of the worker in this process, and `/metrics` of what it has done.
    #[must_use]
    pub fn worker(mut self, worker: WorkerHealth) -> Self {
        self.worker = Some(worker);
        self
    }

    /// The page as a service, to run alone or beside other routes of a host of its own.
    pub fn router(self) -> Router {
        routes::router(Arc::new(Watch::new(self.vtq, self.worker)), Arc::new(self.guard))
    }
}

/// Locks for a moment. What a panic has left half changed is numbers to show, and still worth showing.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
