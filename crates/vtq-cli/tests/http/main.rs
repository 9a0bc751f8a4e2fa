//! The HTTP API, named tokens and the audit log, against a real PostgreSQL.

#![allow(clippy::unwrap_used)]
#![cfg_attr(not(feature = "all-tests"), allow(dead_code, unused_imports))]

#[cfg(feature = "all-tests")]
mod actions;
#[cfg(feature = "all-tests")]
mod audit;
#[cfg(feature = "all-tests")]
mod batches;
#[cfg(feature = "all-tests")]
mod blocked;
#[cfg(feature = "all-tests")]
mod buttons;
#[cfg(feature = "all-tests")]
mod cause_states;
#[cfg(feature = "all-tests")]
mod dead_letters;
#[cfg(feature = "all-tests")]
mod idempotency;
#[cfg(feature = "all-tests")]
mod limited_token;
#[cfg(feature = "all-tests")]
mod limits;
#[cfg(feature = "all-tests")]
mod live_status;
#[cfg(feature = "all-tests")]
mod long_polls;
#[cfg(feature = "all-tests")]
mod markers;
#[cfg(feature = "all-tests")]
mod messages;
#[cfg(feature = "all-tests")]
mod overview;
#[cfg(feature = "all-tests")]
mod own_results;
#[cfg(feature = "all-tests")]
mod reports;
mod restart;
#[cfg(feature = "all-tests")]
mod retry_shards;
#[cfg(feature = "all-tests")]
mod retry_states;
#[cfg(feature = "all-tests")]
mod schedules;
#[cfg(feature = "all-tests")]
mod scopes;
#[cfg(feature = "all-tests")]
mod serve;
mod server;
mod site;
#[cfg(feature = "all-tests")]
mod steps;
#[cfg(feature = "all-tests")]
mod teams;
#[cfg(feature = "all-tests")]
mod upkeep;
#[cfg(feature = "all-tests")]
mod web_ui;
#[cfg(feature = "all-tests")]
mod webhooks;
#[cfg(feature = "all-tests")]
mod workload;
