//! The verbs in a transaction of the caller's.

use tokio_postgres::Client;
use vtq::{Queue, ReadOptions, Settled};
use vtq_tests::TestDb;

async fn fixture() -> (TestDb, Queue, Client) {
    let (db, queue) = super::queue().await;
    let client = db.client().await;
    client.batch_execute("CREATE TABLE effect (id bigint)").await.unwrap();
    (db, queue, client)
}

async fn effects(client: &Client) -> i64 {
    client.query_one("SELECT count(*) FROM effect", &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn send_happens_if_and_only_if_the_change_does() {
    let (_db, queue, mut client) = fixture().await;

    let undone = client.transaction().await.unwrap();
    undone.batch_execute("INSERT INTO effect VALUES (1)").await.unwrap();
    queue.on(&undone).send(&1).await.unwrap();
    undone.rollback().await.unwrap();
    let done = client.transaction().await.unwrap();
    done.batch_execute("INSERT INTO effect VALUES (2)").await.unwrap();
    queue.on(&done).send(&2).await.unwrap();
    assert!(queue.peek(10).await.unwrap().is_empty(), "nobody sees it before the commit");
    done.commit().await.unwrap();

    let seen: Vec<String> = queue.peek(10).await.unwrap().iter().map(|m| m.body.get().to_owned()).collect();
    assert_eq!((seen, effects(&client).await), (vec!["2".to_owned()], 1));
}

#[tokio::test]
async fn ack_and_application_change_are_atomic() {
    let (_db, queue, mut client) = fixture().await;
    queue.send(&1).await.unwrap();
    let lease = queue.read(&ReadOptions::new()).await.unwrap()[0].lease;

    let undone = client.transaction().await.unwrap();
    undone.batch_execute("INSERT INTO effect VALUES (1)").await.unwrap();
    assert_eq!(queue.on(&undone).ack(lease).await.unwrap(), Settled::Done);
    undone.rollback().await.unwrap();
    let done = client.transaction().await.unwrap();
    done.batch_execute("INSERT INTO effect VALUES (1)").await.unwrap();
    let settled = queue.on(&done).ack(lease).await.unwrap();
    done.commit().await.unwrap();

    assert_eq!((settled, effects(&client).await), (Settled::Done, 1));
    assert_eq!(queue.ack(lease).await.unwrap(), Settled::LeaseLost);
}

#[tokio::test]
async fn rolled_back_read_has_no_effect() {
    let (_db, queue, mut client) = fixture().await;
    queue.send(&1).await.unwrap();

    let undone = client.transaction().await.unwrap();
    assert_eq!(queue.on(&undone).read(&ReadOptions::new()).await.unwrap().len(), 1);
    assert!(queue.read(&ReadOptions::new()).await.unwrap().is_empty(), "others pass it over");
    undone.rollback().await.unwrap();

    assert_eq!(queue.read(&ReadOptions::new()).await.unwrap()[0].lease.read_ct, 1);
}

#[tokio::test]
async fn job_json_enqueues_a_job_with_its_options_through_any_driver() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Charge(u64);
    impl vtq::Job for Charge {
        const QUEUE: &str = "q";
        const KIND: Option<&str> = Some("charge");
        type State = ();
        async fn run(self, (): &(), _: vtq::Context) -> Result<(), vtq::Failure> {
            Ok(())
        }
    }
    let db = vtq_tests::TestDb::with_queue().await;
    let client = db.client().await;

    let json = vtq::job_json(&Charge(u64::MAX), &vtq::SendOptions::new().unique_key("o'7")).unwrap();
    client.execute("SELECT msg_id FROM vtq.enqueue($1::text::jsonb)", &[&json]).await.unwrap();

    let stored = "SELECT concat_ws(' ', message, headers ->> 'vtq_kind', unique_key) FROM vtq.q";
    assert_eq!(
        client.query_one(stored, &[]).await.unwrap().get::<_, &str>(0),
        "18446744073709551615 charge o'7"
    );
}
