//! The errors that steps have returned in one delivery, and the form in which a failure is saved.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use crate::failure::{FailedStep, Failure};
use crate::message::payload;
use crate::worker::handler::step_options::StepOptions;

/// The error class of a wait that has timed out.
pub const TIMED_OUT: &str = "StepTimeout";
/// The error class of a wait whose child jobs have not all succeeded.
pub const CHILD_FAILED: &str = "ChildFailed";
/// The error class of a step with attempts whose last try has failed.
pub const STEP_FAILED: &str = "StepFailed";

/// The value of the `fail` request for a final failure, which is already saved.
pub(super) const PASSED: &str = r#"{"is_passed":true}"#;

const LONGEST_MESSAGE: usize = 4000;

/// The value of a step of the kind `failure`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    class: Option<String>,
    message: String,
    code: Option<String>,
    /// How many calls of the step have failed.
    tries: u32,
    is_permanent: bool,
    is_deferral: bool,
    retry_after_ms: Option<u64>,
    /// These three belong to a step with attempts: see `sql/steps/tries.sql`.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    #[serde(skip_serializing)]
    failed_tries: u32,
    #[serde(skip_serializing)]
    is_passed: bool,
}

impl Saved {
    fn of(failure: &Failure) -> Self {
        Self {
            class: failure.error_class().map(str::to_owned),
            message: shortened(failure.message()),
            code: failure.error_code().map(str::to_owned),
            is_permanent: failure.is_permanent(),
            is_deferral: failure.deferral().is_some(),
            retry_after_ms: failure.wait().map(|wait| wait.as_millis().try_into().unwrap_or(u64::MAX)),
            ..Self::default()
        }
    }

    fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }
}

/// Why a call of a checkpoint's function has saved no value.
pub(super) enum SaveError {
    /// The function has failed, or its writes could not commit.
    Function(Failure),
    /// vtq has rejected the value, or could not use the step's transaction.
    Own(Failure),
    /// The function may have had its effect, so the handler must not continue as if it had failed.
    Fatal(Failure),
}

/// What an attempt knows about the errors of its steps.
#[derive(Default, derive_more::Debug)]
pub(crate) struct StepErrors {
    /// The value of a `fail` request for each error that the database does not have yet.
    #[debug(skip)]
    pub(super) unreported: BTreeMap<String, String>,
    tries: HashMap<String, u32>,
    pub(super) is_lease_lost: bool,
    /// The outcome of the delivery, whatever the handler returns.
    pub(crate) fatal: Option<Failure>,
    /// The last step without attempts that has returned its saved failure.
    pub(crate) replayed: Option<String>,
}

impl StepErrors {
    /// Counts a call of a step. Returns its saved failure, unless the handler now tries the step more often than it did.
    pub(super) fn replay(&mut self, name: &str, saved: Option<&str>) -> Option<Failure> {
        let tries = self.tries.entry(name.to_owned()).or_default();
        *tries += 1;
        self.unreported.remove(name);
        let saved = Saved::parse(saved?);
        if *tries > saved.tries.max(1) {
            return None;
        }
        self.replayed = Some(name.to_owned());
        let mut failure = Failure::new(saved.message);
        (failure.0.error.class, failure.0.error.code) = (saved.class, saved.code);
        let mut failure = match saved.retry_after_ms {
            _ if saved.is_permanent => failure.into_permanent(),
            Some(delay) => failure.retry_after(Duration::from_millis(delay)),
            None => failure,
        };
        failure.0.is_deferral = saved.is_deferral;
        Some(failure)
    }

    /// Notes the failure of a checkpoint.
    pub(super) fn note(&mut self, name: &str, failure: &Failure) {
        let saved = Saved { tries: self.tries.get(name).copied().unwrap_or(1), ..Saved::of(failure) };
        if let Ok(text) = serde_json::to_string(&saved) {
            self.unreported.insert(name.to_owned(), text);
        }
    }

    /// Notes the saved final failure of a step with attempts, and returns its error.
    pub(super) fn note_final(&mut self, name: &str, saved: &str) -> Failure {
        let Saved { class, message, code, detail, is_passed, .. } = Saved::parse(saved);
        if !is_passed {
            self.unreported.insert(name.to_owned(), PASSED.to_owned());
        }
        let mut failure = Failure::permanent(format!("step \"{name}\" failed: {message}")).class(STEP_FAILED);
        (failure.0.error.code, failure.0.error.detail) = (code.clone(), detail);
        failure.0.failed_step = Some(FailedStep { step: name.to_owned(), error_class: class, message, code });
        failure
    }

    /// Notes the error of a wait, whose outcome the database already has.
    pub(super) fn note_wait(&mut self, name: &str, failed_children: Option<&RawValue>) {
        let failures = failed_children.map_or("null", RawValue::get);
        self.unreported.insert(name.to_owned(), format!(r#"{{"failures":{failures}}}"#));
    }
}

/// Returns the value of a `tried` request.
pub(super) fn describe_try(failure: &Failure, number: u32, options: &StepOptions) -> String {
    let outcome = match failure.deferral() {
        Some(_) => "defer",
        None if failure.is_permanent() => "permanent",
        None => "retry",
    };
    let saved = Saved { detail: failure.0.error.detail.as_deref().map(shortened), ..Saved::of(failure) };
    let report = json!({
        "number": number,
        "attempts": options.attempts,
        "backoff": options.backoff,
        "outcome": outcome,
        "delay": failure.wait().map(|wait| wait.as_secs_f64()),
        "failure": saved,
    });
    report.to_string()
}

pub(super) fn failed_tries(saved: &str) -> u32 {
    Saved::parse(saved).failed_tries
}

fn shortened(text: &str) -> String {
    text.chars().take(LONGEST_MESSAGE).collect()
}

/// A retry would repeat the step's work, and then fail in the same way.
pub(super) fn invalid(message: impl AsRef<str>) -> Failure {
    Failure::permanent(message).class("InvalidStep")
}

pub(super) fn decode<T: DeserializeOwned>(name: &str, value: &str) -> Result<T, Failure> {
    payload::decode(value)
        .map_err(|reason| invalid(format!("the value of step \"{name}\" cannot be decoded: {reason}")))
}
