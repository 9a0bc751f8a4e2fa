//! Encodes the value of a checkpoint.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::failure::Failure;
use crate::message::payload;
use crate::worker::handler::context::Context;
use crate::worker::handler::step_errors::{SaveError, decode, invalid};
use crate::worker::handler::step_warnings::NUL_REPLACED;

const ESCAPED_NUL: &str = r"\u0000";

impl Context {
    /// Encodes what a function has returned. It also checks that the value can be decoded.
    pub(super) fn encode_step<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        returned: Result<T, Failure>,
    ) -> Result<String, SaveError> {
        let value = returned.map_err(SaveError::Function)?;
        // The function may have returned early, and the next delivery would skip the rest of its work.
        if let Some(cause) = self.record.seen_cause() {
            return Err(SaveError::Function(cause.into()));
        }
        let text = self.storable(name, &value).map_err(|error| SaveError::Own(invalid(error.to_string())))?;
        decode::<T>(name, &text).map_err(SaveError::Own)?;
        Ok(text)
    }

    /// Only a step with attempts gets NUL replaced. The handler of any other step can handle the error.
    fn storable(&self, name: &str, value: &impl Serialize) -> Result<String, Error> {
        let what = format!("the value of step \"{name}\"");
        match payload::encode(&what, value) {
            Err(_) if self.step_try().is_some() => {
                let text = without_nul(&payload::write(&what, value)?);
                payload::check_text(&what, &text)?;
                self.warn(&NUL_REPLACED, name);
                Ok(text)
            }
            encoded => encoded,
        }
    }
}

/// Replaces NUL with U+FFFD in the strings of JSON text, except in keys. A `Value` would round the numbers.
fn without_nul(json: &str) -> String {
    let mut result = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(start) = rest.find('"') {
        let (part, after) = rest.split_at(start + string_length(&rest[start..]));
        if after.trim_start().starts_with(':') {
            result.push_str(part);
        } else {
            // The second half of an escaped backslash begins no escape.
            let pieces: Vec<_> =
                part.split(r"\\").map(|piece| piece.replace(ESCAPED_NUL, "\u{fffd}")).collect();
            result.push_str(&pieces.join(r"\\"));
        }
        rest = after;
    }
    result + rest
}

/// Returns the length of the string with which JSON text begins, including its quotes.
fn string_length(json: &str) -> usize {
    let mut is_escaped = false;
    for (position, byte) in json.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return position + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    json.len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::without_nul;

    #[test]
    fn only_nul_in_values_changes_for_every_short_text() {
        const PIECES: [&str; 7] = ["", "\0", "\\", "\"", "u0000", ":", "é"];
        for number in 0..PIECES.len().pow(4) {
            let text: String =
                (0..4).map(|place| PIECES[number / PIECES.len().pow(place) % PIECES.len()]).collect();
            let document = |value: &str| json!([value, {text.as_str(): value}, 1.5]).to_string();

            assert_eq!(without_nul(&document(&text)), document(&text.replace('\0', "\u{fffd}")));
        }
    }
}
