//! Four servers hold one queue. The first is stopped, and then another is frozen.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::task::block_in_place;
use tokio::time::sleep;
use vtq::admin::Exact;
use vtq::worker::{Capsule, Condition, handler_fn};
use vtq::{ConnectOptions, Message, Outgoing, QueueOptions, SendOptions, Vtq, Worker};
use vtq_dev::{Cluster, StopMode};
use vtq_tests::{Frozen, own_cluster, wait_until};

use crate::harness::MACHINE;

const LIMIT: Duration = Duration::from_secs(120);
/// The limit of each step of a call, which is 10 s or 30 s by default.
const STEP: Duration = Duration::from_secs(4);
/// Senders 0 to 3 have the keys of those shards, and this one has none.
const KEYLESS: usize = 4;

fn handle(urls: &[String], limit: Duration) -> Vtq {
    let shard = |url: &String| {
        let options = ConnectOptions::from_url(url).unwrap();
        options.connect_timeout(limit).pool_timeout(limit).statement_limit(limit).lazy().unwrap()
    };
    Vtq::sharded(urls.iter().map(shard)).unwrap()
}

async fn tag_of(vtq: &Vtq, shard: usize) -> Option<u32> {
    let (wanted, mut tag) = (vtq.shards().get(shard)?.redacted(), 0);
    while vtq.shard_for(Some(&format!("{tag}"))).await.unwrap().redacted() != wanted {
        tag += 1;
    }
    Some(tag)
}

#[tokio::test(flavor = "multi_thread")]
async fn other_shards_work_while_one_is_stopped_or_frozen() {
    let _turn = MACHINE.read().await;
    let is_long = std::env::var_os("VTQ_CHAOS_LONG").is_some_and(|value| value == "1");
    let mut clusters: Vec<_> = (0..4).map(|_| own_cluster(|options| options)).collect();
    let urls: Vec<_> = clusters.iter().map(Cluster::url).collect();
    let (patient, vtq) = (handle(&urls, LIMIT), handle(&urls, STEP));
    patient.migrate().await.unwrap();
    patient.queue("q").unwrap().create(&QueueOptions::new().visibility_timeout(STEP)).await.unwrap();
    patient.join_shards().await.unwrap();
    let queue = vtq.queue("q").unwrap();

    let ran = Arc::new(Mutex::new(HashSet::new()));
    let noted = ran.clone();
    let handler = handler_fn(move |message: Message, _| {
        noted.lock().unwrap().insert(message.lease.id);
        sleep(Duration::from_millis(10))
    });
    let worker = Worker::builder(&vtq).capsule(Capsule::new(["q"], handler).concurrency(4)).build().unwrap();
    let (health, (stop, stopped)) = (worker.health(), oneshot::channel());
    let worker = tokio::spawn(worker.run(async { stopped.await.unwrap() }));

    let (sent, failed): ([RefCell<Vec<i64>>; 5], [Cell<usize>; 5]) = Default::default();
    let is_over = Cell::new(false);
    let send = async |sender: usize| {
        let tag = tag_of(&patient, sender).await;
        for n in (0_u32..).take_while(|_| !is_over.get()) {
            let options =
                tag.map(|tag| SendOptions::new().unique_key(format!("{{{tag}}}{n}"))).unwrap_or_default();
            match queue.send_with(&Outgoing::new(&n).unwrap(), &options).await {
                Ok(id) => sent[sender].borrow_mut().push(id),
                Err(error) if error.is_retryable() => failed[sender].set(failed[sender].get() + 1),
                Err(error) => panic!("{error:?}"),
            }
            sleep(Duration::from_millis(25)).await;
        }
    };
    let go_on_without = async |away: Option<usize>| {
        let before = sent.each_ref().map(|ids| ids.borrow().len());
        for sender in (0..5).filter(|sender| Some(*sender) != away) {
            let new_runs = || {
                sent[sender].borrow()[before[sender]..]
                    .iter()
                    .filter(|id| ran.lock().unwrap().contains(*id))
                    .count()
            };
            wait_until(LIMIT, &format!("new messages of sender {sender} run"), async || new_runs() >= 20)
                .await;
        }
    };
    let bear_outage_of = async |away: usize| {
        let before = failed[away].get();
        go_on_without(Some(away)).await;
        wait_until(LIMIT, "a send of its key ends", async || failed[away].get() > before).await;
        sleep(Duration::from_secs(if is_long { 60 } else { 0 })).await;
        go_on_without(Some(away)).await;
        // This is what a program sees that starts now.
        let told = handle(&urls, STEP).metrics_all(Exact::No).await.unwrap().remove(0).error.unwrap();
        assert!(told.contains(&format!("shard {away} is unavailable")), "{told}");
        assert_eq!(health.condition(), Condition::Working);
    };
    let faults = async {
        go_on_without(None).await;
        block_in_place(|| clusters[0].stop(StopMode::Fast)).unwrap();
        bear_outage_of(0).await;
        block_in_place(|| clusters[0].start_again()).unwrap();
        go_on_without(None).await;

        let frozen = Frozen::new(&clusters[2]).await;
        bear_outage_of(2).await;
        drop(frozen);
        let is_back = async || sent[KEYLESS].borrow().last().unwrap() >> 45 == 2;
        wait_until(LIMIT, "the shard gets messages without a key again", is_back).await;
        go_on_without(None).await;
        is_over.set(true);
    };

    tokio::join!(join_all((0..5).map(send)), faults);

    let sent: HashSet<_> = sent.iter().flat_map(RefCell::take).collect();
    wait_until(LIMIT, "all that was sent has run", async || sent.is_subset(&ran.lock().unwrap())).await;
    stop.send(()).unwrap();
    assert_eq!(worker.await.unwrap().unwrap().dead, 0);
    assert_eq!((failed[1].get(), failed[3].get()), (0, 0));
    assert!(failed[KEYLESS].get() <= 2, "only the send that meets a fault may fail: {failed:?}");
}
