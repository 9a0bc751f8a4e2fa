#![doc = include_str!("../README.md")]
//!
//! Set `VTQ_PG_BIN` to choose among several installed versions.
//!
//! A cluster lives in one folder, `vtq-dev-<pid>-<n>` under the temporary directory, and never outlives the process
//! that started it, however that process ends; [`Cluster::keep`] is the exception. Unix only.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod account;
mod builder;
mod cluster;
mod conf;
mod error;
mod fetch;
mod folder;
mod initdb;
mod install;
mod kept;
mod locate;
pub mod measure;
mod process;
mod project;
mod server;
mod shell;
mod standby;
mod watchdog;

pub use builder::Builder;
pub use cluster::{Cluster, StopMode};
pub use error::Error;
pub use kept::Kept;
pub use project::{Project, Session};
