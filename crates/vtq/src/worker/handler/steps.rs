//! The steps of a handler: checkpoints, sleeps and waits. `crate::steps` documents them, and adds child jobs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{OptionFuture, WeakShared};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::error::{Error, chain};
use crate::failure::{Failure, clean};
use crate::message::payload;
use crate::queue::step::{ChildFailure, StepRequest, Stored, Suspension};
use crate::worker::handler::context::Context;
use crate::worker::handler::gate::GateHandle;
use crate::worker::handler::record::StepState;
use crate::worker::handler::step_requests::Target;
use crate::worker::handler::transaction::Transaction;

/// The error class of a wait that has timed out.
pub const TIMED_OUT: &str = "StepTimeout";
/// The error class of a wait whose child jobs have not all succeeded.
pub const CHILD_FAILED: &str = "ChildFailed";

/// The limit of `vtq._check_step`.
const MAX_STEPS: usize = 1000;

/// The time between two tries while the database is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

tokio::task_local! {
    /// The checkpoint whose function is running.
    static ENCLOSING: String;
}

/// Why a request has no steps in its reply. `class` is as in the worker protocol.
#[derive(Debug, Serialize)]
#[doc(hidden)]
pub struct StepRefusal {
    pub class: &'static str,
    pub message: String,
}

impl StepRefusal {
    fn lease_lost() -> Self {
        Self { class: "lease_lost", message: "this attempt no longer has its lease".to_owned() }
    }

    fn of(error: &Error) -> Self {
        let is_invalid = error.code().is_some_and(|code| code.starts_with("22") || code.starts_with("54"));
        Self { class: if is_invalid { "rejected" } else { "failed" }, message: chain(error) }
    }

    fn into_failure(self) -> Failure {
        match self.class {
            "rejected" => invalid(self.message),
            "lease_lost" => Failure::new(self.message).class("LeaseLost"),
            _ => Failure::new(self.message).class("StepError"),
        }
    }
}

/// Steps: see the [module](crate::steps).
impl Context {
    /// Runs `run` and saves its value, or returns the value that an earlier delivery has saved under this name.
    ///
    /// The value is decoded from its JSON on the first run too. After a crash, a step can run a second time. So can a
    /// step whose future is dropped: run concurrent steps with `join!`, not with `try_join!` or `select!`.
    ///
    /// `run` must name its error type. For an `async` block that uses `?`, call [`checkpoint`](Self::checkpoint).
    ///
    /// # Errors
    /// The error of `run`. Once the handler reaches a new step, that error is saved, and later deliveries return it
    /// without calling `run`. Only returning it from the handler as an ordinary failure makes `run` run again.
    ///
    /// A repeated name, a nested step, an exceeded limit and a value that does not survive JSON are permanent failures.
    pub async fn step<T, E, F>(&self, name: &str, run: impl FnOnce() -> F) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
        E: Into<Failure>,
        F: Future<Output = Result<T, E>>,
    {
        self.saved_value(name, async {
            let value = encode(name, &run().await.map_err(Into::into)?)?;
            decode::<T>(name, &value)?;
            self.ask(StepRequest::Save { name: name.to_owned(), value }).await
        })
        .await
    }

    /// Like [`step`](Self::step), but the error type is [`Failure`], so a block that uses `?` needs no annotation.
    ///
    /// # Examples
    /// ```
    /// # async fn example(context: vtq::Context, text: &str) -> Result<(), vtq::Failure> {
    /// let cents = context.checkpoint("parse", async || Ok(text.parse::<i64>()? * 100)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`step`](Self::step).
    pub async fn checkpoint<T, F>(&self, name: &str, run: impl FnOnce() -> F) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
        F: Future<Output = Result<T, Failure>>,
    {
        self.step(name, run).await
    }

