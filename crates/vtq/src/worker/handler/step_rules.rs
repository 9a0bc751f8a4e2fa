//! The rules of the steps in one delivery. `step_store` does all I/O, and docs/internals/protocol.md explains the rules.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{OptionFuture, WeakShared};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::failure::Failure;
use crate::queue::step::{StepRequest, Stored, Suspension};
use crate::worker::handler::context::{CANCELLED, Context};
use crate::worker::handler::gate::GateHandle;
use crate::worker::handler::step_errors::{
    self, CHILD_FAILED, PASSED, SaveError, TIMED_OUT, decode, invalid,
};
use crate::worker::handler::step_options::{OnTimeout, StepOptions};
use crate::worker::handler::step_store::StepRefusal;
use crate::worker::handler::step_warnings::{self as warnings, Warning};
use crate::worker::panic;

/// The limit of `vtq._check_step`.
const MAX_STEPS: usize = 1000;

tokio::task_local! {
    /// The checkpoint whose function is running, and the number of its try if it has attempts.
    static ENCLOSING: (String, Option<u32>);
}

/// The errors that the handler has gone past, each with the value of its `fail` request.
type Passed = BTreeMap<String, String>;

/// How far a checkpoint has got in this delivery.
enum Progress {
    Saved,
    /// Its final failure.
    Failed(Failure),
    Suspended(Suspension),
}

impl Context {
    /// Inside the function of a step with [`attempts`](StepOptions::attempts), returns the number of its try, from 1.
    /// Elsewhere it returns `None`, also in a task that the function has spawned.
    pub fn step_try(&self) -> Option<u32> {
        ENCLOSING.try_with(|(_, number)| *number).ok().flatten()
    }

    /// Returns the value of a checkpoint. If there is none, the future of `save` must call its function and add it.
    /// `save` is called again only for a step with attempts.
    pub(super) async fn saved_value<T: DeserializeOwned, F: Future<Output = Result<(), SaveError>>>(
        &self,
        name: &str,
        options: &StepOptions,
        mut save: impl FnMut() -> F,
    ) -> Result<T, Failure> {
        if let Some(problem) = options.problem() {
            return Err(self.end_delivery(invalid(format!("step \"{name}\" {problem}"))));
        }
        let own = |failure| if options.attempts.is_some() { self.end_delivery(failure) } else { failure };
        let mut claim = self.claim(name, false).map_err(own)?;
        let passed = self.steps(|steps| steps.errors.unreported.clone());
        let progress = match options.attempts {
            Some(attempts) => {
                self.delaying_suspension(self.try_step(name, attempts, options, passed, save)).await
            }
            None => self.delaying_suspension(self.run_once(name, options, passed, save())).await,
        };
        match progress.map_err(|failure| from_step(own(failure)))? {
            Progress::Saved => claim.is_kept = true,
            Progress::Failed(failure) => {
                claim.is_kept = true;
                return Err(from_step(failure));
            }
            Progress::Suspended(wait) => return Err(self.suspend_on(self.next_turn(), wait).await),
        }
        // The function has succeeded, so the handler must not take this error for its failure.
        decode(name, &self.steps(|steps| steps.known[name].value.clone()))
            .map_err(|error| self.end_delivery(error))
    }

    /// Runs a checkpoint without attempts.
    async fn run_once(
        &self,
        name: &str,
        options: &StepOptions,
        passed: Passed,
        save: impl Future<Output = Result<(), SaveError>>,
    ) -> Result<Progress, Failure> {
        let stored = self.stored(name, "checkpoint").await?;
        if stored.as_ref().is_some_and(|stored| !stored.is_failure()) {
            return Ok(Progress::Saved);
        }
        let ignores_failures = self.record.output().ignores_step_failures;
        let saves_failure = options.saves_failure.unwrap_or(!ignores_failures);
        let saved = stored.as_ref().filter(|_| saves_failure).map(|stored| stored.value.as_str());
        if let Some(failure) = self.steps(|steps| steps.errors.replay(name, saved)) {
            return Err(failure.raised_by(name));
        }
        self.go_on(name, &passed).await?;
        if self.must_release() {
            return Ok(Progress::Suspended(self.suspension(name, "release")));
        }
        match self.call_function(name, None, save).await {
            Ok(()) => {
                if saved.is_some() {
                    self.warn(&warnings::FAILURE_REPLACED, name);
                }
                Ok(Progress::Saved)
            }
            Err(SaveError::Fatal(failure)) => Err(self.end_delivery(failure)),
            Err(SaveError::Function(failure) | SaveError::Own(failure)) => {
                // The next delivery must continue a function that has only stopped for a cancellation.
                let has_stopped = failure.error_class() == Some(CANCELLED) && self.cancelled().is_some();
                if saves_failure && !has_stopped {
                    self.steps(|steps| steps.errors.note(name, &failure));
                }
                Err(failure.raised_by(name))
            }
        }
    }

