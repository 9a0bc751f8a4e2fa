//! Chaos: a cluster a test, N messages with known ids under load, and a fault at a random moment.
//!
//! `cargo test --features chaos --test chaos`; `VTQ_CHAOS_SEED` repeats a run's dice, `VTQ_CHAOS_LONG=1` makes outages as
//! long as in production. What each test does and has shown is in `tests/README.md`.
#![allow(clippy::unwrap_used)]
#![cfg_attr(not(feature = "chaos"), allow(dead_code, unused_imports))]

#[cfg(feature = "chaos")]
mod aging;
#[cfg(feature = "chaos")]
mod backends;
mod backup;
#[cfg(feature = "chaos")]
mod batches;
mod child;
mod claims;
mod clock;
mod deadlines;
mod failover;
mod harness;
#[cfg(feature = "chaos")]
mod lanes;
mod limits;
mod network;
mod order;
#[cfg(feature = "chaos")]
mod patroni;
#[cfg(feature = "chaos")]
mod pipelines;
#[cfg(feature = "chaos")]
mod pooler;
mod process;
mod producer;
mod proxy;
mod runs;
mod server;
#[cfg(feature = "chaos")]
mod shards;
#[cfg(feature = "chaos")]
mod steps;
#[cfg(feature = "chaos")]
mod storm;
#[cfg(feature = "chaos")]
mod unique;
mod verdict;
mod work;
