//! Decodes JSON whose fields `jsonb` has reordered.
//!
//! serde writes the tag of an adjacently tagged enum before its content. If it reads the content first, it has to buffer
//! it, and then cannot parse integer keys or 128-bit integers.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// serde_json parses nothing that is nested more deeply.
const MAX_DEPTH: usize = 128;

/// Deserializes stored JSON. If it does not match the type, it tries again with the tags of enums before their contents.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_str(text).or_else(|error| {
        let reordered = error.is_data().then(|| strings_first(text, MAX_DEPTH)).flatten();
        reordered.and_then(|text| serde_json::from_str(&text).ok()).ok_or(error)
    })
}

/// Moves the strings of each object, one of which may be a tag, before its other values. Numbers keep all their digits.
fn strings_first(text: &str, depth: usize) -> Option<String> {
    let inner = |value: &RawValue| strings_first(value.get(), depth.checked_sub(1)?);
    match text.as_bytes().first() {
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let items: Vec<String> = items.into_iter().map(inner).collect::<Option<_>>()?;
            Some(format!("[{}]", items.join(",")))
        }
        Some(b'{') => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            let mut fields = Vec::from_iter(fields);
            fields.sort_by_key(|(_, value)| !value.get().starts_with('"'));
            let write = |(key, value)| Some(format!("{}:{}", serde_json::Value::String(key), inner(value)?));
            let fields: Vec<String> = fields.into_iter().map(write).collect::<Option<_>>()?;
            Some(format!("{{{}}}", fields.join(",")))
        }
        _ => Some(text.to_owned()),
    }
}
