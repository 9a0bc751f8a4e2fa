//! What `Vtq::doctor` says of a worker that lives, and of one that was killed.

use vtq::admin::Diagnosis;
use vtq::worker::WorkerEvent;
use vtq::{ConnectOptions, QueueOptions};

use super::{Fixture, until};

/// What is found, but for the settings of the tests' server.
async fn found(fixture: &Fixture) -> Vec<Diagnosis> {
    let mut found = fixture.vtq.doctor(&[]).await.unwrap();
    found.retain(|diagnosis| !diagnosis.object.starts_with("setting "));
    found
}

#[tokio::test]
async fn killed_worker_is_reported_as_lost_and_its_queue_has_no_worker() {
    let mut fixture = Fixture::new(QueueOptions::new()).await;
    let named = ConnectOptions::from_url(fixture.db.url()).unwrap().application_name("killed");
    let unnamed = std::mem::replace(&mut fixture.vtq, named.lazy().unwrap());
    let worker = fixture.start(vtq::worker::handler_fn(async |_, _| ()), |builder| builder);
    fixture.vtq = unnamed;
    fixture.queue.send(&1).await.unwrap();
    until("the worker to have nothing to do", async || {
        worker.events.count(|event| matches!(event, WorkerEvent::Asleep)) > 0 && fixture.live().await == 0
    })
    .await;
    assert_eq!(found(&fixture).await, []);

    worker.kill();
    // Until then it may still give a sign of life, or read.
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'killed'";
    until("its sessions to end", async || fixture.number(sessions).await == 0).await;
    let forget_time = "UPDATE vtq._worker SET heartbeat_at = heartbeat_at - interval '3 min'";
    fixture.client.execute(forget_time, &[]).await.unwrap();
    fixture.client.execute("DELETE FROM vtq.q_archive", &[]).await.unwrap();
    fixture.queue.send(&2).await.unwrap();

    let found = found(&fixture).await;
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].says.starts_with("no heartbeat for 3 min"), "{found:?}");
    assert!(found[1].says.starts_with("no worker is running, and it has 1 message ready"), "{found:?}");
}
