//! Counts a queue's notifications on a listening connection.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::timeout;
use tokio_postgres::Client;
use vtq::{QueueName, Vtq};

use super::counters;

/// How long to wait for the probe notification that shows whether LISTEN works.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that listens.
#[derive(Debug)]
pub(super) struct Listener {
    received: Arc<AtomicU64>,
    _client: Client,
}

impl Listener {
    /// Begins to listen. Returns `None` behind a transaction pooler, or if the probe does not arrive.
    ///
    /// The probe is sent from another connection, because a session gets its own notifications even behind a pooler.
    pub(super) async fn open(vtq: &Vtq, queue: &QueueName, other: &Client) -> anyhow::Result<Option<Self>> {
        let Some(listener) = vtq.listener().await? else { return Ok(None) };
        let (client, mut notifications) = listener.spawn();
        let what = "cannot listen to the benchmark queue";
        client.batch_execute(&format!("LISTEN \"vtq_{queue}\"")).await.context(what)?;
        other.batch_execute(&format!("NOTIFY \"vtq_{queue}\"")).await.context(what)?;
        if !matches!(timeout(PROBE_TIMEOUT, notifications.recv()).await, Ok(Some(_))) {
            return Ok(None);
        }
        let received = Arc::new(AtomicU64::new(0));
        let count = received.clone();
        tokio::spawn(async move {
            while notifications.recv().await.is_some() {
                counters::add(&count);
            }
        });
        Ok(Some(Self { received, _client: client }))
    }

    /// Returns how many notifications have arrived.
    pub(super) fn received(&self) -> u64 {
        counters::read(&self.received)
    }
}
