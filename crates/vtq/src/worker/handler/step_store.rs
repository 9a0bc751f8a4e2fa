//! Where the steps of a handler are stored: through the worker, in a transaction, or in a test's memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};

use crate::error::{Error, chain};
use crate::failure::{Failure, clean};
use crate::queue::step::{Saved, StepRequest, Stored, Suspension};
use crate::worker::handler::context::Context;
use crate::worker::handler::record::StepState;
use crate::worker::handler::step_errors::{SaveError, invalid};
use crate::worker::handler::step_requests::Target;

/// The time between two tries while the database is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// How often the worker checks whether a transaction has ended, after an error of its COMMIT.
const MAX_COMMIT_CHECKS: u32 = 40;

/// Why a request has no steps in its reply. `class` is as in the worker protocol.
#[derive(Debug, Serialize)]
#[doc(hidden)]
pub struct StepRefusal {
    pub class: &'static str,
    pub message: String,
}

impl StepRefusal {
    pub(super) fn lease_lost() -> Self {
        Self { class: "lease_lost", message: "this attempt no longer has its lease".to_owned() }
    }

    fn of(error: &Error) -> Self {
        let is_invalid = error.code().is_some_and(|code| code.starts_with("22") || code.starts_with("54"));
        Self { class: if is_invalid { "rejected" } else { "failed" }, message: chain(error) }
    }

    pub(super) fn into_failure(self) -> Failure {
        match self.class {
            "rejected" => invalid(self.message),
            "lease_lost" => Failure::new(self.message).class("LeaseLost"),
            _ => Failure::new(self.message).class("StepError"),
        }
    }
}

impl Context {
    /// Sends a request, and adds the steps of its reply to the known ones.
    pub(super) async fn ask(&self, request: StepRequest) -> Result<(), Failure> {
        let steps: HashMap<String, Stored> = if self.run.is_some() {
            Stored::parse_all(
                &self.request_steps(request).await.map_err(|refusal| self.failure_of(refusal))?,
            )?
        } else {
            self.steps(|steps| steps.memory.answer(request)).ok_or_else(|| no_database().into_failure())?
        };
        self.steps(|state| state.known.extend(steps));
        Ok(())
    }

    /// Returns whether the store has ended a wait without a suspension. Only a test's store does.
    pub(super) fn end_wait(&self, wait: &Suspension) -> bool {
        self.run.is_none()
            && self.steps(|steps| {
                let ended = steps.memory.end_wait(wait);
                ended.map(|step| steps.known.insert(wait.step.clone(), step)).is_some()
            })
    }

    /// Saves a checkpoint outside of any transaction.
    pub(super) async fn save(&self, name: &str, value: String) -> Result<(), SaveError> {
        self.ask(StepRequest::Save { name: name.to_owned(), value }).await.map_err(|failure| {
            if failure.is_permanent() { SaveError::Own(failure) } else { SaveError::Fatal(failure) }
        })
    }

    /// Commits a checkpoint with the handler's writes. If the step already exists, an earlier transaction has made the
    /// same writes, so `commit` is dropped.
    pub(super) async fn commit_step(
        &self,
        name: &str,
        saved: Result<Saved, Error>,
        commit: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), SaveError> {
        let saved = saved.map_err(|error| SaveError::Own(database_failure(error)))?;
        let value = saved.value.ok_or_else(|| SaveError::Own(self.failure_of(StepRefusal::lease_lost())))?;
        if saved.is_new
            && let Err(error) = commit.await
        {
            match self.has_committed(name, &saved.transaction_id).await {
                Some(true) => {}
                Some(false) => return Err(SaveError::Function(database_failure(error))),
                None => return Err(SaveError::Fatal(Failure::from(error).class("StepError"))),
            }
        }
        self.steps(|steps| steps.known.insert(name.to_owned(), Stored::done(Some("checkpoint"), value)));
        Ok(())
    }

    /// Waits for the end of a checkpoint's transaction. Returns `None` if its outcome stays unknown.
    async fn has_committed(&self, name: &str, transaction_id: &str) -> Option<bool> {
        let request =
            StepRequest::Verify { name: name.to_owned(), value: json!({name: transaction_id}).to_string() };
        for _ in 0..MAX_COMMIT_CHECKS {
            let reply: Value = serde_json::from_str(&self.request_steps(request.clone()).await.ok()?).ok()?;
            if let Some(step) = reply.get(name) {
                return Some(step["state"] == "done");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        None
    }

    /// Returns whether a stopping worker releases the job instead of beginning its next checkpoint.
    ///
    /// A release drops the handler, which skips its cleanup and rolls back its transactions.
    pub(super) fn must_release(&self) -> bool {
        let longest = self.steps(|steps| steps.longest_checkpoint);
        self.run.as_ref().is_some_and(|run| !run.step_requests.has_time_for(longest))
            && self.record.output().transaction_ct == 0
    }

    fn failure_of(&self, refusal: StepRefusal) -> Failure {
        self.steps(|steps| steps.errors.is_lease_lost |= refusal.class == "lease_lost");
        refusal.into_failure()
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
        let Some(run) = &self.run else { return Err(no_database()) };
        self.steps(|steps| steps.has_failed_try |= request.is_failed_try());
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

    /// Returns whether the worker is stopping. A package then releases the job before its next checkpoint.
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

fn no_database() -> StepRefusal {
    let message = "cannot start children: this context was made for a test and has no database".to_owned();
    StepRefusal { class: "failed", message }
}

pub(super) fn database_failure(error: Error) -> Failure {
    match StepRefusal::of(&error) {
        // The handler's own writes may have caused the error, so its code and cause are kept.
        StepRefusal { class: "failed", .. } => Failure::from(error).class("StepError"),
        refusal => refusal.into_failure(),
    }
}