    /// Runs the tries of a checkpoint that are due. An error is vtq's own.
    async fn try_step<F: Future<Output = Result<(), SaveError>>>(
        &self,
        name: &str,
        attempts: u16,
        options: &StepOptions,
        mut passed: Passed,
        mut save: impl FnMut() -> F,
    ) -> Result<Progress, Failure> {
        if self.stored(name, "checkpoint").await?.is_none() {
            let value = json!({"backoff": options.backoff}).to_string();
            self.ask(StepRequest::Try { name: name.to_owned(), value }).await?;
        }
        loop {
            let number = match self.steps(|steps| steps.known.get(name).cloned()) {
                None => 1,
                Some(step) if !step.is_failure() => return Ok(Progress::Saved),
                Some(step) if step.state == "failed" => {
                    return Ok(Progress::Failed(
                        self.steps(|steps| steps.errors.note_final(name, &step.value)),
                    ));
                }
                // The handler has gone past no error by waiting for a try.
                Some(Stored { due_at: due_at @ Some(_), .. }) => {
                    return Ok(Progress::Suspended(Suspension {
                        due_at,
                        ..Suspension::new(name, "failure")
                    }));
                }
                Some(step) => {
                    // A further try is no new step.
                    passed.retain(|_, report| report != PASSED);
                    step_errors::failed_tries(&step.value) + 1
                }
            };
            self.go_on(name, &std::mem::take(&mut passed)).await?;
            if self.must_release() {
                return Ok(Progress::Suspended(Suspension::new(name, "release")));
            }
            let failure = match self.call_function(name, Some(number), save()).await {
                Ok(()) => return Ok(Progress::Saved),
                Err(SaveError::Function(failure)) if failure.error_class() != Some("InvalidStep") => failure,
                Err(SaveError::Function(own) | SaveError::Own(own) | SaveError::Fatal(own)) => {
                    return Err(own);
                }
            };
            // A function that fails because its attempt was cancelled uses no try.
            if self.is_interrupted() {
                return Err(failure);
            }
            if failure.deferral().is_none() {
                warnings::log_failed_try(name, number, attempts, &failure);
            }
            let value = step_errors::describe_try(&failure, number, options);
            self.ask(StepRequest::Tried { name: name.to_owned(), value }).await?;
        }
    }

    async fn call_function<T>(
        &self,
        name: &str,
        number: Option<u32>,
        function: impl Future<Output = T>,
    ) -> T {
        let began = Instant::now();
        self.steps(|steps| steps.has_called = true);
        let mut call = Call { context: self, name, has_ended: false };
        let result = ENCLOSING.scope((name.to_owned(), number), function).await;
        call.has_ended = true;
        self.steps(|steps| steps.longest_checkpoint = steps.longest_checkpoint.max(began.elapsed()));
        result
    }

    /// Runs the function of a checkpoint. A panic fails the try of a step with attempts, and otherwise the job's attempt.
    pub(super) fn fail_try_on_panic<T>(
        &self,
        function: impl Future<Output = Result<T, Failure>>,
    ) -> impl Future<Output = Result<T, Failure>> {
        // In a debug build, each layer around the future would otherwise have a copy of it on the stack.
        let function = Box::pin(function);
        match self.step_try() {
            Some(_) => panic::catch_async(function)
                .map(|caught| caught.unwrap_or_else(|panic| Err(panic.into_failure())))
                .left_future(),
            None => function.right_future(),
        }
    }

