//! Generates the beginning of a history in which a run ends while a child is locked or dead. Random steps rarely get there.

use rand::RngExt as _;

use super::super::jobs::{CHECKPOINTS, CHILDREN, SIGNALS};
use super::super::step::{
    Call, Filter, Isolation, Item, Outcome, Reader, Redrive, RedriveFunction, Request, Restart, Send, Step,
};
use super::super::world::Queue;
use super::Generator;

fn item(n: i64) -> Item {
    Item { n, key: None, lane: None }
}

fn handle(n: i64, request: Request) -> Call {
    Call::Handle { ns: vec![n], request, is_engine: false, is_stale: false }
}

fn settle(n: i64, outcome: Outcome) -> Call {
    Call::Settle { ns: vec![n], outcome, is_stale: false }
}

impl Generator {
    pub(super) fn family(&mut self) -> Vec<Step> {
        let [parent, child, sibling, grandchild, latecomer] = [(); 5].map(|()| self.number());
        let (queue, far_queue) = (self.pick(&Queue::ALL), self.pick(&Queue::ALL));
        let read = Call::Read { reader: Reader::Client, qty: 1 };
        let start = |n, index: usize, children| handle(n, Request::Start { name: CHILDREN[index], children });
        let move_sibling = |operation| Call::MoveAll { filter: Filter::Payload(sibling), qty: 1, operation };
        let mut steps = vec![
            Step::Call(0, Queue::Main, Call::Send(Send { items: vec![item(parent)], ..Send::default() })),
            Step::Call(0, Queue::Main, read.clone()),
            Step::Call(0, Queue::Main, start(parent, 0, vec![(queue, item(child)), (queue, item(sibling))])),
            Step::Call(0, queue, read),
            Step::Call(0, queue, start(child, 0, vec![(far_queue, item(grandchild))])),
        ];
        if self.rng.random_bool(0.3) {
            let signal = Call::Signal { n: sibling, is_former: true, name: SIGNALS[0], value: 0 };
            steps.push(Step::Call(0, queue, move_sibling(self.number())));
            steps.push(Step::Call(0, queue.opposite(), move_sibling(self.number())));
            steps.push(Step::Call(0, queue, signal));
        }

        let disturbance = match self.rng.random_range(0..6) {
            0 => handle(child, Request::Save { name: CHECKPOINTS[0], value: 0 }),
            1 => start(child, 1, vec![(far_queue, item(latecomer))]),
            2 => settle(child, Outcome::AckOne),
            3 => move_sibling(self.number()),
            _ => settle(child, Outcome::DeadLetter),
        };
        if self.rng.random_bool(0.7) {
            steps.push(Step::Begin(1, Isolation::ReadCommitted));
        }
        steps.push(Step::Call(1, queue, disturbance));

        let (operation, filter) = (self.number(), Filter::Payload(parent));
        let restart = Some(self.pick(&[Restart::FromStart, Restart::FromStep(CHILDREN[0])]));
        let function = RedriveFunction::With { operation, patches: false };
        let end = match self.rng.random_range(0..4) {
            0 => Call::Cancel { n: parent },
            1 => Call::CancelAll { filter, qty: 1, operation },
            2 => Call::PurgeAll { filter, qty: 1, operation },
            _ => Call::Redrive(Redrive {
                function,
                filter,
                qty: 1,
                delay: None,
                to_other_queue: false,
                restart,
            }),
        };
        if matches!(end, Call::PurgeAll { .. } | Call::Redrive(_)) {
            steps.push(Step::Call(0, Queue::Main, settle(parent, Outcome::DeadLetter)));
        }
        steps.push(Step::Call(0, Queue::Main, end));
        steps.push(if self.rng.random() { Step::Commit(1) } else { Step::Rollback(1) });
        if self.rng.random() {
            steps.push(Step::Call(0, queue, Call::Sweep));
        }
        if self.rng.random() {
            steps.push(Step::Call(0, Queue::Main, Call::Undo { operation, qty: 100 }));
        }
        steps
    }
}
