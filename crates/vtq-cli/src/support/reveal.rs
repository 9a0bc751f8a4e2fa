//! Records `--reveal` in the audit log.

use serde_json::json;
use vtq::{MessageId, QueueName, Vtq};

use crate::args::reveal::RevealArgs;
use crate::output::Output;

/// The messages that a command is about to print. `ids` is empty if it does not print single messages.
pub(crate) struct Shown<'a> {
    pub(crate) command: &'a str,
    pub(crate) queue: Option<&'a QueueName>,
    pub(crate) ids: &'a [MessageId],
}

/// Records the view if `--reveal` is given. A failure is only a warning, because the role can read the tables anyway.
pub(crate) async fn record(vtq: &Vtq, output: Output, secrets: RevealArgs, shown: Shown<'_>) {
    if !secrets.reveal {
        return;
    }
    let details = json!({ "command": shown.command });
    let cause = match vtq.audit_reveal(shown.queue.map(QueueName::as_str), shown.ids, &details).await {
        Ok(true) => return,
        Ok(false) => "the database is read-only, or this role may not write the log".to_owned(),
        Err(error) => error.to_string(),
    };
    output.remark(&format!("warning: --reveal was not recorded in the audit log: {cause}"));
}
