//! The network loses packets without a word, swallows answers, or is slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use vtq::ConnectOptions;
use vtq::worker::WorkerEvent;
use vtq_tests::wait_until;

use crate::clock::now;
use crate::harness::{RECOVERY, Stage, options, short_lease};
use crate::producer::{Load, send_one};
use crate::proxy::{Proxy, Role};
use crate::verdict::Doubles;

/// Two workers behind a proxy each.
async fn behind_proxies(name: &'static str) -> (Stage, [Proxy; 2]) {
    let mut stage = Stage::new(name, short_lease(8)).await;
    let proxies = [Proxy::start(stage.cluster.port()).await, Proxy::start(stage.cluster.port()).await];
    for proxy in &proxies {
        let url = proxy.url(&stage.cluster);
        stage.work(&url);
    }
    (stage, proxies)
}

/// The proxy acknowledges on TCP's level, so that neither keepalives nor the user timeout see anything: what is left
/// is the limit on a statement.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn connection_that_drops_all_packets_is_replaced() {
    let (mut stage, proxies) = behind_proxies("packets dropped, one connection").await;
    let producer = stage.produce(Load::default());
    stage.warm(50).await;

    for role in [Role::Fetch, Role::Settle, Role::Listen, Role::Fetch] {
        stage.dice.wait(100, 700).await;
        // It may be about to be made anew.
        let is_hit = async || proxies[0].drop_packets(role) > 0;
        wait_until(RECOVERY, "a connection to drop the packets of", is_hit).await;
        // It may go on for a while with what it holds.
        let since = now() + 1_000_000;
        stage.recovered(since).await;
    }

    stage.verify(producer, Doubles::Never).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn workers_recover_when_all_connections_drop_packets() {
    let (mut stage, proxies) = behind_proxies("packets dropped, all connections").await;
    let producer = stage.produce(Load::default());
    stage.warm(50).await;

    for _ in 0..2 {
        stage.dice.wait(100, 700).await;
        let hit: Vec<usize> = proxies.iter().map(Proxy::drop_all_packets).collect();
        stage.notes.push(format!("connections hit: {hit:?}"));
        stage.recovered(now() + 1_000_000).await;
    }

    stage.verify(producer, Doubles::Never).await;
}

/// A worker that beats and never reads looks healthy, and is not.
#[tokio::test(flavor = "multi_thread")]
async fn fetch_connection_without_responses_is_replaced_while_leases_are_renewed() {
    let mut stage = Stage::new("replies of the fetch swallowed", short_lease(8)).await;
    let proxy = Proxy::start(stage.cluster.port()).await;
    let url = proxy.url(&stage.cluster);
    stage.work(&url);
    let producer = stage.produce(Load::default());
    stage.warm(50).await;

    for turn in 1..=3 {
        stage.dice.wait(100, 700).await;
        let is_hit = async || proxy.swallow_replies(Role::Fetch) > 0;
        wait_until(RECOVERY, "a connection to swallow the replies of", is_hit).await;
        // The read in hand is swallowed for the 2 s that a statement may take; what came before may still start.
        let since = now() + 1_000_000;
        let is_told = async || stage.workers[0].events.losses().len() >= turn;
        wait_until(RECOVERY, "each loss to be told", is_told).await;
        stage.recovered(since).await;
    }

    stage.verify(producer, Doubles::Never).await;
}

/// 500 ms are added to every answer, and a loop is busy on every core; the jobs take longer than their lease.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn slow_network_and_busy_cores_lose_no_lease() {
    let mut stage = Stage::alone("500 ms latency, busy cores", short_lease(3)).await;
    let proxy = Proxy::start(stage.cluster.port()).await;
    stage.concurrency = 60;
    let url = proxy.url(&stage.cluster);
    for _ in 0..2 {
        // The limits are the library's own: this network is slow, not broken.
        stage.work_with(ConnectOptions::from_url(&url).unwrap(), |builder| builder);
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let loops: Vec<_> = (0..cores)
        .map(|_| {
            let is_over = is_over.clone();
            std::thread::spawn(move || while !is_over.load(Ordering::Relaxed) {})
        })
        .collect();
    proxy.delay_replies(Duration::from_millis(500));
    let producer = stage.produce(Load { least: 200, takes_ms: (0, 8000), pause_ms: 100 });

    stage.verify(producer, Doubles::NoRedelivery).await;
    is_over.store(true, Ordering::Relaxed);
    loops.into_iter().for_each(|busy| busy.join().unwrap());
}

/// An idle worker's listener is cut off without a FIN. The default poll and the listener's self-test both come later than
/// `RECOVERY`, so only the configured poll can find the message in time.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn listener_without_a_network_delays_by_at_most_the_poll_interval() {
    let mut stage = Stage::new("packets dropped, idle listener", short_lease(8)).await;
    let proxy = Proxy::start(stage.cluster.port()).await;
    let poll = Duration::from_secs(3);
    stage.work_with(options(&proxy.url(&stage.cluster)), |builder| builder.slowest_poll(poll));
    let events = stage.workers[0].events.clone();
    let is_asleep = async || events.count(|event| matches!(event, WorkerEvent::Asleep)) > 0;
    wait_until(RECOVERY, "the worker to sleep", is_asleep).await;

    let is_up = async || proxy.drop_packets(Role::Listen) == 1;
    wait_until(RECOVERY, "a listener to be there", is_up).await;
    let client = stage.client().await;
    let since = now();
    send_one(&client).await;

    stage.recovered(since).await;
    for worker in stage.workers.drain(..) {
        worker.stop().await;
    }
}

/// Neither the poll nor the listener's periodic test comes within `RECOVERY`.
#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "chaos")]
async fn busy_queue_keeps_moving_when_its_listener_falls_silent() {
    let mut stage = Stage::new("packets dropped, busy listener", short_lease(3600)).await;
    let proxy = Proxy::start(stage.cluster.port()).await;
    stage.work_with(options(&proxy.url(&stage.cluster)), |builder| builder.slowest_poll(2 * RECOVERY));
    let events = stage.workers[0].events.clone();
    let sleep_ct = || events.count(|event| matches!(event, WorkerEvent::Asleep));
    wait_until(RECOVERY, "the worker to sleep", async || sleep_ct() > 0).await;
    let client = stage.client().await;
    for _ in 0..15 {
        let since = now();
        send_one(&client).await;
        stage.recovered(since).await;
    }

    assert_eq!(proxy.drop_packets(Role::Listen), 1);
    let before = sleep_ct();
    wait_until(RECOVERY, "the worker to sleep again", async || sleep_ct() > before).await;
    let since = now();
    send_one(&client).await;

    stage.recovered(since).await;
    for worker in stage.workers.drain(..) {
        worker.stop().await;
    }
}