    /// Sends children, given as the JSON text of their descriptions, unless an earlier delivery has.
    pub(crate) async fn start_children(
        &self,
        name: &str,
        children: String,
        digest: Option<String>,
    ) -> Result<(), Failure> {
        let mut claim = self.claim(name, false)?;
        let passed = self.steps(|steps| steps.errors.unreported.clone());
        let starting = async {
            let Some(stored) = self.stored(name, "children").await? else {
                self.go_on(name, &passed).await?;
                let digest = Some(digest.unwrap_or_default());
                return self.ask(StepRequest::Start { name: name.to_owned(), children, digest }).await;
            };
            if let Some((_, digest)) = stored.digest.zip(digest).filter(|(first, current)| first != current) {
                self.steps(|steps| steps.changed_children.insert(name.to_owned(), digest));
            }
            Ok(())
        };
        self.delaying_suspension(starting).await.map_err(from_step)?;
        claim.is_kept = true;
        Ok(())
    }

    /// Makes the errors that the handler has gone past final, before the step `name` has any effect.
    async fn go_on(&self, name: &str, passed: &Passed) -> Result<(), Failure> {
        for (step, value) in passed.iter().filter(|(step, _)| *step != name) {
            self.ask(StepRequest::Fail { name: step.clone(), value: value.clone() }).await?;
            self.steps(|steps| {
                steps.errors.unreported.retain(|other, text| (other, &*text) != (step, value))
            });
        }
        if self.is_interrupted() {
            return Err(StepRefusal::lease_lost().into_failure());
        }
        self.steps(|steps| steps.errors.fatal.clone()).map_or(Ok(()), Err)
    }

    /// Returns whether no step may run any more. Each caller then gives the handler an error, so the handler has seen
    /// its cancellation.
    fn is_interrupted(&self) -> bool {
        // A test context runs its steps even if it is cancelled.
        self.run.is_some() && self.cancelled().is_some() || self.steps(|steps| steps.errors.is_lease_lost)
    }

    /// Makes an error the outcome of the delivery, whatever the handler does with it.
    fn end_delivery(&self, failure: Failure) -> Failure {
        // After these, no step runs in any case.
        if failure.error_class() != Some(SUSPENDED) && !self.is_interrupted() {
            self.steps(|steps| {
                steps.errors.fatal = steps.errors.fatal.take().or_else(|| Some(from_step(failure.clone())))
            });
        }
        failure
    }

    /// Returns the value of a sleep or a wait that has ended, and otherwise suspends the job.
    pub(crate) async fn wait_for<T: DeserializeOwned>(
        &self,
        name: &str,
        kind: &str,
        timeout: Duration,
        among: Option<Vec<String>>,
        on_timeout: OnTimeout,
    ) -> Result<T, Failure> {
        self.claim(name, kind == "signal")?.is_kept = true;
        let turn = self.next_turn();
        self.delaying_suspension(self.load()).await?;
        let is_started =
            self.steps(|steps| steps.known.get(name)?.kind.clone()).as_deref() == Some("children");
        let kind = if kind == "signal" && is_started { "children" } else { kind };
        self.pair_children(name).await?;
        if let Some(stored) = self.delaying_suspension(self.stored(name, kind)).await? {
            if stored.state == "timed_out" && on_timeout == OnTimeout::Cancel {
                let cancelling = self.ask(StepRequest::Cancel { name: name.to_owned() });
                self.delaying_suspension(cancelling).await.map_err(|failure| self.end_delivery(failure))?;
            }
            if let Some(outcome) = self.outcome_of_wait(name, kind, stored) {
                return outcome;
            }
        }
        let wait = Suspension { timeout: Some(timeout.as_secs_f64()), among, ..self.suspension(name, kind) };
        let pending = self.begin_wait(name, kind == "sleep").await;
        if let (Err(_), Some(gate)) = (&pending, &self.gate) {
            // `select!` would take the error for the end of this wait. The worker drops the handler, and reports it.
            gate.block(turn, &wait).await;
        }
        let _pending = pending?;
        if self.end_wait(&wait) {
            return decode(name, &self.steps(|steps| steps.known[name].value.clone()));
        }
        Err(self.suspend_on(turn, wait).await)
    }

