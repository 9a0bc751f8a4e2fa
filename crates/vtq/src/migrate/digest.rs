//! The digest of a function's body, which shows whether a tool or a person has changed it.
//!
//! It is two SHA-256 values: one for the exact body, and one for the body without comment lines and white space. Either
//! may match. So line ends and indentation do not matter, and an unchanged body is cheap to compare.

use super::file::hex_digest;

pub(super) fn of_body(body: &str) -> String {
    let code = body.lines().filter(|line| !line.trim_start().starts_with("--"));
    let words: String = code.flat_map(str::split_ascii_whitespace).collect();
    hex_digest(&[body]) + &hex_digest(&[&words])
}
