//! How the SQL does its work: plans, fast paths, and the private functions that vtq's worker calls. These tests may change
//! with the code.

#[cfg(feature = "all-tests")]
mod ack;
#[cfg(feature = "all-tests")]
mod archive_purge;
#[cfg(feature = "all-tests")]
mod audit;
#[cfg(feature = "all-tests")]
mod batches;
#[cfg(feature = "all-tests")]
mod bounds;
#[cfg(feature = "all-tests")]
mod breaker;
#[cfg(feature = "all-tests")]
mod bulk_costs;
#[cfg(feature = "all-tests")]
mod cancel_by_payload;
#[cfg(feature = "all-tests")]
mod causes_of_real_errors;
#[cfg(feature = "all-tests")]
mod counters;
#[cfg(feature = "all-tests")]
mod crashes;
#[cfg(feature = "all-tests")]
mod dead_letter;
#[cfg(feature = "all-tests")]
mod dead_letter_counts;
#[cfg(feature = "all-tests")]
mod fail_many;
#[cfg(feature = "all-tests")]
mod family_page;
#[cfg(feature = "all-tests")]
mod floors;
#[cfg(feature = "all-tests")]
mod front;
#[cfg(feature = "all-tests")]
mod headers;
mod holds;
#[cfg(feature = "all-tests")]
mod interrupt;
#[cfg(feature = "all-tests")]
mod isolation;
#[cfg(feature = "all-tests")]
mod keyed_scale;
#[cfg(feature = "all-tests")]
mod kinds;
mod leases;
#[cfg(feature = "all-tests")]
mod levels;
#[cfg(feature = "all-tests")]
mod lifetimes;
#[cfg(feature = "all-tests")]
mod locks;
mod low_water;
#[cfg(feature = "all-tests")]
mod many_queues;
#[cfg(feature = "all-tests")]
mod merge_patch;
#[cfg(feature = "all-tests")]
mod partial_indexes;
mod plans;
#[cfg(feature = "all-tests")]
mod predicates;
mod prefetch;
#[cfg(feature = "all-tests")]
mod presence;
#[cfg(feature = "all-tests")]
mod privileges;
#[cfg(feature = "all-tests")]
mod progress;
#[cfg(feature = "all-tests")]
mod recovery;
#[cfg(feature = "all-tests")]
mod repair;
#[cfg(feature = "all-tests")]
mod result_errors;
#[cfg(feature = "all-tests")]
mod schedule;
#[cfg(feature = "all-tests")]
mod schedule_bursts;
#[cfg(feature = "all-tests")]
mod schedule_intervals;
#[cfg(feature = "all-tests")]
mod schedule_keys;
#[cfg(feature = "all-tests")]
mod schedule_runs;
mod security_definer;
mod session_settings;
#[cfg(feature = "all-tests")]
pub(crate) mod shared_tables;
#[cfg(feature = "all-tests")]
mod stats;
#[cfg(feature = "all-tests")]
mod step_tries;
#[cfg(feature = "all-tests")]
mod subtransactions;
#[cfg(feature = "all-tests")]
mod suspects;
#[cfg(feature = "all-tests")]
mod team_grants;
#[cfg(feature = "all-tests")]
mod teams;
#[cfg(feature = "all-tests")]
mod version;
#[cfg(feature = "all-tests")]
mod wait_reasons;
#[cfg(feature = "all-tests")]
mod wake;
