//! Masks secrets in JSON that is shown to people.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::value::RawValue;

const MASK: &str = "\"[masked]\"";
/// A key is sensitive if it contains one of these, ignoring case and punctuation.
const FRAGMENTS: [&str; 12] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "apikey",
    "accesskey",
    "privatekey",
    "credential",
    "authorization",
    "cookie",
    "cardnumber",
];
/// These must be a complete word of the key, because they also occur inside other words: `className` contains `ssn`.
const WORDS: [&str; 5] = ["auth", "pwd", "cvv", "cvc", "ssn"];

/// Replaces the values of keys such as `password` and `token` in JSON text with `"[masked]"`, at any depth.
///
/// All other text is unchanged, as are the values `null`, `true` and `false`. The result is [`Cow::Borrowed`] if nothing
/// was masked. A string that contains a JSON object or array, such as the body of a webhook, is masked in the same way.
/// Secrets under other keys, or inside other strings, are not detected.
///
/// # Examples
/// ```
/// let shown = vtq::admin::mask_secrets(r#"{"user": "ann", "apiKey": "k-17"}"#);
/// assert_eq!(shown, r#"{"user": "ann", "apiKey": "[masked]"}"#);
/// ```
pub fn mask_secrets(json: &str) -> Cow<'_, str> {
    mask(json, mask_embedded)
}

/// Masks the JSON inside a string literal. It goes only one level deep, which keeps the time linear.
fn mask_embedded(literal: &str) -> Option<String> {
    if !literal.contains(['{', '[']) {
        return None;
    }
    let Ok(text) = serde_json::from_str::<String>(literal) else {
        // The literal is truncated, so its secrets cannot be found.
        return literal[1..].trim_start().starts_with(['{', '[']).then(|| MASK.to_owned());
    };
    match text.trim_start().starts_with(['{', '[']).then(|| mask(&text, |_| None))? {
        Cow::Owned(masked) => serde_json::to_string(&masked).ok(),
        Cow::Borrowed(_) => None,
    }
}

fn mask(json: &str, mask_string: fn(&str) -> Option<String>) -> Cow<'_, str> {
    // The text is scanned, because a parsed value would lose the order of its keys and has a depth limit.
    let mut masked = String::new();
    let (mut copied, mut position) = (0, 0);
    while let Some(offset) = json[position..].find('"') {
        let string = first_value(&json[position + offset..]);
        position += offset + string.len();
        let Some(rest) = json[position..].trim_start().strip_prefix(':') else {
            if let Some(replacement) = mask_string(string) {
                masked.extend([&json[copied..position - string.len()], &replacement]);
                copied = position;
            }
            continue;
        };
        if !serde_json::from_str::<String>(string).is_ok_and(|key| is_sensitive(&key)) {
            continue;
        }
        let start = json.len() - rest.trim_start().len();
        let value = first_value(&json[start..]);
        position = start + value.len();
        if !matches!(value, "null" | "true" | "false") {
            masked.extend([&json[copied..start], MASK]);
            copied = position;
        }
    }
    if masked.is_empty() { Cow::Borrowed(json) } else { Cow::Owned(masked + &json[copied..]) }
}

/// Returns the JSON value at the start of `text`, or all of `text` if that value is invalid or truncated.
fn first_value(text: &str) -> &str {
    <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(text)).map_or(text, RawValue::get)
}

fn is_sensitive(key: &str) -> bool {
    let words = words(key);
    let joined = words.concat();
    FRAGMENTS.iter().any(|fragment| joined.contains(fragment))
        || words.iter().any(|word| WORDS.contains(&word.as_str()))
}

/// Splits a key into lowercase words, at the capitals of camel case and at every character that is not alphabetic.
fn words(key: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for character in key.chars() {
        if previous.is_lowercase() && character.is_uppercase() {
            spaced.push(' ');
        }
        spaced.push(if character.is_alphabetic() { character.to_ascii_lowercase() } else { ' ' });
        previous = character;
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn keys_are_recognized_in_any_naming_style() {
        for key in
            ["password", "DB_PASSWORD", "X-Api-Key", "refreshToken", "Set-Cookie", "userSSN", "cvv2", "auth"]
        {
            assert!(is_sensitive(key), "{key}");
        }
        for key in ["", "key", "unique_key", "author", "className", "passenger", "traceparent"] {
            assert!(!is_sensitive(key), "{key}");
        }
    }

    #[test]
    fn only_sensitive_values_change() {
        for (json, expected) in [
            (r#"{"z":1.50, "token" : 1e400 ,"a":"é"}"#, r#"{"z":1.50, "token" : "[masked]" ,"a":"é"}"#),
            (r#"[{"secret": {"a": ["}"]}}, "token"]"#, r#"[{"secret": "[masked]"}, "token"]"#),
            (r#"{"pass\u0077ord": "a\"b"}"#, r#"{"pass\u0077ord": "[masked]"}"#),
            (r#"{"body": "{\"token\":7,\"a\":1}"}"#, r#"{"body": "{\"token\":\"[masked]\",\"a\":1}"}"#),
            (r#"{"body": "{\"token\":\"trunca"#, r#"{"body": "[masked]""#),
            (r#"{"token": "trunca"#, r#"{"token": "[masked]""#),
        ] {
            assert_eq!(mask_secrets(json), expected);
        }
        let harmless = r#"{"token": null, "has_password": true, "note": "token"}"#;
        assert!(matches!(mask_secrets(harmless), Cow::Borrowed(text) if text == harmless));
    }

    #[test]
    fn depth_is_not_limited() {
        let nested = |inner: &str| format!("{}{inner}{}", "[".repeat(5000), "]".repeat(5000));
        let json = nested(&format!(r#"{{"token": {}}}"#, nested("1")));

        assert_eq!(mask_secrets(&json), nested(r#"{"token": "[masked]"}"#));
    }

    /// Returns a random value, and the same value with its secrets masked.
    fn example(random: &mut StdRng, depth: u32) -> (Value, Value) {
        let text = *["token", "a", "\"token\":", "\\", "é:", "}", "cvv"].choose(random).unwrap();
        match random.random_range(0..if depth == 0 { 2 } else { 5 }) {
            0 => (json!(text), json!(text)),
            1 => (json!(-1.5), json!(-1.5)),
            2 => {
                let ((a, masked_a), (b, masked_b)) = (example(random, depth - 1), example(random, depth - 1));
                (json!([a, b]), json!([masked_a, masked_b]))
            }
            _ => {
                let ((a, masked_a), (b, masked_b)) = (example(random, depth - 1), example(random, depth - 1));
                let masked_a = if is_sensitive(text) { json!("[masked]") } else { masked_a };
                (json!({text: a, "z": b}), json!({text: masked_a, "z": masked_b}))
            }
        }
    }

    #[test]
    fn masking_the_text_equals_masking_the_value() {
        let seed = 7;
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..500 {
            let (value, expected) = example(&mut random, 4);
            let text = value.to_string();
            assert_eq!(mask_secrets(&text), expected.to_string(), "seed {seed}");
            assert_eq!(mask_secrets(&format!("{value:#}")), format!("{expected:#}"), "seed {seed}");

            // Invalid JSON must not cause a panic.
            mask_secrets(&text.chars().filter(|_| random.random_range(0..5) > 0).collect::<String>());
        }
    }
}
