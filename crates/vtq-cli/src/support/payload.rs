//! Parses a payload that the user typed, and reports a send whose outcome is unknown.

use std::io;

use anyhow::{Context, bail};
use serde_json::value::RawValue;
use vtq::Outgoing;

use crate::input::whole;

/// Parses an argument as a payload, or reads the payload from standard input if the argument is `-`.
pub(crate) fn parse_or_read(text: &str) -> anyhow::Result<Outgoing> {
    parse(&text_or_input(text)?)
}

/// Like [`parse_or_read`], for a value that is not a message.
pub(crate) fn value_or_read(text: &str) -> anyhow::Result<Box<RawValue>> {
    let text = text_or_input(text)?;
    parse(&text)?;
    Ok(RawValue::from_string(text)?)
}

fn text_or_input(text: &str) -> anyhow::Result<String> {
    if text != "-" {
        return Ok(text.to_owned());
    }
    let input = whole::read(io::stdin(), whole::PAYLOAD_MIB)
        .and_then(|bytes| io::read_to_string(bytes.as_slice()))
        .context("cannot read the message from standard input")?;
    Ok(input.trim().to_owned())
}

/// Adds a warning to the error if the message may have been stored.
pub(crate) fn with_outcome(error: vtq::Error) -> anyhow::Error {
    match error.is_outcome_unknown() {
        true => anyhow::Error::new(error).context("the message may have been sent"),
        false => error.into(),
    }
}

/// Parses JSON text as the payload of a message.
pub(crate) fn parse(text: &str) -> anyhow::Result<Outgoing> {
    match Outgoing::from_json(text) {
        Ok(message) => Ok(message),
        // An unquoted string is the most common mistake.
        Err(error) if serde_json::from_str::<serde::de::IgnoredAny>(text).is_err() => {
            bail!("{error}; a JSON string needs double quotes: '\"hello\"'")
        }
        Err(error) => Err(error.into()),
    }
}
