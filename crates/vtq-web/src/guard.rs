//! Checks the host name and the origin of each request, and sets the security headers of its response.

mod origin;

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use sha2::{Digest, Sha256};

use crate::view;

/// The access rules of the web UI.
#[derive(Debug, Clone, Default)]
pub(crate) struct Guard {
    pub(crate) is_private: bool,
    pub(crate) hosts: Vec<String>,
}

impl Guard {
    /// Returns whether the `Host` header is an IP address, `localhost` or a configured name.
    pub(crate) fn is_allowed_host(&self, headers: &HeaderMap) -> bool {
        let Some(name) = host_name(headers) else { return false };
        let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address || name == "localhost" || self.hosts.contains(&name)
    }

    /// Returns whether the `Host` header is a configured name.
    pub(crate) fn is_configured_host(&self, headers: &HeaderMap) -> bool {
        host_name(headers).is_some_and(|name| self.hosts.contains(&name))
    }
}

/// Returns the `Host` header in lowercase, without its port.
fn host_name(headers: &HeaderMap) -> Option<String> {
    let host = text(headers, &header::HOST)?;
    let name = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    Some(name.map_or(host, |(name, _)| name).to_lowercase())
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Rejects unknown hosts and cross-site writes.
pub(crate) async fn check(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    // Private mode needs no host check, because a browser does not send the token cookie to another host name.
    if !guard.is_private && !guard.is_allowed_host(headers) {
        let host = text(headers, &header::HOST).unwrap_or_default();
        let text = format!(
            "Host name not allowed: {host:?}. Use localhost or an IP address, or add the name with Page::host.\n"
        );
        return (StatusCode::MISDIRECTED_REQUEST, text).into_response();
    }
    if let Err(reason) = origin::check(&request, &guard.hosts) {
        return (StatusCode::FORBIDDEN, reason).into_response();
    }
    let mut response = next.run(request).await;
    set_security_headers(response.headers_mut());
    response
}

/// The Content Security Policy. It allows only the page's own style and script.
static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let hash = |text: &str| format!("'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text)));
    let policy = format!(
        "default-src 'none'; style-src {}; script-src {}; img-src data:; connect-src 'self'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'",
        hash(view::STYLE),
        hash(view::SCRIPT),
    );
    HeaderValue::from_str(&policy).unwrap_or(HeaderValue::from_static("default-src 'none'"))
});

pub(crate) fn set_security_headers(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_SECURITY_POLICY, POLICY.clone());
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
}
