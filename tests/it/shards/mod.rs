//! Queues over several databases. What happens when one of them is away is in `tests/chaos/shards.rs`.

mod batches;
mod citus;
mod health;
mod inspect;
mod join;
mod monitoring;
mod redrive;
mod results;
mod send;
mod worker;

use std::time::Duration;

use tokio_postgres::SimpleQueryMessage;
use vtq::{ConnectOptions, MessageId, Outgoing, Queue, QueueOptions, SendOptions, Vtq};
use vtq_tests::TestDb;

const LIMIT: Duration = Duration::from_secs(120);

/// Databases, of which the first has queue `q`, and a handle on all.
struct Shards {
    dbs: Vec<TestDb>,
    vtq: Vtq,
    queue: Queue,
}

impl Shards {
    async fn unjoined(count: usize) -> Self {
        let mut dbs = Vec::new();
        for _ in 0..count {
            dbs.push(TestDb::new().await);
        }
        let vtq = handle(&dbs);
        let queue = vtq.queue("q").unwrap();
        queue.create(&QueueOptions::new().max_attempts(3)).await.unwrap();
        Self { dbs, vtq, queue }
    }

    async fn joined(count: usize) -> Self {
        let shards = Self::unjoined(count).await;
        let vtq = shards.vtq.clone();
        tokio::spawn(async move { vtq.join_shards().await }).await.unwrap().unwrap();
        shards
    }

    /// The last value that a shard answers, or the code and the text of its error.
    async fn answer(&self, shard: usize, sql: &str) -> Result<String, String> {
        let answer = self.dbs[shard].client().await.simple_query(sql).await.map_err(|error| {
            let error = error.as_db_error().unwrap();
            format!("{} {}", error.code().code(), error.message())
        })?;
        let value = answer.iter().rev().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0),
            _ => None,
        });
        Ok(value.unwrap_or_default().to_owned())
    }

    async fn sql(&self, shard: usize, sql: &str) -> String {
        self.answer(shard, sql).await.unwrap()
    }

    /// A key that begins so, and hashes to the last shard.
    async fn key_of_last(&self, name: &str) -> String {
        let count = self.dbs.len();
        let keys = format!("SELECT k FROM generate_series(1, 99) AS n, concat('{name}', n) AS k");
        self.sql(0, &format!("{keys} WHERE vtq.shard_of(k, {count}) = {count} - 1 LIMIT 1")).await
    }

    async fn send_unique(&self, key: &str) -> MessageId {
        self.queue.send_with(&message().unique_key(key), &SendOptions::new()).await.unwrap()
    }

    /// Makes dead letters of all that is ready on a shard.
    async fn kill_all(&self, shard: usize) {
        let error = r#"'permanent_failure', '{"class": "Broken", "message": "no way"}'"#;
        self.sql(
            shard,
            &format!("SELECT vtq.dead_letter('q', msg_id, read_ct, {error}) FROM vtq.read('q', '1 h', 99)"),
        )
        .await;
    }
}

fn handle<'a>(dbs: impl IntoIterator<Item = &'a TestDb>) -> Vtq {
    Vtq::sharded(dbs.into_iter().map(|db| ConnectOptions::from_url(db.url()).unwrap().lazy().unwrap()))
        .unwrap()
}

fn message() -> Outgoing {
    Outgoing::new(&1).unwrap()
}
