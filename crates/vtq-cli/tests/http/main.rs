//! The HTTP API, named tokens and the audit log, against a real PostgreSQL.

#![allow(clippy::unwrap_used)]

mod actions;
mod audit;
mod dead_letters;
mod idempotency;
mod limited_token;
mod limits;
mod long_polls;
mod markers;
mod messages;
mod restart;
mod scopes;
mod serve;
mod server;
mod site;
mod steps;
mod web_ui;
mod webhooks;
mod workload;
