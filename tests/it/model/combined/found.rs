//! Histories that have violated a rule.

use super::database::Database;
use super::generator::{Marks, Setup};
use super::jobs::{CHECKPOINTS, CHILDREN, SIGNALS};
use super::search::replay;
use super::step::{Call, Filter, Isolation, Item, Outcome, Reader, Request, Send, Step};
use super::world::{Options, Queue};

/// Runs a history that begins with the delivery of job 1, which has a unique key.
async fn run(steps: &[Step]) {
    let setup = Setup {
        options: Options { max_attempts: 3, exclusive_limit: 1, pauses_groups: false, archives: false },
        uses_roles: true,
        inspects: false,
        marks: Marks::None,
        has_range: false,
        is_limited: false,
        has_members: true,
        has_results: false,
        has_pgmq: false,
        has_steps: true,
        commits_per_check: 1,
    };
    let start = [send(Queue::Main, 1), call(Call::Read { reader: Reader::Client, qty: 1 })];
    if let Err(violation) = replay(&mut Database::start().await, &setup, &[&start, steps].concat()).await {
        panic!("{violation}");
    }
}

fn call(call: Call) -> Step {
    Step::Call(0, Queue::Main, call)
}

fn send(queue: Queue, n: i64) -> Step {
    let items = vec![Item { n, key: Some(0), lane: None }];
    Step::Call(
        0,
        queue,
        Call::Send(Send { items, on_conflict: Some("replace"), reports: true, ..Send::default() }),
    )
}

fn request(request: Request) -> Step {
    call(Call::Handle { ns: vec![1], request, is_engine: false, is_stale: false })
}

#[tokio::test]
async fn new_payload_does_not_inherit_the_checkpoints_of_a_moved_job() {
    run(&[
        request(Request::Save { name: CHECKPOINTS[0], value: 2 }),
        Step::PassHour,
        call(Call::MoveAll { filter: Filter::All, qty: 1, operation: 3 }),
        send(Queue::Other, 4),
    ])
    .await;
}

#[tokio::test]
async fn cancellation_with_an_old_snapshot_does_not_miss_children() {
    let children = vec![(Queue::Other, Item { n: 2, key: None, lane: None })];
    run(&[
        Step::Begin(1, Isolation::RepeatableRead),
        request(Request::Start { name: CHILDREN[0], children }),
        Step::Call(1, Queue::Main, Call::Cancel { n: 1 }),
        Step::Commit(1),
    ])
    .await;
}

#[tokio::test]
async fn signal_is_forwarded_after_the_source_of_a_move_is_renamed() {
    run(&[
        request(Request::Save { name: CHECKPOINTS[0], value: 2 }),
        Step::PassHour,
        call(Call::MoveAll { filter: Filter::All, qty: 1, operation: 3 }),
        call(Call::RenameQueue("q2")),
        call(Call::Signal { n: 1, is_former: true, name: SIGNALS[0], value: 4 }),
    ])
    .await;
}

#[tokio::test]
async fn second_purge_cancels_a_restored_grandchild_below_a_purged_child() {
    let start = |n, queue| {
        let request = Request::Start {
            name: CHILDREN[0],
            children: vec![(queue, Item { n: n + 1, key: None, lane: None })],
        };
        call(Call::Handle { ns: vec![n], request, is_engine: false, is_stale: false })
    };
    let dead_letter = |n| call(Call::Settle { ns: vec![n], outcome: Outcome::DeadLetter, is_stale: false });
    let purge = |operation| call(Call::PurgeAll { filter: Filter::Payload(1), qty: 1, operation });
    run(&[
        start(1, Queue::Main),
        call(Call::Read { reader: Reader::Client, qty: 1 }),
        start(2, Queue::Other),
        dead_letter(2),
        dead_letter(1),
        purge(4),
        call(Call::Purge { n: 2 }),
        call(Call::Undo { operation: 4, qty: 100 }),
        purge(5),
    ])
    .await;
}
