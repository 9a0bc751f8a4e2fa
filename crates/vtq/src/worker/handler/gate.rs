//! Decides when a handler is suspended: it is blocked on a wait, and none of its other steps can make progress.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::task::yield_now;

use crate::queue::step::Suspension;
use crate::worker::mutex::lock;

/// How long a woken step may stay unpolled before it counts as set aside by its handler.
const POLL_LIMIT: Duration = Duration::from_millis(250);

/// The unfinished steps of one handler or middleware. Its owner closes it by dropping it.
#[derive(Debug, Default)]
pub(super) struct Gate(pub(super) GateHandle);

/// The side of a [`Gate`] that steps use.
#[derive(Debug, Clone, Default)]
pub(crate) struct GateHandle(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// In the order in which they have begun.
    steps: BTreeMap<u64, Step>,
    next: u64,
    owner: Option<Waker>,
    is_closed: bool,
}

#[derive(Debug)]
struct Step {
    /// `None` for a step that is running.
    blocked_on: Option<Suspension>,
    waker: Waker,
    was_polled: bool,
    poll_ct: u64,
}

impl State {
    fn waits(&self) -> impl Iterator<Item = &Suspension> {
        self.steps.values().filter_map(|step| step.blocked_on.as_ref())
    }

    /// The next try of a step comes before any wait, which may depend on that step.
    fn first_wait(&self) -> Option<&Suspension> {
        self.waits().min_by_key(|wait| wait.due_at.unwrap_or(i64::MAX))
    }

    fn running(&mut self) -> impl Iterator<Item = &mut Step> {
        self.steps.values_mut().filter(|step| step.blocked_on.is_none())
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        let steps = {
            let mut state = lock(&self.0.0);
            (state.is_closed, state.owner) = (true, None);
            std::mem::take(&mut state.steps)
        };
        steps.into_values().for_each(|step| step.waker.wake());
    }
}

impl GateHandle {
    /// Returns the first wait, once the handler has nothing else to save.
    ///
    /// A running step is awaited only while the handler polls it. It does not poll the rest of a buffered stream, for
    /// example, so those steps would never end.
    pub(super) async fn until_blocked(self) -> Suspension {
        let state = &self.0;
        loop {
            self.until(|state| state.waits().next().is_some()).await;
            // Other branches of the handler may be ready, or about to begin a step.
            yield_now().await;
            let mut wakers = Vec::new();
            for step in lock(state).running() {
                step.was_polled = false;
                wakers.push(step.waker.clone());
            }
            if !wakers.is_empty() {
                wakers.into_iter().for_each(Waker::wake);
                let _ =
                    tokio::time::timeout(POLL_LIMIT, self.until(|state| state.running().next().is_none()))
                        .await;
                yield_now().await;
            }
            let mut state = lock(state);
            let is_busy = state.running().any(|step| step.was_polled);
            if let Some(wait) = state.first_wait().filter(|_| !is_busy) {
                return wait.clone();
            }
        }
    }

    /// Returns whether the handler has stopped polling one of its running steps.
    pub(super) async fn has_step_set_aside(&self) -> bool {
        let mut probed = Vec::new();
        for (number, step) in lock(&self.0).steps.iter().filter(|(_, step)| step.blocked_on.is_none()) {
            probed.push((*number, step.poll_ct, step.waker.clone()));
        }
        probed.iter().for_each(|(.., waker)| waker.wake_by_ref());
        tokio::time::sleep(POLL_LIMIT).await;
        let state = lock(&self.0);
        probed
            .iter()
            .any(|(number, poll_ct, _)| state.steps.get(number).is_some_and(|step| step.poll_ct == *poll_ct))
    }

    async fn until(&self, condition: impl Fn(&mut State) -> bool) {
        poll_fn(|task| {
            let mut state = lock(&self.0);
            state.owner = Some(task.waker().clone());
            if condition(&mut state) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Runs a future that a suspension must not cut short.
    pub(super) async fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let (place, mut future) = (Place { state: &self.0, number: self.next_turn() }, pin!(future));
        poll_fn(|task| {
            place.record(task.waker(), None);
            future.as_mut().poll(task)
        })
        .await
    }

    /// Blocks on a wait. This completes only in a task that outlives the handler, which would otherwise leak.
    pub(super) async fn block(&self, turn: u64, wait: &Suspension) {
        let place = Place { state: &self.0, number: turn };
        poll_fn(|task| if place.record(task.waker(), Some(wait)) { Poll::Pending } else { Poll::Ready(()) })
            .await;
    }

    /// A wait takes its turn when it begins, because concurrent waits can block in another order.
    pub(super) fn next_turn(&self) -> u64 {
        let mut state = lock(&self.0);
        state.next += 1;
        state.next
    }
}

/// Lists a step while it exists.
struct Place<'a> {
    state: &'a Mutex<State>,
    number: u64,
}

impl Place<'_> {
    /// Records a poll. Returns `false` if the gate is closed.
    fn record(&self, waker: &Waker, wait: Option<&Suspension>) -> bool {
        let mut state = lock(self.state);
        if state.is_closed {
            return false;
        }
        let poll_ct = state.steps.get(&self.number).map_or(0, |step| step.poll_ct) + 1;
        let step = Step { blocked_on: wait.cloned(), waker: waker.clone(), was_polled: true, poll_ct };
        let is_new_wait = state.steps.insert(self.number, step).is_none() && wait.is_some();
        let owner = state.owner.take_if(|_| is_new_wait);
        drop(state);
        owner.into_iter().for_each(Waker::wake);
        true
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = lock(self.state);
        state.steps.remove(&self.number);
        let has_wait = state.waits().next().is_some();
        let owner = state.owner.take_if(|_| has_wait);
        drop(state);
        owner.into_iter().for_each(Waker::wake);
    }
}
