//! What the CLI and the web UI show of steps, besides the timeline in `vtq.explain`.

use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;

impl Queue {
    /// Returns the values of a message's finished steps as one JSON object, if there are any. Their names are the keys, so
    /// [`mask_secrets`](crate::admin::mask_secrets) also masks a step such as `fetch token`.
    #[doc(hidden)]
    pub async fn step_values(&self, id: MessageId) -> Result<Option<Box<RawValue>>> {
        let statement = "SELECT jsonb_object_agg(name, value) FROM vtq.steps($1, $2) \
            WHERE state = 'done' AND kind <> 'sleep' HAVING count(*) > 0";
        self.query("show the steps of a message of", statement, &[&self.name.as_str(), &id])
            .on_shard_of(id)
            .await
    }

    /// Returns the key `steps` of `vtq.explain`, followed by the steps that have failed the latest delivery without
    /// being saved. If those cannot be read, it returns only the saved steps.
    #[doc(hidden)]
    pub async fn with_unsaved_failures(&self, id: MessageId, saved: Option<&Value>) -> Option<Value> {
        let statement = "SELECT vtq._unsaved_failures($1, $2)";
        let unsaved: Vec<Map<String, Value>> = self
            .query("show the steps of a message of", statement, &[&self.name.as_str(), &id])
            .on_shard_of(id)
            .await
            .unwrap_or_default();
        let mut steps = saved.and_then(Value::as_array).cloned().unwrap_or_default();
        steps.extend(unsaved.into_iter().map(Value::Object));
        (!steps.is_empty()).then_some(Value::Array(steps))
    }

    /// Returns the queue and the ID that a signal for this message reaches, after every rename and every move.
    #[doc(hidden)]
    pub async fn current_address(&self, id: MessageId) -> Result<(String, MessageId)> {
        let statement = "SELECT queue, msg_id FROM vtq._current_address($1, $2)";
        self.query("look up a message of", statement, &[&self.name.as_str(), &id]).on_shard_of(id).await
    }
}

/// Says what a retry does for a dead letter with this error class. Returns `None` unless a step has caused the error.
pub fn step_advice(error_class: &str) -> Option<&'static str> {
    Some(match error_class {
        "StepTimeout" => {
            "A retry keeps the finished steps, and waits again with a new timeout. A signal can also be sent before the retry."
        }
        "ChildFailed" => {
            "A retry needs the results of the same child jobs, so retry their dead letters first, or all together with --family. If they cannot succeed, retry with --from-step."
        }
        "StepFailed" => {
            "A retry gives the failed step new attempts, unless the handler has continued after its failure. In that case, only --reopen runs it again."
        }
        "InvalidStep" => {
            "A retry keeps the saved steps, and fails in the same way until the handler is fixed. If a signal is the cause, send it again. If another saved value is, retry with --from-step."
        }
        _ => return None,
    })
}
