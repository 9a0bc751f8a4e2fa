//! Generates the calls for steps with attempts, and for the timeouts that cancel children.

use rand::RngExt as _;

use super::super::jobs::{CHILDREN, StepState, TRIES};
use super::super::step::{Call, Item, Outcome, Reader, Request, Selection, Send, Step};
use super::super::world::{Queue, World};
use super::Generator;

fn by_engine(n: i64, request: Request) -> Call {
    Call::Handle { ns: vec![n], request, is_engine: true, is_stale: false }
}

impl Generator {
    /// Ends a backoff, or continues a running job as a library would. A request can be a repetition.
    pub(super) fn next_try(&mut self, queue: Queue, world: &World) -> Option<Call> {
        let in_backoff = world.queued(queue).find(|m| m.waits_for.contains(&TRIES));
        if let Some(message) = in_backoff.filter(|_| self.rng.random_bool(0.2)) {
            return Some(Call::RunNow(Selection::One(message.payload.n)));
        }
        let message = self.some_message(world.queued(queue).filter(|m| m.lease.is_some()), world)?;
        let (n, step) = (message.payload.n, |name| world.steps.get(&(message.job, name)));
        if step(CHILDREN[0]).is_some() && self.rng.random_bool(0.4) {
            return Some(by_engine(n, Request::CancelChildren { name: CHILDREN[0] }));
        }
        let request = match (step(TRIES).map(|step| step.state), self.rng.random_range(0..4)) {
            (Some(_), 0) => {
                return Some(Call::Settle { ns: vec![n], outcome: Outcome::DeadLetter, is_stale: false });
            }
            (Some(StepState::Open), 1) => Request::Suspend { name: TRIES, timeout: 0, among: Vec::new() },
            (Some(StepState::Failed), 1 | 2) => Request::Pass,
            _ => Request::Tried { number: self.pick(&[1, 2]) },
        };
        Some(by_engine(n, request))
    }

    /// The beginning of a history in which the wait for a child has timed out.
    pub(super) fn late_child(&mut self) -> Vec<Step> {
        let [parent, child] = [(); 2].map(|()| Item { n: self.number(), key: None, lane: None });
        let (n, name, read) = (parent.n, CHILDREN[0], Call::Read { reader: Reader::Client, qty: 2 });
        let calls = [
            Call::Send(Send { items: vec![parent], ..Send::default() }),
            read.clone(),
            by_engine(n, Request::Start { name, children: vec![(self.pick(&Queue::ALL), child)] }),
            by_engine(n, Request::Suspend { name, timeout: 0, among: Vec::new() }),
            read,
            by_engine(n, Request::Load),
        ];
        calls.map(|call| Step::Call(0, Queue::Main, call)).into()
    }
}
