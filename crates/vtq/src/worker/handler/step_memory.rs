//! The store of steps for tests without a database. It answers requests as `vtq._answer_steps` does.

use std::collections::HashMap;

use serde_json::{Value, json};

use crate::queue::step::{StepRequest, Stored, Suspension};

/// The steps of one job. Sleeps and backoffs take no time.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryStore {
    pub(crate) steps: HashMap<String, Stored>,
}

impl MemoryStore {
    /// Returns the steps of the reply, or `None` if the request needs a database.
    pub(super) fn answer(&mut self, request: StepRequest) -> Option<HashMap<String, Stored>> {
        let step = match request {
            StepRequest::Load => {
                return Some(
                    self.steps.clone().into_iter().filter(|(_, step)| step.state != "open").collect(),
                );
            }
            StepRequest::Start { .. } => return None,
            StepRequest::Save { name, value } => {
                Some(self.save(name, Stored::done(Some("checkpoint"), value)))
            }
            StepRequest::Fail { name, value } => {
                self.save_failure(name, value);
                None
            }
            StepRequest::Try { name, .. } => self.steps.get(&name).cloned().map(|step| (name, step)),
            StepRequest::Tried { name, value } => Some(self.end_try(name, &parse(&value))),
            _ => None,
        };
        Some(step.into_iter().collect())
    }

    /// Returns the step that ends a wait immediately, if there is one.
    pub(super) fn end_wait(&mut self, wait: &Suspension) -> Option<Stored> {
        for (name, failure) in &wait.failures {
            self.save_failure(name.clone(), failure.clone());
        }
        let has_ended = |name: &&String| self.steps.get(*name).is_some_and(|step| step.state == "done");
        let value = match wait.kind.as_str() {
            "sleep" => Value::Null,
            _ => json!(wait.among.iter().flatten().find(has_ended)?),
        };
        Some(self.save(wait.step.clone(), Stored::done(Some(&wait.kind), value.to_string())).1)
    }

    /// Deletes the saved failures whose errors have ended an attempt that is retried.
    pub(crate) fn reopen(&mut self, names: &[String]) {
        self.steps.retain(|name, step| !(step.is_failure() && names.contains(name)));
    }

    fn save(&mut self, name: String, step: Stored) -> (String, Stored) {
        self.steps.insert(name.clone(), step.clone());
        (name, step)
    }

    fn save_failure(&mut self, name: String, value: String) {
        if self.steps.get(&name).is_none_or(Stored::is_failure) && parse(&value).get("is_passed").is_none() {
            self.save(name, failure("failed", value));
        }
    }

    fn end_try(&mut self, name: String, report: &Value) -> (String, Stored) {
        let number = report["number"].as_u64().unwrap_or(1);
        let is_deferred = report["outcome"] == "defer";
        let is_last = report["outcome"] == "permanent" || Some(number) >= report["attempts"].as_u64();
        let mut value = report["failure"].clone();
        value["failed_tries"] = json!(number - u64::from(is_deferred));
        let state = if is_last && !is_deferred { "failed" } else { "open" };
        let (name, step) = self.save(name, failure(state, value.to_string()));
        // A deferral lasts until the next delivery, because the function may wait for something that the test does.
        (name, Stored { due_at: is_deferred.then_some(0), ..step })
    }
}

fn failure(state: &str, value: String) -> Stored {
    Stored { state: state.to_owned(), ..Stored::done(Some("failure"), value) }
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}
