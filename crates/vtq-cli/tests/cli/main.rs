//! The built binary against a real PostgreSQL: each command, its exit codes, its JSON and its sentences.
//!
//! One server for the process, a database a test; see the crate `vtq-tests`.

#![allow(clippy::unwrap_used)]

mod all_queues;
mod batch;
mod bench;
mod conventions;
mod dlq;
mod dlq_filter;
mod doctor;
mod export;
mod files;
mod grant;
mod import;
mod interrupt;
mod kinds;
mod lint;
mod lists;
mod manifest;
mod manual;
mod masking;
mod message;
mod messages;
mod moving;
mod patch;
mod queue;
mod redrive;
mod resend;
mod running;
mod schedule;
mod send;
mod settings;
mod shards;
mod status;
mod steps;
mod stream;
mod support;
mod terminal;
mod topic;
mod undo;
mod waiting;
