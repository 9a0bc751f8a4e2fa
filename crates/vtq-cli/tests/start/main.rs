//! `vtq start`: the real binary on a real PostgreSQL, with each kind of handler.

#![allow(clippy::unwrap_used, missing_docs)]

mod arguments;
mod breaker;
mod doctor;
mod error_text;
mod exec;
mod failure;
mod init;
mod log;
mod otlp;
mod password;
mod pipe;
mod process_tree;
mod results;
mod schedule;
mod server;
mod signal;
mod socket;
mod spawn;
mod stop;
mod telemetry;
mod url;
mod worker;
