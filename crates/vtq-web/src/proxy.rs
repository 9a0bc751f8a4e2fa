//! Serves the web UI under a path prefix.
//!
//! Routes, views and redirects use paths from the root, such as `/q/orders`. This layer removes the prefix from each
//! request and adds it to each response, so no other code needs to know it.

use std::fmt;
use std::str::FromStr;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{self, Entry, HeaderMap, HeaderName, HeaderValue};
use axum::http::{StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use cookie::Cookie;

/// The HTML attributes that contain a URL.
const URL_ATTRIBUTES: [&str; 4] = ["href", "action", "formaction", "src"];
/// A proxy may or may not remove the prefix, so a request for one of these paths would be ambiguous.
const OWN_PATHS: &[&str] = &[
    "/api",
    "/api/v1",
    "/batches",
    "/go",
    "/livez",
    "/mcp",
    "/metrics",
    "/q",
    "/readyz",
    "/schedules",
    "/search",
    "/sign-out",
    "/workers",
];

/// The path under which a reverse proxy publishes the web UI, such as `/vtq`. The default is the root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathPrefix(String);

impl FromStr for PathPrefix {
    type Err = String;

    /// Accepts only characters that need no escaping in a URL, in HTML or in a cookie. A trailing slash is ignored.
    fn from_str(text: &str) -> Result<Self, String> {
        let is_segment = |segment: &str| {
            !matches!(segment, "" | "." | "..")
                && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~@:".contains(&byte))
        };
        let path = text.strip_suffix('/').unwrap_or(text);
        if OWN_PATHS.contains(&path) || path.starts_with("/q/") {
            return Err(format!(
                "invalid path prefix {text:?}: it must differ from the paths that vtq serves"
            ));
        }
        if path.is_empty() || path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment)) {
            return Ok(Self(path.to_owned()));
        }
        Err(format!(
            "invalid path prefix {text:?}: expected a path such as /vtq, whose segments contain only letters, digits and -._~@:"
        ))
    }
}

/// Writes the prefix without a trailing slash, so the root is the empty string.
impl fmt::Display for PathPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl PathPrefix {
    /// Returns the URI without the prefix, or `None` if the proxy has already removed it.
    fn strip(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path_and_query()?.as_str().strip_prefix(&self.0)?;
        match rest.bytes().next() {
            Some(b'/') => rest.parse().ok(),
            Some(b'?') | None => format!("/{rest}").parse().ok(),
            Some(_) => None,
        }
    }

    /// Adds the prefix to the URLs of a page. The templates escape every quotation mark in text and in attribute
    /// values, so a payload that contains `href="/` is not changed.
    fn add_to_html(&self, html: String) -> String {
        URL_ATTRIBUTES.iter().fold(html, |html, attribute| {
            html.replace(&format!(" {attribute}=\"/"), &format!(" {attribute}=\"{self}/"))
        })
    }

    async fn add_to_response(&self, response: Response) -> Response {
        let (mut parts, body) = response.into_parts();
        let headers = &mut parts.headers;
        edit(
            headers,
            header::LOCATION,
            |to| if to.starts_with('/') { format!("{self}{to}") } else { to.into() },
        );
        // Other applications on the same host must not receive the token.
        edit_cookies(headers, |cookie| cookie.set_path(self.to_string()));
        if !headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")) {
            return Response::from_parts(parts, body);
        }
        let Ok(html) = to_bytes(body, usize::MAX).await else {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        };
        headers.remove(header::CONTENT_LENGTH);
        Response::from_parts(parts, Body::from(self.add_to_html(String::from_utf8_lossy(&html).into_owned())))
    }
}

/// Replaces each value of a header.
fn edit(headers: &mut HeaderMap, name: HeaderName, change: impl Fn(&str) -> String) {
    let Entry::Occupied(mut entry) = headers.entry(name) else { return };
    for value in entry.iter_mut() {
        if let Some(changed) = value.to_str().ok().and_then(|text| HeaderValue::try_from(change(text)).ok()) {
            *value = changed;
        }
    }
}

/// Changes each cookie that a response sets.
fn edit_cookies(headers: &mut HeaderMap, change: impl Fn(&mut Cookie<'_>)) {
    edit(headers, header::SET_COOKIE, |text| {
        let Ok(mut cookie) = Cookie::parse(text) else { return text.to_owned() };
        change(&mut cookie);
        cookie.to_string()
    });
}

/// Serves `routes` under the configured prefix or, without one, under the request's `X-Forwarded-Prefix`.
pub(crate) fn router(routes: Router, configured: Option<PathPrefix>) -> Router {
    // A layer of `routes` itself would run after routing, which is too late to change the path.
    Router::new().fallback_service(routes).layer(middleware::from_fn_with_state(configured, translate))
}

async fn translate(
    State(configured): State<Option<PathPrefix>>,
    mut request: Request,
    next: Next,
) -> Response {
    let prefix = match configured.map_or_else(|| forwarded_prefix(request.headers()), Ok) {
        Ok(prefix) => prefix,
        Err(error) => {
            return (StatusCode::BAD_REQUEST, format!("X-Forwarded-Prefix: {error}\n")).into_response();
        }
    };
    let is_https = request.headers().get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    request.extensions_mut().insert(prefix.clone());
    let mut response = if prefix.0.is_empty() {
        next.run(request).await
    } else {
        if let Some(uri) = prefix.strip(request.uri()) {
            *request.uri_mut() = uri;
        }
        prefix.add_to_response(next.run(request).await).await
    };
    if is_https {
        edit_cookies(response.headers_mut(), |cookie| cookie.set_secure(true));
    }
    response
}

fn forwarded_prefix(headers: &HeaderMap) -> Result<PathPrefix, String> {
    let value = headers.get("x-forwarded-prefix").map(HeaderValue::as_bytes).unwrap_or_default();
    String::from_utf8_lossy(value).parse()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn prefix_must_differ_from_the_routes() {
        for (text, is_valid) in
            [("/q", false), ("/q/jobs", false), ("/api/", false), ("/queues", true), ("/api/vtq", true)]
        {
            assert_eq!(text.parse::<PathPrefix>().is_ok(), is_valid, "{text}");
        }
    }

    #[test]
    fn accepted_prefixes_stay_on_the_host_and_need_no_escaping() {
        let pieces = ["/", "/", "/", "a", "vtq", "-", ".", "..", "\\", "\"", ";", " ", "?", "%2f", "ä", "<"];
        let (mut random, mut accepted) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..20_000 {
            let length = random.random_range(1..6);
            let text: String = (0..length).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            let Ok(prefix) = text.parse::<PathPrefix>() else { continue };
            accepted += 1;

            let link = format!("{prefix}/q/a?b=1");
            assert!(link.starts_with('/') && !link.contains("//") && !link.contains("/../"), "{text}");
            assert!(!link.contains(['\\', '"', ';', ' ', '%', 'ä', '<']), "{text}");
            assert_eq!(prefix.strip(&link.parse().unwrap()).unwrap(), "/q/a?b=1", "{text}");
            assert_eq!(prefix.to_string().parse(), Ok(prefix));
        }
        assert!(accepted > 500, "{accepted}");
    }

    #[test]
    fn style_and_script_are_unchanged_because_the_content_security_policy_has_their_hashes() {
        let prefix: PathPrefix = "/vtq".parse().unwrap();

        for text in [crate::view::STYLE, crate::view::SCRIPT] {
            assert_eq!(prefix.add_to_html(text.to_owned()), text);
        }
    }
}
