//! Recognizes the decoding errors that serde_json's feature `arbitrary_precision` causes.

use serde::de::DeserializeOwned;
use serde_json::{Number, Value};

const ADVICE: &str = ". The cause is serde_json's feature `arbitrary_precision`, with which a float in a tagged, \
    untagged or flattened type does not parse. \
    `cargo tree -e features -i serde_json` shows which crates enable it";

/// Returns the sentence to append to the error for a text that is not a `T`. It is empty if the error has another cause.
pub(crate) fn advice<T: DeserializeOwned>(text: &str) -> &'static str {
    let Ok(mut value) = serde_json::from_str(text) else { return "" };
    // A `Value` passes a float in its shortest form to the type as a number, as the parser does without the feature.
    let is_cause = is_enabled() && shorten_floats(&mut value) && T::deserialize(value).is_ok();
    if is_cause { ADVICE } else { "" }
}

/// Any crate of the program may have enabled the feature.
fn is_enabled() -> bool {
    "0.10".parse::<Number>().is_ok_and(|number| number.to_string() == "0.10")
}

/// Returns whether the value has a float.
fn shorten_floats(value: &mut Value) -> bool {
    match value {
        Value::Number(number) if !number.is_i64() && !number.is_u64() => {
            *value = number.as_f64().into();
            true
        }
        Value::Array(items) => items.iter_mut().fold(false, |found, item| shorten_floats(item) | found),
        Value::Object(items) => items.values_mut().fold(false, |found, item| shorten_floats(item) | found),
        _ => false,
    }
}

#[cfg(test)]
#[cfg(feature = "arbitrary_precision")]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Scale { _by: f64 },
    }

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Scale { _by: Vec<f32> },
    }

    #[test]
    fn feature_is_named_only_if_it_is_the_cause() {
        for text in
            [r#"{"type": "Scale", "_by": 0.50}"#, r#"{"type": "Scale", "_by": 100000000000000000000000}"#]
        {
            assert!(serde_json::from_str::<Tagged>(text).is_err());
            assert_eq!(advice::<Tagged>(text), ADVICE, "{text}");
        }
        assert_eq!(advice::<Untagged>(r#"{"_by": [1, 2.5]}"#), ADVICE);
        assert_eq!(advice::<Tagged>(r#"{"type": "Scale", "_by": {"a": 0.5}}"#), "");
        assert_eq!(advice::<Untagged>(r#"{"other": [2.5]}"#), "");
    }
}
