//! The log of `vtq start`, on standard error: one line per state change and per unsuccessful attempt.
//!
//! The log contains IDs and error classes. A handler's error message may quote the payload, so it is only stored with
//! the attempt.

use std::collections::HashMap;
use std::io::{ErrorKind, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread;
use std::time::Duration;

use crate::args::start::Format;
use chrono::{SecondsFormat, Utc};
use serde_json::{Map, Value, json};
pub(crate) use vtq::events::Level;
use vtq::events::{self, Event};
use vtq::{Lease, QueueName};

use crate::output::{clean, clean_lines};

/// The maximum number of buffered lines. Further lines are counted and dropped.
pub(super) const MAX_PENDING_LINES: usize = 10_000;
/// The maximum number of failure labels kept for attempts whose outcomes are not recorded yet.
const MAX_NOTES: usize = 20_000;
/// A write of this size to a pipe is atomic on Linux, so the output of handlers cannot split a line.
const ATOMIC_WRITE_BYTES: usize = 4096;
const FULL_PIPE_PAUSE: Duration = Duration::from_millis(10);
/// How long the last lines may take to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A line to be written.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    pub(super) level: Level,
    pub(super) event: &'static Event,
    /// The sentence, if it does not come from the catalog.
    own_text: Option<String>,
    /// The values for the catalog's template that are not fields.
    phrases: Vec<(&'static str, String)>,
    pub(super) fields: Map<String, Value>,
    is_forwarded: bool,
}

impl Line {
    /// For an event that only this log has. The text includes the values of the fields, because the text format prints nothing else.
    pub(crate) fn new(event: &'static Event, text: impl Into<String>) -> Self {
        Self { own_text: Some(text.into()), ..Self::of(event) }
    }

    /// Returns a line with the catalog's text.
    pub(crate) fn of(event: &'static Event) -> Self {
        Self {
            level: event.level,
            event,
            own_text: None,
            phrases: Vec::new(),
            fields: Map::new(),
            is_forwarded: true,
        }
    }

    /// Adds a value that only the text has.
    pub(crate) fn phrase(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.phrases.push((name, value.into()));
        self
    }

    /// Returns the sentence with its values.
    pub(super) fn text(&self) -> String {
        let fill =
            |(place, part): (usize, &str)| if place % 2 == 0 { part.to_owned() } else { self.value(part) };
        match &self.own_text {
            Some(text) => text.clone(),
            // Words and names alternate.
            None => self.event.template.split(['{', '}']).enumerate().map(fill).collect(),
        }
    }

    fn value(&self, name: &str) -> String {
        let phrase = self.phrases.iter().find(|(known, _)| *known == name);
        match (phrase, self.fields.get(name)) {
            (Some((_, text)), _) | (None, Some(Value::String(text))) => text.clone(),
            (None, field) => {
                debug_assert!(field.is_some(), "the event {} has no value for {name}", self.event.name);
                field.map(Value::to_string).unwrap_or_default()
            }
        }
    }

    /// Replaces the level, in a case that the catalog notes.
    pub(crate) fn at(self, level: Level) -> Self {
        Self { level, ..self }
    }

    /// Adds the field `queue`.
    pub(crate) fn queue(self, queue: &QueueName) -> Self {
        self.with("queue", queue.as_str())
    }

    /// Adds a field to the JSON form of the line.
    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.event.check_field(name);
        self.fields.insert(name.to_owned(), value.into());
        self
    }

    /// Keeps the line from the application's logger, which gets a more detailed record from its package.
    pub(crate) fn not_forwarded(self) -> Self {
        Self { is_forwarded: false, ..self }
    }

    fn render(&self, format: Format) -> String {
        let level = self.level.as_str();
        match format {
            Format::Text => format!("{} {level:<5} {}\n", timestamp(), clean(&self.text())),
            Format::Json => json_line(level, self.event.name, &self.text(), &self.fields),
        }
    }
}

/// Returns a line of the JSON format.
pub(crate) fn json_line(level: &str, event: &str, text: &str, fields: &Map<String, Value>) -> String {
    let mut whole = json!({"time": timestamp(), "level": level, "event": event, "text": text});
    for (name, value) in fields {
        whole[name] = value.clone();
    }
    format!("{}\n", clean_lines(&whole.to_string()))
}

