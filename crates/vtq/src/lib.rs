#![doc = include_str!("../README.md")]
//!
//! # Overview
//!
//! | Topic | See |
//! |---|---|
//! | Typed messages and their handlers | [`Job`], [`JobWithResult`] |
//! | All queue operations, for untyped messages | [`Queue`] |
//! | Sending or acknowledging in your own transaction | [`on`], [`Context::transaction`] |
//! | Workers, closure handlers and batch handlers | [`worker`] |
//! | Errors and retries | [`Failure`], [`Backoff`] |
//! | Running a job when a set of jobs is done | [`batch`] |
//! | Jobs that resume, sleep, and wait for signals or children | [`steps`] |
//! | Waiting for a result; progress | [`results`] |
//! | Recurring messages | [`schedule`] |
//! | Publish and subscribe | [`topic`] |
//! | Monitoring, dead letters and bulk operations | [`admin`] |
//! | Testing handlers | [`testing`] |
//! | Connection options | [`ConnectOptions`] |
//! | Sharding | [`Vtq::sharded`] |

#![cfg_attr(test, allow(clippy::unwrap_used))]

// rustdoc lists the methods of `Vtq` in the order of their modules. A first program needs these.
mod connect;

mod job;
mod migrate;
mod queue;

pub mod batch;
mod client;
mod duration;
mod error;
// For `vtq start` and the manual.
#[doc(hidden)]
pub mod events;
mod failure;
#[doc(hidden)]
pub mod input;
mod message;
mod name;
pub mod results;
pub mod schedule;
mod served;
mod shards;
#[doc(hidden)]
pub mod signals;
mod sql;
pub mod steps;
pub mod testing;
pub mod topic;
mod trace;
pub mod worker;

// Declared last, so that rustdoc lists the methods for operators after those for applications.
pub mod admin;

pub use client::{ConnectOptions, Connection, Dedicated, Vtq};
#[doc(hidden)]
pub use duration::brief;
#[doc(hidden)]
pub use error::join_causes;
pub use error::{Error, ErrorKind, Result};
pub use failure::{Failure, Reason};
#[doc(hidden)]
pub use failure::{error_summary, shorten_errors};
pub use job::{Job, JobKeys, JobWithResult, job_json};
pub use message::payload::MAX_MESSAGE_BYTES;
pub use message::{KIND_HEADER, Lease, Message, MessageId};
pub use name::QueueName;
pub use queue::backoff::{Backoff, Jitter, OnDeadline};
pub use queue::options::{Created, GroupOnDead, OnAck, QueueOptions, Rate};
pub use queue::read::ReadOptions;
pub use queue::send::{OnConflict, Outgoing, SendOptions, SendOutcome, SendReport, UniqueScope, UniqueUntil};
pub use queue::settle::{Fate, Settled};
pub use queue::{Queue, on};
#[doc(hidden)]
pub use shards::compare::shell_word;
#[doc(hidden)]
pub use shards::monitor::ShardCounters;
pub use signals::shutdown_signal;
#[doc(no_inline)]
pub use worker::{Context, Worker};
