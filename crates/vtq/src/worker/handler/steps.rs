//! The steps of a handler: checkpoints, sleeps and waits. `crate::steps` documents them, and adds child jobs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::failure::Failure;
use crate::message::payload;
use crate::queue::step::{StepRequest, Stored, Suspension};
use crate::worker::handler::cancel::StepState;
use crate::worker::handler::context::Context;
use crate::worker::handler::step_requests::Target;
use crate::worker::handler::transaction::Transaction;

/// The error class of a wait that has timed out.
pub const TIMED_OUT: &str = "StepTimeout";
/// The error class of a wait whose child jobs have not all succeeded.
pub const CHILD_FAILED: &str = "ChildFailed";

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
        Self { class: if is_invalid { "rejected" } else { "failed" }, message: error.to_string() }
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
    /// The error of `run`, which saves nothing. A repeated name, a nested step, an exceeded limit and a value that does
    /// not survive JSON are permanent failures.
    pub async fn step<T, E, F>(&self, name: &str, run: impl FnOnce() -> F) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
        E: Into<Failure>,
        F: Future<Output = Result<T, E>>,
    {
        self.saved_value(name, async {
            let value = encode(name, &run().await.map_err(Into::into)?)?;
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
        let stored =
            Stored::done(Some("checkpoint"), stored.ok_or_else(|| StepRefusal::lease_lost().into_failure())?);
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
        let mut claim = Claim { context: self, name, is_saved: false };
        let saving = async {
            match self.stored(name, kind).await {
                Ok(None) => save.await,
                stored => stored.map(drop),
            }
        };
        let saved = self.delaying_suspension(saving).await;
        claim.is_saved = saved.is_ok();
        saved.map_err(|mut failure| {
            failure.0.is_from_step = true;
            failure
        })
    }

    async fn wait_for<T: DeserializeOwned>(
        &self,
        name: &str,
        kind: &str,
        timeout: Duration,
        among: Option<Vec<String>>,
    ) -> Result<T, Failure> {
        self.claim(name, kind == "signal")?;
        self.delaying_suspension(self.load()).await?;
        let is_started =
            self.steps(|steps| steps.known.get(name)?.kind.clone()).as_deref() == Some("children");
        let kind = if kind == "signal" && is_started { "children" } else { kind };
        if let Some(Stored { state, value, error, .. }) = self.stored(name, kind).await? {
            let ended = |class| {
                let message =
                    format!("step \"{name}\" cannot continue: {}", error.as_deref().unwrap_or(&state));
                Err(Failure::permanent(message).class(class).reopening(name))
            };
            match state.as_str() {
                "open" => {}
                "done" => return decode(name, &value),
                "timed_out" => return ended(TIMED_OUT),
                _ => return ended(CHILD_FAILED),
            }
        }
        let timeout = Some(timeout.as_secs_f64());
        let wait = Suspension { step: name.to_owned(), kind: kind.to_owned(), timeout, among };
        match &self.gate {
            Some(gate) => gate.block(&wait).await,
            // Concurrent steps get the chance to begin.
            None => tokio::task::yield_now().await,
        }
        // No worker can drop this future: it belongs to a test, or to a task that has outlived its handler.
        self.suspend(wait);
        Err(suspended())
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
        match stored.as_ref().and_then(|stored| stored.kind.as_deref()) {
            Some(other) if other != kind => Err(invalid(format!(
                "step \"{name}\" has the kind {other}, so it cannot be used as the kind {kind}"
            ))),
            _ => Ok(stored),
        }
    }

    async fn load(&self) -> Result<(), Failure> {
        let loaded = self.steps(|steps| steps.loaded.clone());
        loaded.get_or_try_init(|| self.ask(StepRequest::Load)).await.copied()
    }

    /// Sends a request, and adds the steps of its reply to the known ones.
    async fn ask(&self, request: StepRequest) -> Result<(), Failure> {
        let steps = match (&self.run, request) {
            (None, StepRequest::Load) => HashMap::new(),
            (None, StepRequest::Save { name, value }) => {
                [(name, Stored::done(Some("checkpoint"), value))].into()
            }
            (_, request) => {
                Stored::parse_all(&self.request_steps(request).await.map_err(StepRefusal::into_failure)?)?
            }
        };
        self.steps(|state| state.known.extend(steps));
        Ok(())
    }

    pub(crate) fn steps<T>(&self, change: impl FnOnce(&mut StepState) -> T) -> T {
        change(self.cancel.output().steps.get_or_insert_default())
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