    /// Arranges the outcomes of children that have ended for the list of this delivery, if that has changed.
    async fn pair_children(&self, name: &str) -> Result<(), Failure> {
        let changed = self.steps(|steps| {
            steps.known.get(name).filter(|step| step.state != "open")?;
            steps.changed_children.remove(name)
        });
        let Some(digest) = changed else { return Ok(()) };
        let pairing = self.ask(StepRequest::Pair { name: name.to_owned(), value: digest.clone() });
        self.delaying_suspension(pairing).await.map_err(|failure| self.end_delivery(failure))?;
        if self.steps(|steps| steps.known[name].digest != Some(digest)) {
            self.warn(&warnings::CHILDREN_CHANGED, name);
        }
        Ok(())
    }

    /// Rejects a sleep beside a wait. A job is suspended on one step, so it would ignore the end of the other.
    async fn begin_wait<'a>(&'a self, name: &'a str, is_sleep: bool) -> Result<PendingWait<'a>, Failure> {
        let opposite = self.steps(|steps| {
            steps.waits.push((name.to_owned(), is_sleep));
            steps.waits.iter().find(|(_, other)| *other != is_sleep).cloned()
        });
        let pending = PendingWait { context: self, name };
        if let Some((other, _)) = opposite {
            let (sleep, wait) = if is_sleep { (name, other.as_str()) } else { (other.as_str(), name) };
            return Err(self.end_delivery(invalid(format!(
                "step \"{sleep}\" sleeps while step \"{wait}\" waits, but a job is suspended on only one step: \
                 give the wait a timeout, or run one after the other"
            ))));
        }
        if self.run.is_none() {
            // A test's store ends a sleep immediately, so a concurrent wait must begin first.
            tokio::task::yield_now().await;
        }
        self.steps(|steps| steps.errors.fatal.clone()).map_or(Ok(pending), Err)
    }

    /// Returns `None` while the job has to wait.
    fn outcome_of_wait<T: DeserializeOwned>(
        &self,
        name: &str,
        kind: &str,
        stored: Stored,
    ) -> Option<Result<T, Failure>> {
        let Stored { state, value, error, failures, .. } = stored;
        let ended = |class| {
            let message = format!("step \"{name}\" cannot continue: {}", error.as_deref().unwrap_or(&state));
            Failure::permanent(message).class(class).reopening(name)
        };
        let failure = match state.as_str() {
            "open" => return None,
            "done" => match decode(name, &value) {
                // After a retry, a signal that still cannot be decoded is awaited again.
                Err(_) if kind == "signal" && error.is_some() => return None,
                Err(failure) => failure.raised_by(name),
                decoded => return Some(decoded),
            },
            "timed_out" => ended(TIMED_OUT),
            _ => ended(CHILD_FAILED),
        };
        self.steps(|steps| steps.errors.note_wait(name, failures.as_deref()));
        Some(Err(failure))
    }

    fn next_turn(&self) -> u64 {
        self.gate.as_ref().map_or(0, GateHandle::next_turn)
    }

    /// Describes a suspension that makes the errors so far final.
    fn suspension(&self, name: &str, kind: &str) -> Suspension {
        Suspension {
            failures: self.steps(|steps| steps.errors.unreported.clone()),
            ..Suspension::new(name, kind)
        }
    }

    async fn suspend_on(&self, turn: u64, wait: Suspension) -> Failure {
        match &self.gate {
            Some(gate) => gate.block(turn, &wait).await,
            // Concurrent steps get the chance to begin.
            None => tokio::task::yield_now().await,
        }
        // No worker can drop this future: it belongs to a test, or to a task that has outlived its handler.
        self.suspend(wait);
        suspended()
    }

    pub(super) fn warn(&self, warning: &Warning, step: &str) {
        warning.log(&self.queue, self.record.kind.as_deref(), step);
    }

    async fn delaying_suspension<T>(&self, future: impl Future<Output = T>) -> T {
        // The box keeps each step from storing its future several times.
        let future = Box::pin(future);
        match &self.gate {
            Some(gate) => gate.run(future).await,
            None => future.await,
        }
    }

