//! Reads environment variables. One that is set but blank counts as not set.
//!
//! A compose file with `VTQ_URL: ${VTQ_URL:-}` leaves such a variable when the user has not set it.

use std::env;
use std::ffi::OsStr;

/// The secrets with which `--url` signs its requests.
pub(crate) const URL_SECRET: &str = "VTQ_URL_SECRET";
/// The headers that `--url` adds to its requests.
pub(crate) const URL_HEADERS: &str = "VTQ_URL_HEADERS";

/// Tells whether a variable is set and not blank.
pub(crate) fn is_set(name: impl AsRef<OsStr>) -> bool {
    env::var_os(name).is_some_and(|value| !value.to_string_lossy().trim().is_empty())
}

/// Returns the value of a variable, unless it is missing, blank or not UTF-8.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.trim().is_empty())
}
