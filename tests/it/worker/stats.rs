//! What workers counted is in the figures of their queue.

use std::time::Duration;

use tokio::time::sleep;
use vtq::worker::handler_fn;
use vtq::{Context, Failure, Message, QueueOptions};

use super::{Fixture, until};

async fn obey(message: Message, _: Context) -> Result<(), Failure> {
    match message.decode::<String>().unwrap().as_str() {
        "fail once" if message.attempt == 1 => Err(Failure::new("not yet").retry_after(Duration::ZERO)),
        "die" => Err(Failure::permanent("never")),
        "take long" => {
            sleep(Duration::from_millis(400)).await;
            Ok(())
        }
        _ => Ok(()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_flushes_its_statistics_when_it_stops() {
    let fixture = Fixture::new(QueueOptions::new().on_ack(vtq::OnAck::Delete)).await;
    fixture.send_all(["be done", "fail once", "die", "take long", "take long", "take long"]).await;

    for _ in 0..2 {
        let worker = fixture.start(handler_fn(obey), |b| b);
        until("all to be settled", async || fixture.live().await == 0).await;
        worker.stop().await;
        fixture.send_all(["be done"]).await;
    }

    let hour = Duration::from_secs(3600);
    let figures = fixture.queue.figures(hour, hour).await.unwrap();
    let [all] = figures.as_slice() else { panic!("{figures:?}") };
    assert_eq!((all.done, all.failed, all.dead), (6, 1, 1));
    let ran = all.ran.unwrap();
    assert!(ran.p50 < Duration::from_millis(400) && ran.p95 > Duration::from_millis(360), "{ran:?}");
    assert!(all.waited.is_some());
    assert_eq!(fixture.number("SELECT count(*) FROM vtq._hand_in").await, 0);
    // The queue keeps nothing of what is done, and its throughput is known all the same.
    let throughput = fixture.vtq.throughput().await.unwrap();
    assert!(throughput[0].done > Some(0) && throughput[0].last_done_at.is_some(), "{throughput:?}");
}