fn timestamp() -> String {
    Utc::now().to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// A handle to the log, cheap to clone. Logging never blocks, because it runs on the thread that renews leases.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    min_level: Level,
    lines: SyncSender<Request>,
    lost: Arc<AtomicU64>,
    notes: Arc<Mutex<HashMap<(QueueName, Lease), String>>>,
    /// Whether lines are printed even if they are forwarded.
    is_printed: bool,
    forward: Arc<RwLock<Option<Forward>>>,
}

/// Passes a line to the application's logger, and returns whether it could.
struct Forward(Box<dyn Fn(&Line) -> bool + Send + Sync>);

impl std::fmt::Debug for Forward {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Forward")
    }
}

#[derive(Debug)]
enum Request {
    Write(Line),
    Flush(SyncSender<()>),
}

impl Log {
    /// Starts the writer thread.
    pub(crate) fn start(format: Format, min_level: Level) -> std::io::Result<Self> {
        let (lines, requests) = sync_channel(MAX_PENDING_LINES);
        let lost = Arc::new(AtomicU64::new(0));
        let counter = lost.clone();
        thread::Builder::new().name("vtq-log".into()).spawn(move || write(&requests, format, &counter))?;
        Ok(Self { min_level, lines, lost, notes: Arc::default(), is_printed: true, forward: Arc::default() })
    }

    /// Prints only the lines that cannot be forwarded.
    pub(crate) fn print_as_last_resort(self) -> Self {
        Self { is_printed: false, ..self }
    }

    /// Also passes each line to `forward`, which must not block.
    pub(super) fn forward(&self, forward: impl Fn(&Line) -> bool + Send + Sync + 'static) {
        *self.forward.write().unwrap_or_else(PoisonError::into_inner) = Some(Forward(Box::new(forward)));
    }

    /// Prints all further lines, and the forwarded ones that have not arrived.
    pub(super) fn stop_forwarding(&self, undelivered: Vec<Line>) {
        *self.forward.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.print_undelivered(undelivered);
        self.flush();
    }

    /// Prints forwarded lines, unless all lines are printed anyway.
    pub(super) fn print_undelivered(&self, lines: Vec<Line>) {
        lines.into_iter().filter(|_| !self.is_printed).for_each(|line| self.print(line));
    }

    /// Returns whether lines of a level are logged. Check this before building a line for every message.
    pub(crate) fn is_enabled(&self, level: Level) -> bool {
        level >= self.min_level
    }

    pub(crate) fn emit(&self, line: Line) {
        if !self.is_enabled(line.level) {
            return;
        }
        let forward = self.forward.read().unwrap_or_else(PoisonError::into_inner);
        let is_delivered =
            forward.as_ref().is_some_and(|Forward(forward)| !line.is_forwarded || forward(&line));
        if self.is_printed || !is_delivered {
            self.print(line);
        }
    }

    /// Passes a line to the application's logger. The caller prints its text.
    pub(crate) fn only_forward(&self, line: &Line) {
        if let (Some(Forward(forward)), false) =
            (&*self.forward.read().unwrap_or_else(PoisonError::into_inner), self.is_printed)
        {
            forward(line);
        }
    }

