//! Tests whether a receiver listens, without a request.

use std::io::ErrorKind;
use std::time::Duration;

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(1);

/// Returns whether an address of the URL's host, or of its proxy, refuses a connection, and none accepts one.
pub(super) async fn is_refused(url: &Url) -> bool {
    let proxy = proxy_of(url);
    let url = proxy.as_ref().unwrap_or(url);
    let probe = async {
        let authority = format!("{}:{}", url.host_str()?, url.port_or_known_default()?);
        let mut is_refused = false;
        for address in lookup_host(authority).await.ok()? {
            is_refused |= TcpStream::connect(address).await.err()?.kind() == ErrorKind::ConnectionRefused;
        }
        Some(is_refused)
    };
    timeout(LIMIT, probe).await == Ok(Some(true))
}

/// Returns the proxy to which the HTTP client connects for a URL. reqwest chooses it with the same matcher.
fn proxy_of(url: &Url) -> Option<Url> {
    let origin = url.origin().ascii_serialization().parse().ok()?;
    Url::parse(&Matcher::from_system().intercept(&origin)?.uri().to_string()).ok()
}
