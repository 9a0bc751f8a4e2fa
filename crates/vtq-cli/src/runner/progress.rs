//! The progress that a command or the parent process reports.

use serde::Deserialize;
use vtq::Context;

/// The longest line that can be a progress line, in bytes.
const MAX_LINE: usize = 16 * 1024;

#[derive(Deserialize)]
pub(super) struct Progress {
    percent: Option<f64>,
    note: Option<String>,
}

/// A progress line has no other key, which distinguishes it from a reply and from a JSON log line.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    progress: Progress,
}

impl Progress {
    pub(super) fn report(self, context: &Context) {
        context.report_progress(self.percent, self.note.as_deref().unwrap_or_default());
    }
}

/// Passes on a line of a command's output if it reports progress, and returns whether it does.
pub(super) fn report(line: &[u8], context: &Context) -> bool {
    let Some(rest) = line.trim_ascii_start().strip_prefix(b"{") else { return false };
    if line.len() > MAX_LINE || !rest.trim_ascii_start().starts_with(br#""progress""#) {
        return false;
    }
    match serde_json::from_slice(line) {
        Ok(Line { progress }) if progress.percent.is_some() || progress.note.is_some() => {
            progress.report(context);
            true
        }
        _ => false,
    }
}
