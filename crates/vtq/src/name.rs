//! Queue names, validated on construction.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::error::{Error, Result, quoted};

/// The longest name, in bytes. The channel and the longest table name made of it stay under Postgres's 63.
const MAX_BYTES: usize = 47;
/// The suffixes of a queue's other tables. A queue name that ends in one could collide with such a table.
const RESERVED_SUFFIXES: [&str; 3] = ["_dlq", "_archive", "_attempts"];
const RULE: &str = "a queue name is 1 to 47 bytes of a-z, 0-9, `_` and `-`, begins with a letter or a digit, \
                    and does not end in _dlq, _archive or _attempts";

/// A validated queue name.
///
/// A name has 1 to 47 bytes, matches `^[a-z0-9][a-z0-9_-]*$`, and does not end in `_dlq`, `_archive` or `_attempts`. It
/// is cheap to clone.
#[derive(derive_more::Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[debug("{_0:?}")]
pub struct QueueName(pub(crate) Arc<str>);

impl QueueName {
    /// Validates a name.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument), with the reason that the name is invalid.
    pub fn new(name: &str) -> Result<Self> {
        let Some(why) = broken_rule(name) else { return Ok(Self(name.into())) };
        let owner = RESERVED_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
        let advice = match owner.filter(|queue| broken_rule(queue).is_none()) {
            Some(queue) => {
                format!("that name is reserved for a table of the queue `{queue}`, so try `{queue}`")
            }
            None => RULE.to_owned(),
        };
        Err(Error::invalid(format!("{} is not a queue name: {why}; {advice}", quoted(name))))
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the channel that is notified of new messages: `vtq_<queue>`.
    pub fn channel(&self) -> String {
        format!("vtq_{}", self.0)
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl AsRef<str> for QueueName {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl FromStr for QueueName {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        Self::new(name)
    }
}

impl TryFrom<&str> for QueueName {
    type Error = Error;

    fn try_from(name: &str) -> Result<Self> {
        Self::new(name)
    }
}

impl TryFrom<String> for QueueName {
    type Error = Error;

    fn try_from(name: String) -> Result<Self> {
        Self::new(&name)
    }
}

fn broken_rule(name: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if name.is_empty() {
        return Some("it is empty".into());
    }
    if name.len() > MAX_BYTES {
        return Some(format!("it is {} bytes long", name.len()));
    }
    let lower = name.to_ascii_lowercase();
    if lower != name && broken_rule(&lower).is_none() {
        return Some(format!("it has an uppercase letter (try `{lower}`)"));
    }
    if let Some(other) = name.chars().find(|&c| !is_plain(c) && c != '_' && c != '-') {
        // A letter of another script may look like one of these.
        let code = if other.is_ascii() { String::new() } else { format!(" (U+{:04X})", u32::from(other)) };
        return Some(format!("it contains {other:?}{code}"));
    }
    if name.starts_with(['_', '-']) {
        return Some(format!("it begins with `{}`", &name[..1]));
    }
    let suffix = RESERVED_SUFFIXES.iter().find(|suffix| name.ends_with(**suffix))?;
    Some(format!("it ends in {suffix}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;

    fn refusal(name: &str) -> String {
        let error = QueueName::new(name).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument);
        error.to_string()
    }

    #[test]
    fn length_is_1_to_47_bytes() {
        for length in 0..=64 {
            let name = "q".repeat(length);

            assert_eq!(QueueName::new(&name).is_ok(), (1..=47).contains(&length), "length {length}");
        }
    }

    #[test]
    fn every_byte_of_the_alphabet_is_accepted_and_no_other() {
        for byte in 0..=127u8 {
            let c = byte as char;
            let plain = c.is_ascii_lowercase() || c.is_ascii_digit();

            assert_eq!(QueueName::new(&format!("q{c}")).is_ok(), plain || c == '_' || c == '-', "{c:?}");
            assert_eq!(QueueName::new(&c.to_string()).is_ok(), plain, "{c:?} as the first");
        }
    }

    #[test]
    fn names_of_queue_tables_are_rejected() {
        for name in ["orders_dlq", "orders_archive", "orders_attempts", "a_dlq_dlq"] {
            assert!(refusal(name).contains("it ends in _"), "{name}");
        }
        for name in ["dlq", "orders-dlq", "orders_dlqs", "archive", "dlq_orders"] {
            assert!(QueueName::new(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn error_for_an_uppercase_name_suggests_the_lowercase_one() {
        assert!(refusal("Orders").contains("(try `orders`)"));
        assert!(refusal("Orders Two").contains("it contains 'O'"));
        assert!(refusal("ORDERS_DLQ").contains("it contains 'O'"));
    }

    #[test]
    fn lookalike_character_is_shown_by_its_code_point() {
        assert!(refusal("\u{43E}rders").contains("it contains '\u{43E}' (U+043E)"));
        assert!(refusal("orders\u{200B}").contains("it contains '\\u{200b}' (U+200B)"));
    }

    #[test]
    fn injections_and_other_scripts_are_rejected_and_escaped() {
        for name in ["q\"; DROP TABLE x; --", "q'", "ordérs", "очередь", "q\u{0}", "q\n", " q", "😀", "a.b"]
        {
            let text = refusal(name);

            assert!(text.contains(&format!("{name:?}")), "{text}");
            assert!(!text.contains('\n') && !text.contains('\0'), "{text}");
        }
    }

    #[test]
    fn long_rejected_name_is_truncated() {
        let text = refusal(&"é".repeat(100_000));

        assert!(text.chars().count() < 400, "{}", text.chars().count());
        assert!(text.contains("it is 200000 bytes long"), "{text}");
    }

    #[test]
    fn error_reads_as_a_sentence() {
        assert_eq!(
            refusal(""),
            "\"\" is not a queue name: it is empty; a queue name is 1 to 47 bytes of a-z, 0-9, `_` and `-`, \
             begins with a letter or a digit, and does not end in _dlq, _archive or _attempts"
        );
    }

    #[test]
    fn channel_fits_an_identifier() {
        let name: QueueName = "q".repeat(47).parse().unwrap();

        assert!(name.channel().len() <= 63);
        assert_eq!(QueueName::new("orders").unwrap().channel(), "vtq_orders");
    }
}
