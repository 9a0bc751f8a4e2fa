//! How the SQL does its work: plans, fast paths, and the private functions that vtq's worker calls. These tests may change
//! with the code.

mod ack;
mod audit;
mod batches;
mod breaker;
mod dead_letter;
mod dead_letter_counts;
mod fail_many;
mod family_page;
mod front;
mod interrupt;
mod isolation;
mod keyed_scale;
mod kinds;
mod leases;
mod lifetimes;
mod locks;
mod low_water;
mod many_queues;
mod merge_patch;
mod plans;
mod predicates;
mod privileges;
mod progress;
mod repair;
mod schedule;
mod schedule_keys;
mod security_definer;
mod session_settings;
pub(crate) mod shared_tables;
mod stats;
mod step_tries;
mod subtransactions;
mod suspects;
mod version;
mod wait_reasons;
mod wake;
