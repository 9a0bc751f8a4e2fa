//! Groups and exclusive keys while the workers that hold them are killed.

use std::collections::BTreeMap;

use tokio_postgres::Client;
use vtq::{MessageId, Outgoing, Queue, SendOptions, Vtq};
use vtq_tests::wait_until;

use crate::child::Child;
use crate::harness::{Dice, RECOVERY, Stage, short_lease};
use crate::producer::Sent;
use crate::runs::Run;
use crate::verdict::{Doubles, number};
use crate::work::{Fate, Work};

/// The minimum number of runs that a test kills.
const KILLS: usize = 3;
/// The number of messages that each key has waiting before a kill.
const BACKLOG: usize = 8;

/// The key of every message that was sent.
type Keys = BTreeMap<MessageId, usize>;

/// Sends messages for a fixed number of keys, and records them.
struct Sender {
    queue: Queue,
    keys: usize,
    with_key: fn(Outgoing, String) -> Outgoing,
    work: fn(&mut Dice) -> Work,
    key_of: Keys,
    sent: Sent,
}

impl Sender {
    async fn new(
        stage: &Stage,
        keys: usize,
        with_key: fn(Outgoing, String) -> Outgoing,
        work: fn(&mut Dice) -> Work,
    ) -> Self {
        let queue = Vtq::connect(&stage.cluster.url()).await.unwrap().queue("q").unwrap();
        Self { queue, keys, with_key, work, key_of: Keys::new(), sent: Sent::default() }
    }

    /// Sends one message per key at a time, until the backlog is full. The number of kill attempts varies, so a fixed
    /// number of messages could run out.
    async fn refill(&mut self, stage: &mut Stage) {
        let started = stage.runs.by_key(|run| run.lease.id).len();
        while self.key_of.len() < started + self.keys * BACKLOG {
            let works: Vec<Work> = (0..self.keys).map(|_| (self.work)(&mut stage.dice)).collect();
            let keyed = |(key, work)| (self.with_key)(Outgoing::new(work).unwrap(), format!("key {key}"));
            let batch: Vec<Outgoing> = works.iter().enumerate().map(keyed).collect();
            let ids = self.queue.send_batch(&batch, &SendOptions::new()).await.unwrap();
            self.key_of.extend(ids.iter().copied().zip(0..));
            self.sent.acknowledged.extend(ids.into_iter().zip(works.iter().map(|work| work.fate)));
        }
    }
}

/// Kills and replaces workers until `KILLS` runs were interrupted.
async fn kill_holders(stage: &mut Stage, children: &mut Vec<Child>, sender: &mut Sender) {
    let mut killed = 0;
    while killed < KILLS {
        let runs = stage.runs.len() + 5;
        sender.refill(stage).await;
        stage.warm(runs).await;
        // A kill counts as an attempt only after the first heartbeat. The random delay produces both cases.
        stage.dice.wait(0, 400).await;
        sender.refill(stage).await;
        let runs = stage.runs.len();
        let has_run = async || stage.runs.running().is_some() || stage.runs.len() > runs;
        wait_until(RECOVERY, "a run", has_run).await;
        let Some(run) = stage.runs.running() else { continue };
        let place = children.iter().position(|child| child.number == run.worker).expect("a live worker");
        killed += children.swap_remove(place).kill(&stage.runs);
        children.push(Child::start(stage));
    }
    stage.notes.push(format!("{killed} runs killed"));
}

/// Each run that was killed, the next one of its key, and how many of other keys began between the two.
fn after_kills(stage: &Stage, key_of: &Keys) -> Vec<(Run, Run, usize)> {
    let by_key = stage.runs.by_key(|run| key_of[&run.lease.id]);
    let began_between = |key: usize, from: &Run, to: &Run| {
        let others = by_key.iter().filter(|(other, _)| **other != key).flat_map(|(_, runs)| runs);
        others.filter(|run| from.end.unwrap() < run.start && run.start < to.start).count()
    };
    let pairs = by_key.iter().flat_map(|(key, runs)| runs.windows(2).map(move |pair| (*key, pair)));
    let killed = pairs.filter(|(_, pair)| pair[0].is_killed);
    killed.map(|(key, pair)| (pair[0], pair[1], began_between(key, &pair[0], &pair[1]))).collect()
}

/// Checks that a killed worker's lease blocks its own key only, and that its message is the next to run.
fn check_kills(stage: &Stage, key_of: &Keys) {
    let overlaps = stage.runs.overlaps_of(|run| key_of[&run.lease.id]);
    assert!(overlaps.is_empty(), "two messages of one key ran concurrently: {overlaps:?}");
    let killed = after_kills(stage, key_of);
    assert!(killed.len() >= KILLS, "a killed run has no successor: {killed:?}");
    for (run, next, _) in &killed {
        assert_eq!(run.lease.id, next.lease.id, "the killed message did not run next: {run:?}, {next:?}");
    }
    // This does not hold for every kill: a busy worker needs up to 10 s to find an expired lease, so earlier kills may
    // still block all the other keys.
    assert!(killed.iter().any(|(.., others)| *others > 0), "the other keys were blocked too: {killed:?}");
}

/// Starts workers, kills some of them, waits until the queue is empty, and checks the runs.
async fn work_through_kills(stage: &mut Stage, workers: usize, sender: &mut Sender) -> Client {
    stage.concurrency = 1;
    let mut children = (0..workers).map(|_| Child::start(stage)).collect();
    kill_holders(stage, &mut children, sender).await;

    let client = stage.client().await;
    stage.settled(&client).await;
    for child in children {
        child.stop();
    }
    check_kills(stage, &sender.key_of);
    client
}

/// One message in ten fails at first. Some run long enough to be killed, before or after their first heartbeat.
fn group_work(dice: &mut Dice) -> Work {
    let fate = if dice.below(10) == 0 { Fate::Retry } else { Fate::Done };
    let takes_ms = if dice.below(12) == 0 { 100 + dice.below(500) } else { dice.below(20) };
    Work { takes_ms, fate }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_keep_their_order_through_failures_and_killed_workers() {
    let mut stage = Stage::new("groups, workers killed", short_lease(1)).await;
    let mut sender = Sender::new(&stage, 20, Outgoing::group_key, group_work).await;

    let client = work_through_kills(&mut stage, 8, &mut sender).await;

    for (group, runs) in stage.runs.by_key(|run| sender.key_of[&run.lease.id]) {
        assert!(runs.is_sorted_by_key(|run| run.lease.id), "group {group} ran out of order: {runs:?}");
    }
    let failed = "SELECT count(*) FROM vtq.q_attempts WHERE outcome = 'failed'";
    assert!(number(&client, failed).await > 0, "some have failed, and held their group until they came back");
    let out_of_order = "
        SELECT count(*) FROM (
            SELECT archived_at <= lag(archived_at) OVER (PARTITION BY group_key ORDER BY msg_id) AS is_late
            FROM vtq.q_archive
        ) AS a WHERE is_late";
    assert_eq!(number(&client, out_of_order).await, 0, "acked out of order");
    stage.verify_sent(sender.sent, Doubles::Never).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exclusive_key_survives_killed_workers_and_never_runs_twice() {
    let mut stage = Stage::new("exclusive keys, holders killed", short_lease(1)).await;
    let work = |dice: &mut Dice| Work { takes_ms: 50 + dice.below(500), fate: Fate::Done };
    let mut sender = Sender::new(&stage, 3, Outgoing::exclusive_key, work).await;

    work_through_kills(&mut stage, 4, &mut sender).await;

    stage.verify_sent(sender.sent, Doubles::Never).await;
}
