//! Turns a command's standard output or an HTTP response body into a message's result.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::value::RawValue;
use tokio::io::AsyncRead;
use tokio_util::io::InspectReader;
use vtq::results::MAX_RESULT_BYTES;
use vtq::{Context, MessageId};

use super::progress;
use super::reply::Reply;

/// Sets the result to `bytes`: as JSON if they are JSON, and otherwise as a string without its final line breaks.
/// `source` names them in an error.
pub(super) fn set_from_bytes(bytes: &[u8], source: &str, context: &Context) {
    if bytes.len() > MAX_RESULT_BYTES {
        return context
            .reject_result(format!("{source} exceeds the limit of {MAX_RESULT_BYTES} bytes for a result"));
    }
    let Ok(text) = std::str::from_utf8(bytes) else {
        return context.reject_result(format!("{source} is not UTF-8, so it cannot be a result"));
    };
    match (serde_json::from_str::<&RawValue>(text), text.trim_end_matches(['\r', '\n'])) {
        (Ok(json), _) => context.set_result(json),
        (_, "") => {}
        (_, text) => context.set_result(text),
    }
}

/// Passes on the progress lines in a command's standard output. It keeps the last of the other lines, and all of them if
/// the sender wants a result.
#[derive(Debug, Clone)]
pub(super) struct Stdout(Arc<Mutex<Lines>>);

#[derive(Debug)]
struct Lines {
    context: Context,
    /// Each buffer is cut off one byte above the limit for a result.
    all: Vec<u8>,
    current: Vec<u8>,
    /// The last line that is not blank, and where it begins in `all`.
    last: Vec<u8>,
    last_at: usize,
}

impl Stdout {
    pub(super) fn new(context: &Context) -> Self {
        let lines = Lines {
            context: context.clone(),
            all: Vec::new(),
            current: Vec::new(),
            last: Vec::new(),
            last_at: 0,
        };
        Self(Arc::new(Mutex::new(lines)))
    }

    /// Wraps the command's output, so that everything that is read from it also arrives here.
    pub(super) fn inspect<R: AsyncRead + Unpin + Send>(
        &self,
        from: R,
    ) -> impl AsyncRead + Unpin + Send + use<R> {
        let stdout = self.clone();
        InspectReader::new(from, move |chunk: &[u8]| stdout.lock().push(chunk))
    }

    /// Returns the reply in the last line of a command that has exited, and removes that line from its result.
    pub(super) fn take_reply(&self, id: MessageId) -> Option<Reply> {
        let lines = &mut *self.lock();
        lines.end_line();
        let reply = Reply::in_last_line(&lines.last, id)?;
        lines.all.truncate(lines.last_at);
        Some(reply)
    }

    /// Sets the result of a command that has succeeded. The result in its reply takes precedence over its other output.
    pub(super) fn set_result(&self, reply: Option<&Reply>) {
        let lines = &mut *self.lock();
        lines.end_line();
        match reply.and_then(Reply::result) {
            Some(result) => lines.context.set_result(result),
            None => set_from_bytes(&lines.all, "the command's output", &lines.context),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lines {
    fn push(&mut self, chunk: &[u8]) {
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            append(&mut self.current, piece);
            if piece.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    fn end_line(&mut self) {
        if !progress::report(&self.current, &self.context) {
            let begins_at = self.all.len();
            if self.context.wants_result() {
                append(&mut self.all, &self.current);
            }
            if !self.current.trim_ascii().is_empty() {
                std::mem::swap(&mut self.last, &mut self.current);
                self.last_at = begins_at;
            }
        }
        self.current.clear();
    }
}

/// Appends bytes until the buffer is one byte longer than a result may be.
fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.extend_from_slice(&bytes[..bytes.len().min(MAX_RESULT_BYTES + 1 - buffer.len())]);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use vtq::testing::Delivery;

    use super::*;

    /// Returns the result of this output, which is read in chunks of `size` bytes.
    fn result_of(output: &str, size: usize) -> Option<Value> {
        let delivery = Delivery::of(&());
        let stdout = Stdout::new(&delivery.context());
        output.as_bytes().chunks(size).for_each(|chunk| stdout.lock().push(chunk));
        let reply = stdout.take_reply(1);
        stdout.set_result(reply.as_ref());
        delivery.result()
    }

    #[test]
    fn result_does_not_depend_on_how_the_output_is_split() {
        let progress = "{\"progress\": {\"percent\": 40}}\n";
        for (output, expected) in [
            (String::new(), None),
            (format!("{progress}\n"), None),
            ("{\"outcome\": \"done\", \"result\": null}".to_owned(), Some(Value::Null)),
            ("café\n\nsecond\n".to_owned(), Some(json!("café\n\nsecond"))),
            (format!("{{\n{progress}\"a\": 1}}\n{}", progress.trim()), Some(json!({"a": 1}))),
            ("log\n{\"outcome\": \"done\", \"result\": [7]}\n\n".to_owned(), Some(json!([7]))),
            (
                "{\"progress\": {\"percent\": 1}, \"id\": 2}".to_owned(),
                Some(json!({"progress": {"percent": 1}, "id": 2})),
            ),
            ("{\"a\": 1}\n\n{\"outcome\": \"done\"}\n".to_owned(), Some(json!({"a": 1}))),
            (format!("{{\"outcome\": \"done\"}}\n{progress}"), None),
            (
                "{\"outcome\": \"done\", \"result\": 7, \"order\": 2}".to_owned(),
                Some(json!({"outcome": "done", "result": 7, "order": 2})),
            ),
            ("{\"progress\": {}}".to_owned(), Some(json!({"progress": {}}))),
        ] {
            for size in 1..=output.len() + 1 {
                assert_eq!(result_of(&output, size), expected, "{output:?} in chunks of {size}");
            }
        }
    }

    #[test]
    fn reply_is_found_after_more_output_than_a_result_can_have() {
        let output =
            format!("{}\n{{\"outcome\": \"done\", \"result\": 7}}", "x".repeat(2 * MAX_RESULT_BYTES));

        assert_eq!(result_of(&output, 8192), Some(json!(7)));
    }
}
