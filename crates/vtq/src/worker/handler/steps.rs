//! The methods for checkpoints, sleeps and waits. `crate::steps` documents them, and adds child jobs.

use std::collections::HashMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::queue::step::{ChildFailure, Stored};
use crate::worker::handler::context::Context;
use crate::worker::handler::step_errors::{SaveError, decode, invalid};
use crate::worker::handler::step_options::{OnTimeout, StepOptions};
use crate::worker::handler::transaction::Transaction;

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
        self.saved_once(name, self.run_and_save(name, run)).await
    }

    /// Like [`step`](Self::step), with options such as the step's own [`attempts`](StepOptions::attempts).
    ///
    /// # Errors
    /// With attempts, a permanent failure with the class [`STEP_FAILED`](crate::steps::STEP_FAILED) and a
    /// [`failed_step`](Failure::failed_step). Any other error of such a step ends the delivery, even if you handle it.
    /// Without attempts, as [`step`](Self::step).
    pub async fn step_with<T, E, F>(
        &self,
        name: &str,
        options: &StepOptions,
        run: impl FnOnce() -> F + Clone,
    ) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
        E: Into<Failure>,
        F: Future<Output = Result<T, E>>,
    {
        self.saved_value(name, options, move || self.run_and_save(name, run.clone())).await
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

    /// Like [`checkpoint`](Self::checkpoint), with options.
    ///
    /// # Errors
    /// As [`step_with`](Self::step_with).
    pub async fn checkpoint_with<T, F>(
        &self,
        name: &str,
        options: &StepOptions,
        run: impl FnOnce() -> F + Clone,
    ) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
        F: Future<Output = Result<T, Failure>>,
    {
        self.step_with(name, options, run).await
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
        self.saved_once(name, self.run_and_commit(name, run)).await
    }

    /// Like [`step_in_transaction`](Self::step_in_transaction), with options. Each try has its own transaction.
    ///
    /// # Errors
    /// As [`step_with`](Self::step_with) and [`transaction`](Self::transaction).
    pub async fn step_in_transaction_with<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        options: &StepOptions,
        run: impl AsyncFnOnce(&Transaction) -> Result<T, Failure> + Clone,
    ) -> Result<T, Failure> {
        self.saved_value(name, options, move || self.run_and_commit(name, run.clone())).await
    }

    /// Sets the default of [`StepOptions::save_failure`] for the rest of this delivery. Call it before the first step.
    pub fn set_save_failure(&self, is_saved: bool) {
        self.record.output().ignores_step_failures = !is_saved;
    }

    /// Suspends the job for a time, without a slot or an attempt. A test context skips the sleep.
    ///
    /// # Errors
    /// As [`step`](Self::step).
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), Failure> {
        self.wait_for(name, "sleep", duration, None, OnTimeout::Continue).await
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
        self.wait_for(name, "signal", timeout, None, OnTimeout::Continue).await
    }

    /// Waits until one of several signals or sets of children has ended, and returns its name. The choice is saved as the
    /// step `name`. [`wait`](Self::wait) then returns the value immediately.
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub async fn wait_any(&self, name: &str, among: &[&str], timeout: Duration) -> Result<String, Failure> {
        self.wait_for(
            name,
            "any",
            timeout,
            Some(among.iter().map(|name| (*name).to_owned()).collect()),
            OnTimeout::Continue,
        )
        .await
    }

    /// Returns how each child of a step has ended, after its wait has failed with [`CHILD_FAILED`](crate::steps::CHILD_FAILED).
    /// For any other step, the list is empty.
    ///
    /// # Errors
    /// A permanent failure if a result cannot be decoded, or if the results exceed the limit for steps.
    pub fn child_outcomes<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Vec<Result<T, ChildFailure>>, Failure> {
        let Some(Stored { value, failures: Some(failures), is_too_large, .. }) =
            self.steps(|steps| steps.known.get(name).cloned())
        else {
            return Ok(Vec::new());
        };
        if is_too_large {
            return Err(invalid(format!("the results of step \"{name}\" exceed the limit of 8 MiB")));
        }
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

    async fn run_and_save<T, E, F>(&self, name: &str, run: impl FnOnce() -> F) -> Result<(), SaveError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<Failure>,
        F: Future<Output = Result<T, E>>,
    {
        let returned = self.fail_try_on_panic(async move { run().await.map_err(Into::into) }).await;
        let value = self.encode_step(name, returned)?;
        self.save(name, value).await
    }

    async fn run_and_commit<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        run: impl AsyncFnOnce(&Transaction) -> Result<T, Failure>,
    ) -> Result<(), SaveError> {
        let transaction = self.begin().await.map_err(|error| SaveError::Own(error.into()))?;
        let returned = self.fail_try_on_panic(async { run(&transaction).await }).await;
        let value = self.encode_step(name, returned)?;
        let saved = transaction.save_step(name, &value).await;
        self.commit_step(name, saved, transaction.commit()).await
    }

    /// Returns the value of a checkpoint without options.
    pub(super) async fn saved_once<T: DeserializeOwned>(
        &self,
        name: &str,
        save: impl Future<Output = Result<(), SaveError>>,
    ) -> Result<T, Failure> {
        let mut save = Some(Box::pin(save));
        self.saved_value(name, &StepOptions::new(), || save.take().expect("the step has one try")).await
    }
}
