//! Counts with their noun in the singular or plural.

/// `1 message`, `2 messages`.
pub(crate) fn messages(number: u64) -> String {
    format!("{number} message{}", if number == 1 { "" } else { "s" })
}

/// `1 dead letter`, `2 dead letters`.
pub(crate) fn letters(number: u64) -> String {
    format!("{number} dead letter{}", if number == 1 { "" } else { "s" })
}
