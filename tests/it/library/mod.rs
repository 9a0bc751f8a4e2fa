//! The library's public face: migrating, the verbs, and the verbs on a transaction of the caller's.

#[cfg(feature = "all-tests")]
pub(crate) mod backup;
#[cfg(feature = "all-tests")]
mod calls;
#[cfg(feature = "all-tests")]
mod copy;
#[cfg(feature = "all-tests")]
mod deployment;
#[cfg(feature = "all-tests")]
mod doctor;
mod dumps;
#[cfg(feature = "all-tests")]
mod durations;
#[cfg(feature = "all-tests")]
mod environment;
#[cfg(feature = "all-tests")]
mod error_fields;
mod migrate;
#[cfg(feature = "all-tests")]
mod old_workers;
#[cfg(feature = "all-tests")]
mod online;
#[cfg(feature = "all-tests")]
mod payload;
#[cfg(feature = "all-tests")]
mod platforms;
mod released;
#[cfg(feature = "all-tests")]
mod replication;
#[cfg(feature = "all-tests")]
mod restored;
#[cfg(feature = "all-tests")]
mod schedule_change;
#[cfg(feature = "all-tests")]
mod script;
#[cfg(feature = "all-tests")]
mod topics;
mod transaction;
#[cfg(feature = "all-tests")]
mod unique;
#[cfg(feature = "all-tests")]
mod upgrade;

use vtq::{Queue, Vtq};
use vtq_tests::TestDb;

/// A database with a queue `q` that has the default options.
async fn queue() -> (TestDb, Queue) {
    let db = TestDb::with_queue().await;
    let queue = Vtq::connect(db.url()).await.unwrap().queue("q").unwrap();
    (db, queue)
}