    fn print(&self, line: Line) {
        if self.lines.try_send(Request::Write(line)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until pending lines are written, with a timeout in case standard error is blocked.
    pub(crate) fn flush(&self) {
        let (written, wait) = sync_channel(1);
        if self.lines.try_send(Request::Flush(written)).is_ok() {
            let _ = wait.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    /// Stores the label of an unsuccessful attempt until its `Settled` event is logged.
    pub(crate) fn note(&self, queue: QueueName, lease: Lease, why: String) {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        // Notes of lost leases are never taken, so clear the map when it is full. This is rare.
        if notes.len() >= MAX_NOTES {
            notes.clear();
        }
        notes.insert((queue, lease), why);
    }

    pub(crate) fn take_note(&self, queue: &QueueName, lease: Lease) -> Option<String> {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        if notes.is_empty() { None } else { notes.remove(&(queue.clone(), lease)) }
    }
}

fn write(requests: &Receiver<Request>, format: Format, lost: &AtomicU64) {
    let mut output = Output { pending: String::new(), stream: std::io::stderr() };
    while let Ok(first) = requests.recv() {
        for request in std::iter::once(first).chain(requests.try_iter()) {
            let missing = lost.swap(0, Ordering::Relaxed);
            if missing > 0 {
                let text = format!("dropped {missing} log lines because standard error is read too slowly");
                output.add(&Line::new(events::LINES_LOST, text).with("lines", missing).render(format));
            }
            match request {
                Request::Write(line) => output.add(&line.render(format)),
                Request::Flush(written) => {
                    output.flush();
                    let _ = written.try_send(());
                }
            }
        }
        output.flush();
    }
}

/// Combines whole lines into fewer writes.
struct Output<W> {
    pending: String,
    stream: W,
}

impl<W: Write> Output<W> {
    fn add(&mut self, line: &str) {
        if self.pending.len() + line.len() > ATOMIC_WRITE_BYTES {
            self.flush();
        }
        self.pending.push_str(line);
    }

    fn flush(&mut self) {
        let mut rest = self.pending.as_bytes();
        while !rest.is_empty() {
            match self.stream.write(rest) {
                Ok(length @ 1..) => rest = &rest[length..],
                // Any Node.js process that shares the pipe makes it non-blocking.
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    thread::sleep(FULL_PIPE_PAUSE)
                }
                // There is nowhere to report another error.
                _ => break,
            }
        }
        self.pending.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_entry_is_one_line_in_either_format() {
        let line = Line::new(events::DATABASE_LOST, "gone:\nfar away").with("part", "fetch");

        let text = line.render(Format::Text);
        assert!(text.ends_with("Z warn  gone: far away\n"), "{text}");

        let json: Value = serde_json::from_str(&line.render(Format::Json)).unwrap();
        assert_eq!(json["event"], "database_lost");
        assert_eq!(json["text"], "gone:\nfar away");
        assert_eq!(json["part"], "fetch");
        assert_eq!(line.render(Format::Json).matches('\n').count(), 1);
    }

    #[test]
    fn lines_wait_for_a_full_non_blocking_stream() {
        let (stream, mut reader) = std::os::unix::net::UnixStream::pair().unwrap();
        stream.set_nonblocking(true).unwrap();
        let text = "x".repeat(1 << 20);
        let mut output = Output { pending: text.clone(), stream };

        thread::spawn(move || output.flush());

        assert!(std::io::read_to_string(&mut reader).unwrap() == text);
    }

    #[test]
    fn write_contains_only_whole_lines() {
        let line = format!("{}\n", "x".repeat(1499));
        let mut output = Output { pending: String::new(), stream: Vec::new() };
        for _ in 0..3 {
            output.add(&line);
        }
        assert_eq!(output.stream, line.repeat(2).as_bytes());

        output.flush();
        assert_eq!(output.stream, line.repeat(3).as_bytes());
    }

    #[test]
    fn braces_in_a_value_stay_text() {
        let line = Line::of(events::SCHEDULE_TROUBLE).with("schedule", "{error}").with("error", "}{");

        assert_eq!(line.text(), "schedule {error} failed: }{");
        assert_eq!(events::SCHEDULE_TROUBLE.text, "schedule failed");
    }

    #[test]
    fn control_characters_are_escaped_and_json_stays_exact() {
        let text = "queue q is paused (\u{1b}[31mbank\u{202e}closed)";
        let line = Line::new(events::QUEUE_PAUSED, text).with("reason", "\u{9b}1m\u{202e}");

        assert!(line.render(Format::Text).ends_with("paused (\\u001b[31mbank\\u202eclosed)\n"));
        let json = line.render(Format::Json);
        assert!(!json.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{json}");
        let json: Value = serde_json::from_str(&json).unwrap();
        assert_eq!((&json["text"], &json["reason"]), (&text.into(), &"\u{9b}1m\u{202e}".into()));
    }
}
