//! The web UI follows a paced retry whose dead letters are on two shards.

use vtq::admin::Scope;
use vtq::{ConnectOptions, QueueOptions, Vtq};
use vtq_tests::{TestDb, real_errors, recurring_errors, wait_until};
use vtq_web::Page;

use crate::retry_states::{literal, printed_state, shown_state};
use crate::server::vtq;
use crate::site::{LIMIT, Site};

/// The web UI of two shards. Its site has the first one.
struct Shards {
    site: Site,
    second: TestDb,
}

impl Shards {
    async fn new() -> Self {
        let (db, second) = (TestDb::new().await, TestDb::new().await);
        let connect = |db: &TestDb| ConnectOptions::from_url(db.url()).unwrap().lazy().unwrap();
        let vtq = Vtq::sharded([connect(&db), connect(&second)]).unwrap();
        let queue = vtq.queue("orders").unwrap();
        queue.create(&QueueOptions::new().max_attempts(1)).await.unwrap();
        vtq.join_shards().await.unwrap();
        let admin = vtq.create_token("admin", Scope::ALL, None).await.unwrap();
        let router = Page::new(&vtq).router();
        Self { site: Site { db, vtq, queue, router, admin }, second }
    }

    async fn on_each(&self, statements: [&str; 2]) {
        for (db, sql) in [&self.site.db, &self.second].into_iter().zip(statements) {
            db.client().await.batch_execute(sql).await.unwrap();
        }
    }

    /// Runs a consumer on each shard until the page shows a state, and checks that the CLI prints the same.
    async fn reach(&self, state: &str, consumers: [&str; 2]) -> String {
        let mut page = String::new();
        wait_until(LIMIT, state, async || {
            self.on_each(consumers).await;
            page = self.site.dead_letter_page("orders").await;
            shown_state(&page) == state
        })
        .await;
        let urls = format!("{} {}", self.site.db.url(), self.second.url());
        let mut status = vtq("", &["dlq", "status"]);
        let output = status.env_remove("DATABASE_URL").env("VTQ_SHARD_URLS", urls).output().unwrap();
        assert_eq!(printed_state(&String::from_utf8_lossy(&output.stdout), "orders"), state);
        page
    }
}

#[tokio::test]
async fn page_follows_a_retry_on_two_shards() {
    let shards = Shards::new().await;
    let bury = |qty: u32| {
        format!(
            "SELECT vtq.send('orders', '1') FROM generate_series(1, {qty});
            SELECT vtq.fail('orders', msg_id, read_ct, {}) FROM vtq.read('orders', qty => {qty})",
            literal(&real_errors()[0])
        )
    };
    shards.on_each([&bury(3), &bury(6)]).await;
    let cause = shards.site.sql("SELECT cause FROM vtq.dlq_causes('orders')").await;
    let press = async |act: &str| {
        let reply = shards.site.press("/q/orders/dead", &format!("act={act}&cause={cause}&pace=200")).await;
        assert_eq!(reply.status, 303, "{}", reply.text);
    };
    let complete = "SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders')";
    let fail = format!(
        "SELECT vtq.fail('orders', msg_id, read_ct, {}) FROM vtq.read('orders')",
        literal(&recurring_errors()[0])
    );

    // The trial has three messages on the first shard, and two on the second.
    press("try").await;
    shards.reach("trial running", ["", ""]).await;
    let page = shards.reach("trial succeeded", [complete, complete]).await;
    assert!(page.contains("All five completed") && page.contains("Retry the remaining 4?"), "{page}");

    press("send").await;
    let start_in =
        |time: &str| format!("UPDATE vtq._paced_redrive SET starts_at = now() + interval '{time}'");
    shards.on_each([&start_in("1 h"), &start_in("1 h")]).await;
    shards.reach("waiting to start", ["", ""]).await;
    shards.on_each([&start_in("0"), &start_in("0")]).await;
    shards.reach("running", ["", ""]).await;

    let page = shards.reach("finished: 5 completed, 4 failed again", ["", &fail]).await;
    assert!(page.contains("is a dead letter again with the same error"), "{page}");
    assert!(page.contains("Type <b>4</b>"), "{page}");
}