    /// Claims a name for this delivery. A wait may share the name of the children that it waits for.
    fn claim<'a>(&'a self, name: &'a str, is_wait: bool) -> Result<Claim<'a>, Failure> {
        if let Ok(outer) = ENCLOSING.try_with(|(outer, _)| outer.clone()) {
            return Err(invalid(format!(
                "step \"{name}\" is inside step \"{outer}\", but steps cannot be nested"
            )));
        } else if !(1..=200).contains(&name.chars().count()) || name.contains('\0') {
            return Err(invalid("the name of a step must have 1 to 200 characters, without NUL"));
        }
        if let Some(abandoned) = self.steps(|steps| steps.abandoned.take()).filter(|step| step != name) {
            self.warn(&warnings::ABANDONED, &abandoned);
        }
        self.steps(|steps| {
            if let Some(failure) = &steps.errors.fatal {
                Err(failure.clone())
            } else if steps.suspension.is_some() {
                Err(suspended())
            } else if steps.used.insert((name.to_owned(), is_wait)) {
                Ok(Claim { context: self, name, is_kept: false })
            } else {
                Err(invalid(format!("step \"{name}\" is used twice: in a loop, add an index to the name")))
            }
        })
    }

    async fn stored(&self, name: &str, kind: &str) -> Result<Option<Stored>, Failure> {
        self.load().await?;
        let stored = self.steps(|steps| steps.known.get(name).cloned());
        let check = || self.ask(StepRequest::Check { name: name.to_owned(), value: kind.to_owned() });
        let (is_awaited, is_full) = self
            .steps(|steps| (steps.used.contains(&(name.to_owned(), true)), steps.known.len() >= MAX_STEPS));
        match stored.as_ref().and_then(|stored| stored.kind.as_deref()) {
            None if stored.is_none() && is_full => check().await.map(|()| None),
            Some("failure") if kind == "checkpoint" => Ok(stored),
            // A signal that the handler has never awaited gives way.
            Some("signal") if kind != "signal" && !is_awaited => {
                check().await?;
                self.steps(|steps| steps.known.remove(name));
                Ok(None)
            }
            Some(other) if other != kind => Err(invalid(format!(
                "step \"{name}\" has the kind {other}, so it cannot be used as the kind {kind}"
            ))),
            _ => Ok(stored),
        }
    }

    /// Concurrent steps share one request. Each of them drives it, because the handler may stop polling any one.
    async fn load(&self) -> Result<(), Failure> {
        let loading = self.steps(|steps| {
            if steps.is_loaded {
                return None;
            }
            let running = steps.loading.as_ref().and_then(WeakShared::upgrade);
            Some(running.unwrap_or_else(|| {
                let loading = self.clone().load_alone().boxed().shared();
                steps.loading = loading.downgrade();
                loading
            }))
        });
        OptionFuture::from(loading).await.unwrap_or(Ok(()))
    }

    async fn load_alone(self) -> Result<(), Failure> {
        let loaded = self.ask(StepRequest::Load).await;
        self.steps(|steps| (steps.is_loaded, steps.loading) = (loaded.is_ok(), None));
        loaded
    }
}

/// Frees the name of a step that has failed or was dropped, so that the handler may try it again.
struct Claim<'a> {
    context: &'a Context,
    name: &'a str,
    is_kept: bool,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if !self.is_kept {
            self.context.steps(|steps| steps.used.remove(&(self.name.to_owned(), false)));
        }
    }
}

/// Lists a sleep or a wait until it ends or is dropped.
struct PendingWait<'a> {
    context: &'a Context,
    name: &'a str,
}

impl Drop for PendingWait<'_> {
    fn drop(&mut self) {
        self.context.steps(|steps| steps.waits.retain(|(name, _)| name != self.name));
    }
}

/// Notices if the handler drops a checkpoint whose function is running.
struct Call<'a> {
    context: &'a Context,
    name: &'a str,
    has_ended: bool,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.context.steps(|steps| steps.abandoned = Some(self.name.to_owned()));
        }
    }
}

const SUSPENDED: &str = "Suspended";

fn suspended() -> Failure {
    let mut failure = Failure::defer(Duration::ZERO).class(SUSPENDED);
    failure.0.error.message = Some("the job is suspended until a step ends".to_owned());
    failure
}

fn from_step(mut failure: Failure) -> Failure {
    failure.0.is_from_step = true;
    failure
}