    /// Like [`step`](Self::step), but `run` gets a [transaction](Self::transaction), which commits together with the
    /// step. So its writes happen exactly once.
    ///
    /// # Examples
    /// `run` borrows the transaction, so write it as `async |tx| { … }`, and not as `|tx| async { … }`:
    /// ```
    /// # async fn example(context: vtq::Context, order: i64) -> Result<(), vtq::Failure> {
    /// let statement = "INSERT INTO receipt (order_id) VALUES ($1)";
    /// context.step_in_transaction("receipt", async |tx| Ok(tx.execute(statement, &[&order]).await?)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`step`](Self::step) and [`transaction`](Self::transaction).
    pub async fn step_in_transaction<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        run: impl AsyncFnOnce(&Transaction) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.saved_value(name, async {
            let transaction = self.transaction().await?;
            let value = encode_for_commit(name, &run(&transaction).await?)?;
            self.add_committed(name, transaction.commit_step(name, &value).await)
        })
        .await
    }

    /// Suspends the job for a time, without a slot or an attempt. A test context skips the sleep.
    ///
    /// # Errors
    /// As [`step`](Self::step).
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), Failure> {
        if self.run.is_none() {
            self.go_on(name, &self.steps(|steps| steps.errors.unreported.clone())).await?;
            self.steps(|steps| steps.known.insert(name.to_owned(), Stored::done(None, "null".to_owned())));
        }
        self.wait_for(name, "sleep", duration, None).await
    }

    /// Returns the value of a signal, or the results of [started](Self::start) children. Until then, the job is suspended.
    ///
    /// # Examples
    /// The compiler needs the value's type, even if you do not use the value:
    /// ```
    /// # async fn example(context: vtq::Context, day: std::time::Duration) -> Result<(), vtq::Failure> {
    /// let approver: String = context.wait("approved", day).await?;
    /// context.wait::<serde::de::IgnoredAny>("shipped", day).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// A permanent failure with the class
    /// [`TIMED_OUT`](crate::steps::TIMED_OUT) or [`CHILD_FAILED`](crate::steps::CHILD_FAILED): if you return it, a retry
    /// of the dead letter waits again. Otherwise as [`step`](Self::step).
    pub async fn wait<T: DeserializeOwned>(&self, name: &str, timeout: Duration) -> Result<T, Failure> {
        self.wait_for(name, "signal", timeout, None).await
    }

    /// Waits until one of several signals or sets of children has ended, and returns its name. The choice is saved as the
    /// step `name`. [`wait`](Self::wait) then returns the value immediately.
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub async fn wait_any(&self, name: &str, among: &[&str], timeout: Duration) -> Result<String, Failure> {
        self.wait_for(name, "any", timeout, Some(among.iter().map(|name| (*name).to_owned()).collect())).await
    }

    /// Returns how each child of a step has ended, after its wait has failed with [`CHILD_FAILED`](crate::steps::CHILD_FAILED).
    /// For any other step, the list is empty.
    ///
    /// # Errors
    /// A permanent failure if a result cannot be decoded.
    pub fn child_outcomes<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Vec<Result<T, ChildFailure>>, Failure> {
        let Some(Stored { value, failures: Some(failures), .. }) =
            self.steps(|steps| steps.known.get(name).cloned())
        else {
            return Ok(Vec::new());
        };
        let failures: Vec<ChildFailure> = decode(name, failures.get())?;
        let mut failures: HashMap<_, _> =
            failures.into_iter().map(|failure| (failure.index, failure)).collect();
        let results: Vec<Box<RawValue>> = decode(name, &value)?;
        let outcome = |(index, result): (usize, Box<RawValue>)| match failures.remove(&index) {
            Some(failure) => Ok(Err(failure)),
            None => decode(name, result.get()).map(Ok),
        };
        results.into_iter().enumerate().map(outcome).collect()
    }

    /// Sends children, given as the JSON text of their descriptions, unless an earlier delivery has.
    pub(crate) async fn start_children(&self, name: &str, children: String) -> Result<(), Failure> {
        self.add(name, "children", self.ask(StepRequest::Start { name: name.to_owned(), children })).await
    }

    /// Adds a checkpoint that has been committed with the handler's writes. `None` means that the lease is stale.
    pub(super) fn add_committed(
        &self,
        name: &str,
        stored: Result<Option<String>, Error>,
    ) -> Result<(), Failure> {
        let stored = stored.map_err(|error| match StepRefusal::of(&error) {
            // The handler's own writes may have caused the error, so its code and cause are kept.
            StepRefusal { class: "failed", .. } => Failure::from(error).class("StepError"),
            refusal => refusal.into_failure(),
        })?;
        let stored = stored.ok_or_else(|| self.failure_of(StepRefusal::lease_lost()))?;
        let stored = Stored::done(Some("checkpoint"), stored);
        self.steps(|steps| steps.known.insert(name.to_owned(), stored));
        Ok(())
    }

    /// Returns the value of a checkpoint. If there is none, `save` must add it.
    pub(super) async fn saved_value<T: DeserializeOwned>(
        &self,
        name: &str,
        save: impl Future<Output = Result<(), Failure>>,
    ) -> Result<T, Failure> {
        self.add(name, "checkpoint", ENCLOSING.scope(name.to_owned(), save)).await?;
        decode(name, &self.steps(|steps| steps.known[name].value.clone()))
    }

    /// Awaits `save`, unless an earlier delivery has added the step.
    async fn add(
        &self,
        name: &str,
        kind: &str,
        save: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        self.claim(name, false)?;
        let passed = self.steps(|steps| steps.errors.unreported.clone());
        let mut claim = Claim { context: self, name, is_saved: false };
        let saving = async {
            let stored = self.stored(name, kind).await?;
            if stored.as_ref().is_some_and(|stored| stored.kind.as_deref() != Some("failure")) {
                return Ok(true);
            }
            let saved = stored.as_ref().map(|stored| stored.value.as_str());
            if let Some(failure) = self.steps(|steps| steps.errors.replay(name, saved)) {
                return Err(failure.raised_by(name));
            }
            self.go_on(name, &passed).await?;
            if kind == "checkpoint" && self.is_stopping() {
                return Ok(false);
            }
            save.await.map(|()| true).map_err(|failure| {
                if kind == "checkpoint" {
                    self.steps(|steps| steps.errors.note(name, &failure));
                }
                failure.raised_by(name)
            })
        };
        match self.delaying_suspension(saving).await {
            Ok(true) => claim.is_saved = true,
            Ok(false) => return Err(self.suspend_on(self.next_turn(), name, "release", None, None).await),
            Err(mut failure) => {
                failure.0.is_from_step = true;
                return Err(failure);
            }
        }
        Ok(())
    }

    /// Makes the errors that the handler has gone past final, before the step `name` has any effect.
    async fn go_on(&self, name: &str, passed: &BTreeMap<String, String>) -> Result<(), Failure> {
        for (step, value) in passed.iter().filter(|(step, _)| *step != name) {
            self.ask(StepRequest::Fail { name: step.clone(), value: value.clone() }).await?;
            self.steps(|steps| {
                steps.errors.unreported.retain(|other, text| (other, &*text) != (step, value))
            });
        }
        // A test context runs its steps even if it is cancelled.
        let is_cancelled = self.run.is_some() && self.cancelled().is_some();
        if is_cancelled || self.steps(|steps| steps.errors.is_lease_lost) {
            return Err(StepRefusal::lease_lost().into_failure());
        }
        Ok(())
    }

    fn failure_of(&self, refusal: StepRefusal) -> Failure {
        self.steps(|steps| steps.errors.is_lease_lost |= refusal.class == "lease_lost");
        refusal.into_failure()
    }

    async fn wait_for<T: DeserializeOwned>(
        &self,
        name: &str,
        kind: &str,
        timeout: Duration,
        among: Option<Vec<String>>,
    ) -> Result<T, Failure> {
        self.claim(name, kind == "signal")?;
        let turn = self.next_turn();
        self.delaying_suspension(self.load()).await?;
        let is_started =
            self.steps(|steps| steps.known.get(name)?.kind.clone()).as_deref() == Some("children");
        let kind = if kind == "signal" && is_started { "children" } else { kind };
        if let Some(Stored { state, value, error, failures, .. }) =
            self.delaying_suspension(self.stored(name, kind)).await?
        {
            let ended = |class| {
                self.steps(|steps| steps.errors.note_wait(name, failures.as_deref()));
                let message =
                    format!("step \"{name}\" cannot continue: {}", error.as_deref().unwrap_or(&state));
                Err(Failure::permanent(message).class(class).reopening(name))
            };
            match state.as_str() {
                "open" => {}
                "done" => match decode(name, &value) {
                    // After a retry, a signal that still cannot be decoded is awaited again.
                    Err(_) if kind == "signal" && error.is_some() => {}
                    Err(failure) => {
                        self.steps(|steps| steps.errors.note_wait(name, None));
                        return Err(failure.raised_by(name));
                    }
                    decoded => return decoded,
                },
                "timed_out" => return ended(TIMED_OUT),
                _ => return ended(CHILD_FAILED),
            }
        }
        Err(self.suspend_on(turn, name, kind, Some(timeout.as_secs_f64()), among).await)
    }

    fn next_turn(&self) -> u64 {
        self.gate.as_ref().map_or(0, GateHandle::next_turn)
    }

    async fn suspend_on(
        &self,
        turn: u64,
        name: &str,
        kind: &str,
        timeout: Option<f64>,
        among: Option<Vec<String>>,
    ) -> Failure {
        let failures = self.steps(|steps| steps.errors.unreported.clone());
        let wait = Suspension { step: name.to_owned(), kind: kind.to_owned(), timeout, among, failures };
        match &self.gate {
            Some(gate) => gate.block(turn, &wait).await,
            // Concurrent steps get the chance to begin.
            None => tokio::task::yield_now().await,
        }
        // No worker can drop this future: it belongs to a test, or to a task that has outlived its handler.
        self.suspend(wait);
        suspended()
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
    fn claim(&self, name: &str, is_wait: bool) -> Result<(), Failure> {
        if let Ok(outer) = ENCLOSING.try_with(String::clone) {
            return Err(invalid(format!(
                "step \"{name}\" is inside step \"{outer}\", but steps cannot be nested"
            )));
        } else if !(1..=200).contains(&name.chars().count()) || name.contains('\0') {
            return Err(invalid("the name of a step must have 1 to 200 characters, without NUL"));
        }
        self.steps(|steps| {
            if steps.suspension.is_some() {
                Err(suspended())
            } else if steps.used.insert((name.to_owned(), is_wait)) {
                Ok(())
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

    /// Sends a request, and adds the steps of its reply to the known ones.
    async fn ask(&self, request: StepRequest) -> Result<(), Failure> {
        let steps = match (&self.run, request) {
            (None, StepRequest::Load | StepRequest::Check { .. }) => HashMap::new(),
            (None, StepRequest::Fail { name, value }) => {
                let failure = Stored { state: "failed".to_owned(), ..Stored::done(Some("failure"), value) };
                let is_wait =
                    self.steps(|steps| steps.known.get(&name).is_some_and(|step| step.kind.is_none()));
                (!is_wait).then_some((name, failure)).into_iter().collect()
            }
            (None, StepRequest::Save { name, value }) => {
                [(name, Stored::done(Some("checkpoint"), value))].into()
            }
            (_, request) => Stored::parse_all(
                &self.request_steps(request).await.map_err(|refusal| self.failure_of(refusal))?,
            )?,
        };
        self.steps(|state| state.known.extend(steps));
        Ok(())
    }

    pub(crate) fn steps<T>(&self, change: impl FnOnce(&mut StepState) -> T) -> T {
        change(self.record.output().steps.get_or_insert_default())
    }
}

#[doc(hidden)]
impl Context {
    /// Returns the key `steps` of a reply frame as JSON text. While the database is unavailable, it keeps trying until the
    /// attempt is cancelled, because a step that is not saved runs again.
    pub async fn request_steps(&self, request: StepRequest) -> Result<String, StepRefusal> {
        let Some(run) = &self.run else {
            let message =
                "cannot start children: this context was made for a test and has no database".to_owned();
            return Err(StepRefusal { class: "failed", message });
        };
        self.steps(|_| ());
        let target = Target { vtq: run.vtq.clone(), queue: self.queue.clone(), holder: run.worker };
        let request = Arc::new(request);
        loop {
            match run.step_requests.send(&target, self.lease, request.clone()).await {
                Ok(steps) => return steps.ok_or_else(StepRefusal::lease_lost),
                Err(error) if error.is_retryable() && self.cancelled().is_none() => {
                    tokio::time::sleep(RETRY_INTERVAL.mul_f64(rand::random_range(0.5..1.0))).await;
                }
                Err(error) => return Err(StepRefusal::of(&error)),
            }
        }
    }

    /// Returns whether the worker is stopping. The job is then released before its next checkpoint.
    pub fn is_stopping(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.step_requests.is_stopping())
    }

    /// Makes the failed functions of these steps run again if the delivery ends with a deferral.
    pub fn reopen_after_deferral(&self, steps: &[String]) {
        self.steps(|state| state.reopen = steps.iter().map(|name| clean(name)).collect());
    }

    /// Makes the delivery end with a suspension, unless its handler returns the failure of a step. The first call counts.
    pub fn suspend(&self, suspension: Suspension) {
        self.steps(|steps| steps.suspension = steps.suspension.take().or(Some(suspension)));
    }
}

/// Frees the name of a step that has failed or was dropped, so that the handler may try it again.
struct Claim<'a> {
    context: &'a Context,
    name: &'a str,
    is_saved: bool,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if !self.is_saved {
            self.context.steps(|steps| steps.used.remove(&(self.name.to_owned(), false)));
        }
    }
}

fn suspended() -> Failure {
    let mut failure = Failure::defer(Duration::ZERO).class("Suspended");
    failure.0.error.message = Some("the job is suspended until a step ends".to_owned());
    failure
}

/// A retry would repeat the step's work, and then fail in the same way.
fn invalid(message: impl AsRef<str>) -> Failure {
    Failure::permanent(message).class("InvalidStep")
}

fn encode(name: &str, value: &impl Serialize) -> Result<String, Failure> {
    payload::encode(&format!("the value of step \"{name}\""), value)
        .map_err(|error| invalid(error.to_string()))
}

/// Also checks that the value can be decoded, which NaN cannot. That error must not follow the commit of the step's writes.
pub(super) fn encode_for_commit<T: Serialize + DeserializeOwned>(
    name: &str,
    value: &T,
) -> Result<String, Failure> {
    let text = encode(name, value)?;
    decode::<T>(name, &text).map(|_| text)
}

fn decode<T: DeserializeOwned>(name: &str, value: &str) -> Result<T, Failure> {
    payload::decode(value)
        .map_err(|reason| invalid(format!("the value of step \"{name}\" cannot be decoded: {reason}")))
}
