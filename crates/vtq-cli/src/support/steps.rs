//! Prints a message's steps as a timeline.

use serde_json::Value;

use crate::output::{Cell, Output, Table, timestamp};

/// Prints the key `steps` of `vtq.explain` after a blank line, if the message has it.
pub(crate) fn print(output: Output, steps: Option<&Value>) -> anyhow::Result<()> {
    let Some(steps) = steps.and_then(Value::as_array) else { return Ok(()) };
    let mut table = Table::new(["step", "kind", "state", "added", "ended", "due", "batch", "error"])
        .spare(&["error", "kind", "due", "ended", "added", "batch"]);
    for step in steps {
        let text = |key: &str| Cell::optional(step[key].as_str());
        let time =
            |key: &str| Cell::optional(step[key].as_str().and_then(|at| at.parse().ok()).map(timestamp));
        table.row([
            text("name"),
            text("kind"),
            text("state"),
            time("created_at"),
            time("ended_at"),
            time("due_at"),
            Cell::optional(step["batch_id"].as_i64()),
            Cell::error(step["error"].as_str()),
        ]);
    }
    output.line("")?;
    output.table(table)?;
    if steps.iter().any(|step| step["stays_after_retry"] == true) {
        output.remark("the handler has continued after a failed step, so a retry keeps that failure: see `vtq dlq retry --reopen`");
    }
    Ok(())
}
