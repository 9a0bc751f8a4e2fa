//! The errors that steps have returned in one delivery, and the form in which a failure is saved.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::failure::Failure;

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
}

/// What an attempt knows about the errors of its steps.
#[derive(Default, derive_more::Debug)]
pub(crate) struct StepErrors {
    /// The value of a `fail` request for each error that the database does not have yet.
    #[debug(skip)]
    pub(super) unreported: BTreeMap<String, String>,
    tries: HashMap<String, u32>,
    pub(super) is_lease_lost: bool,
}

impl StepErrors {
    /// Counts a call of a step. Returns its saved failure, unless the handler now tries the step more often than it did.
    pub(super) fn replay(&mut self, name: &str, saved: Option<&str>) -> Option<Failure> {
        let tries = self.tries.entry(name.to_owned()).or_default();
        *tries += 1;
        self.unreported.remove(name);
        let saved: Saved = serde_json::from_str(saved?).unwrap_or_default();
        if *tries > saved.tries.max(1) {
            return None;
        }
        let mut failure = Failure::new(saved.message);
        (failure.0.error.class, failure.0.error.code) = (saved.class, saved.code);
        failure.0.is_deferral = saved.is_deferral;
        Some(match saved.retry_after_ms {
            _ if saved.is_permanent => failure.into_permanent(),
            Some(delay) => failure.retry_after(Duration::from_millis(delay)),
            None => failure,
        })
    }

    /// Notes the failure of a checkpoint.
    pub(super) fn note(&mut self, name: &str, failure: &Failure) {
        let saved = Saved {
            class: failure.error_class().map(str::to_owned),
            message: failure.message().chars().take(LONGEST_MESSAGE).collect(),
            code: failure.error_code().map(str::to_owned),
            tries: self.tries.get(name).copied().unwrap_or(1),
            is_permanent: failure.is_permanent(),
            is_deferral: failure.deferral().is_some(),
            retry_after_ms: failure.wait().map(|wait| wait.as_millis().try_into().unwrap_or(u64::MAX)),
        };
        if let Ok(text) = serde_json::to_string(&saved) {
            self.unreported.insert(name.to_owned(), text);
        }
    }

    /// Notes the error of a wait, whose outcome the database already has.
    pub(super) fn note_wait(&mut self, name: &str, failed_children: Option<&RawValue>) {
        let failures = failed_children.map_or("null", RawValue::get);
        self.unreported.insert(name.to_owned(), format!(r#"{{"failures":{failures}}}"#));
    }
}
