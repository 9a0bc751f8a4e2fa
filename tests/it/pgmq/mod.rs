//! What PGMQ's clients find in schema `pgmq`, and that it is the same queue.

mod additions;
mod bindings;
mod both_sides;
mod errors;
mod import;
mod install;
mod monitoring;
mod null_message;
mod privileges;
mod publication;
mod reading;
mod removal;
mod sending;
mod statements;
mod supabase;
mod tables;
mod topics;

use vtq::Vtq;

use crate::sql::session::Session;

/// A session in a database with the layer, and with queue `q` made through it.
async fn with_queue() -> Session {
    let s = Session::new().await;
    s.run(&Vtq::pgmq_sql()).await;
    s.run("SELECT pgmq.create('q')").await;
    s
}

/// Sends this many messages to queue `q`: 1, 2, 3, with these msg_ids.
async fn send(s: &Session, count: i32) {
    s.run(&format!(
        "SELECT pgmq.send_batch('q', array_agg(to_jsonb(n))) FROM generate_series(1, {count}) AS n"
    ))
    .await;
}

/// Reads from queue `q`, and returns the ids in the order of the answer.
async fn read(s: &Session, vt: i32, qty: i32) -> Vec<i64> {
    s.values(&format!("SELECT msg_id FROM pgmq.read('q', {vt}, {qty})")).await
}
