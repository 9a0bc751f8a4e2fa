//! Integration tests: a module a subject, all against a real PostgreSQL.
#![allow(clippy::unwrap_used)]
#![cfg_attr(not(feature = "all-tests"), allow(dead_code, unused_imports))]

#[cfg(feature = "all-tests")]
mod dev;
#[cfg(feature = "all-tests")]
mod docs;
mod library;
mod model;
mod page;
#[cfg(feature = "all-tests")]
mod pgmq;
#[cfg(feature = "all-tests")]
mod shards;
mod sql;
mod worker;
