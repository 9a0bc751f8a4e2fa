//! The built binary against a real PostgreSQL: each command, its exit codes, its JSON and its sentences.
//!
//! One server for the process, a database a test; see the crate `vtq-tests`.

#![allow(clippy::unwrap_used)]
#![cfg_attr(not(feature = "all-tests"), allow(dead_code, unused_imports))]

#[cfg(feature = "all-tests")]
mod advice;
#[cfg(feature = "all-tests")]
mod all_queues;
#[cfg(feature = "all-tests")]
mod archive;
#[cfg(feature = "all-tests")]
mod batch;
#[cfg(feature = "all-tests")]
mod bench;
#[cfg(feature = "all-tests")]
mod conventions;
#[cfg(feature = "all-tests")]
mod dlq;
#[cfg(feature = "all-tests")]
mod dlq_filter;
#[cfg(feature = "all-tests")]
mod doctor;
#[cfg(feature = "all-tests")]
mod errors;
#[cfg(feature = "all-tests")]
mod export;
mod files;
#[cfg(feature = "all-tests")]
mod grant;
#[cfg(feature = "all-tests")]
mod import;
#[cfg(feature = "all-tests")]
mod interrupt;
#[cfg(feature = "all-tests")]
mod kinds;
#[cfg(feature = "all-tests")]
mod lint;
#[cfg(feature = "all-tests")]
mod lists;
#[cfg(feature = "all-tests")]
mod manifest;
#[cfg(feature = "all-tests")]
mod manual;
#[cfg(feature = "all-tests")]
mod masking;
#[cfg(feature = "all-tests")]
mod message;
#[cfg(feature = "all-tests")]
mod messages;
#[cfg(feature = "all-tests")]
mod moving;
#[cfg(feature = "all-tests")]
mod patch;
#[cfg(feature = "all-tests")]
mod queue;
#[cfg(feature = "all-tests")]
mod redrive;
#[cfg(feature = "all-tests")]
mod resend;
#[cfg(feature = "all-tests")]
mod running;
#[cfg(feature = "all-tests")]
mod schedule;
#[cfg(feature = "all-tests")]
mod send;
#[cfg(feature = "all-tests")]
mod settings;
#[cfg(feature = "all-tests")]
mod shards;
#[cfg(feature = "all-tests")]
mod status;
#[cfg(feature = "all-tests")]
mod steps;
mod stream;
mod support;
#[cfg(feature = "all-tests")]
mod tables;
#[cfg(feature = "all-tests")]
mod terminal;
#[cfg(feature = "all-tests")]
mod topic;
#[cfg(feature = "all-tests")]
mod undo;
#[cfg(feature = "all-tests")]
mod waiting;
