//! Reads and sets the cookies of the web UI.

use axum::http::header::{self, HeaderMap, HeaderName};
use cookie::time::Duration;
use cookie::{Cookie, SameSite};

/// Returns the decoded value of a cookie.
pub(crate) fn get(headers: &HeaderMap, name: &str) -> Option<String> {
    let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut cookies = lines.flat_map(Cookie::split_parse_encoded).flatten();
    cookies.find(|cookie| cookie.name() == name).map(|cookie| cookie.value().to_owned())
}

/// Returns the header that sets a cookie for all pages. Scripts cannot read it.
pub(crate) fn set(name: &str, value: &str, max_age: Duration) -> (HeaderName, String) {
    let cookie = Cookie::build((name, value)).path("/").http_only(true).same_site(SameSite::Lax);
    (header::SET_COOKIE, cookie.max_age(max_age).build().encoded().to_string())
}

/// Returns the header that removes a cookie.
pub(crate) fn remove(name: &str) -> (HeaderName, String) {
    set(name, "", Duration::ZERO)
}
