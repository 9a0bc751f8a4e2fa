//! A JSON tree that keeps the digits of its numbers. `serde_json::Value` does so only with `arbitrary_precision`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::Error as _;
use serde_json::Value;
use serde_json::value::RawValue;

/// The limit of serde_json's parser.
const MAX_DEPTH: usize = 127;

/// A JSON value. It is written with sorted keys.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum ExactJson {
    Object(BTreeMap<String, ExactJson>),
    Array(Vec<ExactJson>),
    /// A number that a `Value` would change.
    Number(Box<RawValue>),
    Scalar(Value),
}

impl ExactJson {
    pub(crate) fn parse(text: &str) -> serde_json::Result<Self> {
        // `nested` reads the text once for each level, so it is used only if necessary.
        match serde_json::from_str::<Value>("0.10")?.to_string().as_str() {
            "0.10" => serde_json::from_str(text).map(Self::of),
            _ => Self::nested(serde_json::from_str(text)?, MAX_DEPTH),
        }
    }

    fn of(value: Value) -> Self {
        match value {
            Value::Object(entries) => {
                Self::Object(entries.into_iter().map(|(key, value)| (key, Self::of(value))).collect())
            }
            Value::Array(items) => Self::Array(items.into_iter().map(Self::of).collect()),
            scalar => Self::Scalar(scalar),
        }
    }

    fn nested(json: &RawValue, levels: usize) -> serde_json::Result<Self> {
        let text = json.get();
        let inner = |json| Self::nested(json, levels - 1);
        match text.as_bytes()[0] {
            b'{' | b'[' if levels == 0 => Err(serde_json::Error::custom("recursion limit exceeded")),
            b'{' => {
                let entries: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
                let entries = entries.into_iter().map(|(key, value)| Ok((key, inner(value)?)));
                entries.collect::<Result<_, _>>().map(Self::Object)
            }
            b'[' => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                items.into_iter().map(inner).collect::<Result<_, _>>().map(Self::Array)
            }
            b'-' | b'0'..=b'9' => Ok(Self::Number(json.to_owned())),
            _ => serde_json::from_str(text).map(Self::Scalar),
        }
    }

    pub(crate) fn text(&self) -> Box<RawValue> {
        serde_json::value::to_raw_value(self).expect("the tree is JSON")
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Returns compact JSON with sorted keys.
    fn example(random: &mut StdRng, levels: usize) -> String {
        const SCALARS: [&str; 7] =
            ["0.10", "-1e+400", "123456789012345678901234567890.5", "7", r#""a\"[""#, "null", "true"];
        let kind = if levels == 0 { 0 } else { random.random_range(0..3) };
        let keys = 0..random.random_range(0..4);
        match kind {
            0 => SCALARS[random.random_range(0..SCALARS.len())].to_owned(),
            1 => format!("[{}]", keys.map(|_| example(random, levels - 1)).collect::<Vec<_>>().join(",")),
            _ => {
                let entries = keys.map(|key| format!(r#""{key}":{}"#, example(random, levels - 1)));
                format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
            }
        }
    }

    #[test]
    fn both_parsers_keep_every_digit() {
        for seed in 0..500 {
            let text = example(&mut StdRng::seed_from_u64(seed), 4);
            let spaced = format!(" {} ", text.replace(',', " , "));
            let nested = ExactJson::nested(serde_json::from_str(&spaced).unwrap(), MAX_DEPTH).unwrap();

            assert_eq!(nested.text().get(), text);
            assert_eq!(ExactJson::parse(&spaced).unwrap().text().get(), text);
        }
    }

    #[test]
    fn both_parsers_have_the_same_depth_limit() {
        for depth in [MAX_DEPTH, MAX_DEPTH + 1] {
            let text = "[".repeat(depth) + &"]".repeat(depth);
            let nested = ExactJson::nested(serde_json::from_str(&text).unwrap(), MAX_DEPTH);

            assert_eq!(nested.is_ok(), serde_json::from_str::<Value>(&text).is_ok(), "{depth}");
        }
    }
}
