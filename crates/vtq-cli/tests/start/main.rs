//! `vtq start`: the real binary on a real PostgreSQL, with each kind of handler.

#![allow(clippy::unwrap_used, missing_docs)]
#![cfg_attr(not(feature = "all-tests"), allow(dead_code, unused_imports))]

#[cfg(feature = "all-tests")]
mod arguments;
#[cfg(feature = "all-tests")]
mod breaker;
#[cfg(feature = "all-tests")]
mod doctor;
#[cfg(feature = "all-tests")]
mod error_text;
#[cfg(feature = "all-tests")]
mod exec;
#[cfg(feature = "all-tests")]
mod failure;
#[cfg(feature = "all-tests")]
mod init;
#[cfg(feature = "all-tests")]
mod log;
#[cfg(feature = "all-tests")]
mod otlp;
#[cfg(feature = "all-tests")]
mod password;
#[cfg(feature = "all-tests")]
mod pipe;
#[cfg(feature = "all-tests")]
mod port;
#[cfg(feature = "all-tests")]
mod process_tree;
#[cfg(feature = "all-tests")]
mod results;
#[cfg(feature = "all-tests")]
mod schedule;
#[cfg(feature = "all-tests")]
mod secrets;
#[cfg(feature = "all-tests")]
mod server;
#[cfg(feature = "all-tests")]
mod signal;
#[cfg(feature = "all-tests")]
mod signatures;
#[cfg(feature = "all-tests")]
mod socket;
mod spawn;
#[cfg(feature = "all-tests")]
mod stop;
#[cfg(feature = "all-tests")]
mod telemetry;
#[cfg(feature = "all-tests")]
mod url;
mod worker;
