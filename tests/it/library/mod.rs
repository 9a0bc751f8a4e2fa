//! The library's public face: migrating, the verbs, and the verbs on a transaction of the caller's.

pub(crate) mod backup;
mod calls;
mod copy;
mod deployment;
mod doctor;
mod dumps;
mod durations;
mod error_fields;
mod migrate;
mod online;
mod payload;
mod platforms;
mod released;
mod replication;
mod restored;
mod schedule_change;
mod script;
mod topics;
mod transaction;
mod unique;
mod upgrade;

use vtq::{Queue, Vtq};
use vtq_tests::TestDb;

/// A database with a queue `q` that has the default options.
async fn queue() -> (TestDb, Queue) {
    let db = TestDb::with_queue().await;
    let queue = Vtq::connect(db.url()).await.unwrap().queue("q").unwrap();
    (db, queue)
}
