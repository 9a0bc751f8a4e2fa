//! Reads whole files synchronously.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use serde_json::Value;
use vtq::Outgoing;

use super::decode::{self, Opened};
use super::reader::{Entry, Reader, ReaderOptions, Stop};
use super::source::Source;
use super::whole;

/// Reads a file that is one JSON value.
pub(crate) fn value(path: &Path) -> anyhow::Result<Value> {
    let (name, input): (String, Box<dyn Read + Send>) = match path == Path::new("-") {
        true => ("standard input".into(), Box::new(io::stdin())),
        false => (path.display().to_string(), Box::new(open_file(path)?)),
    };
    let (text, encoding) = match decode::open(input).with_context(|| format!("cannot read {name}"))? {
        Opened::Text { text, encoding, .. } => (text, encoding.name()),
        Opened::Unsupported { unsupported, .. } => bail!("{name} is {}, and not JSON", unsupported.what),
    };
    let bytes = whole::read(text, whole::PAYLOAD_MIB).with_context(|| format!("cannot read {name}"))?;
    let Ok(text) = std::str::from_utf8(&bytes) else { bail!("{name} is not {encoding}") };
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        bail!("{name} is empty: it must contain the payload as JSON");
    }
    serde_json::from_str(text).map_err(|error| anyhow!("{name} is not one JSON value: {error}"))
}

/// Reads a whole file into memory, for a command that needs its messages more than once.
pub(crate) fn messages(path: &Path) -> anyhow::Result<Vec<Outgoing>> {
    let mut messages = Vec::new();
    read(open_file(path)?, ReaderOptions::default(), Source::new(Some(path), "QUEUE"), |entry| {
        if let Entry::Message(item) = entry {
            messages.push(item.message);
        }
    })?;
    Ok(messages)
}

/// Reads until the end or the first invalid message.
pub(crate) fn read(
    file: File,
    options: ReaderOptions,
    source: Source,
    mut take: impl FnMut(Entry),
) -> anyhow::Result<()> {
    let mut reader = Reader::open(file, options, source, || ()).map_err(stop_error)?;
    while let Some(entry) = reader.next() {
        match entry {
            Entry::Stop(stop) => return Err(stop_error(stop)),
            entry => take(entry),
        }
    }
    Ok(())
}

pub(crate) fn open_file(path: &Path) -> anyhow::Result<File> {
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    if file.metadata().is_ok_and(|metadata| metadata.is_dir()) {
        bail!("cannot read {}: it is a directory", path.display());
    }
    Ok(file)
}

/// Converts the reason why reading stopped into an error.
pub(crate) fn stop_error(stop: Stop) -> anyhow::Error {
    match stop {
        Stop::Bad(why) => anyhow!("{why}"),
        Stop::Unreadable(error) => anyhow::Error::new(error).context("cannot read the input"),
    }
}
