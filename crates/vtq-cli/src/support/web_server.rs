//! Serves the web UI for `vtq serve`, `vtq start --http`, `vtq dev` and `vtq demo`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::net::TcpListener;
use vtq::Vtq;
use vtq::worker::WorkerHealth;
use vtq_web::{Page, Rights};

use crate::args::secret::Secret;
use crate::args::serve::{PageArgs, Right};
use crate::environment;

/// The private variable with which tests replace the time limits of searches.
const SEARCH_TIME_LIMIT: &str = "_VTQ_SEARCH_TIME_LIMIT_SECONDS";

/// The web UI with its bound socket.
pub(crate) struct WebServer {
    listener: TcpListener,
    page: Page,
    pub(crate) address: SocketAddr,
    /// The web UI's URL, with the token only if this server has generated it.
    pub(crate) link: String,
}

impl WebServer {
    /// Binds the address. The web UI requires a token even on loopback, which a proxy may publish.
    pub(crate) async fn bind(vtq: &Vtq, listen: SocketAddr, args: &PageArgs) -> anyhow::Result<Self> {
        let listener =
            TcpListener::bind(listen).await.with_context(|| format!("cannot listen on {listen}"))?;
        let address = listener.local_addr().context("cannot determine the listening address")?;
        let rights =
            Rights { may_read: args.allow.contains(&Right::Read), may_act: args.allow.contains(&Right::Act) };
        let host = match args.host.first() {
            Some(name) => format!("{name}:{}", address.port()),
            None => address.to_string(),
        };
        let mut page = args.host.iter().fold(Page::new(vtq).private(), |page, name| page.host(name.as_str()));
        let mut link = format!("http://{host}{}/", args.path_prefix.clone().unwrap_or_default());
        if let Some(prefix) = &args.path_prefix {
            page = page.path_prefix(prefix.clone());
        }
        // An unset variable in a deployment's configuration often arrives as an empty one.
        if let Some(token) = args.token.as_ref().map(Secret::as_str).filter(|token| !token.is_empty()) {
            page = page.token(token, rights);
        } else {
            let token = new_token();
            page = page.token(&token, rights);
            link += &token_query(&token);
        }
        if args.require_token {
            page = page.private_metrics();
        }
        if let Some(header) = &args.user_header {
            if args.host.is_empty() {
                tracing::warn!(
                    "--user-header has no effect without --host: add the proxy's public host name"
                );
            }
            let networks = args.trusted_proxy.clone();
            let is_proxy = move |peer: IpAddr| match networks.is_empty() {
                true => peer.is_loopback(),
                false => networks.iter().any(|network| network.contains(&peer)),
            };
            page = page.user_header(header.clone(), rights, is_proxy);
        }
        if let Some(retention) = args.audit_retention {
            page = page.audit_retention(retention);
        }
        if let Some(text) = environment::variable(SEARCH_TIME_LIMIT) {
            let seconds = text
                .parse()
                .with_context(|| format!("{SEARCH_TIME_LIMIT} is {text:?}, but must be a whole number"))?;
            page = page._search_time_limit(Duration::from_secs(seconds));
        }
        Ok(Self { listener, page, address, link })
    }

    /// Binds this port of 127.0.0.1, or any free one if it is taken.
    pub(crate) async fn bind_loopback(vtq: &Vtq, port: u16, args: &PageArgs) -> anyhow::Result<Self> {
        match Self::bind(vtq, SocketAddr::from(([127, 0, 0, 1], port)), args).await {
            Ok(served) => Ok(served),
            Err(_) => Self::bind(vtq, SocketAddr::from(([127, 0, 0, 1], 0)), args).await,
        }
    }

    /// Makes the health probes report on this worker.
    pub(crate) fn of_worker(mut self, worker: WorkerHealth) -> Self {
        self.page = self.page.worker(worker);
        self
    }

    /// Serves requests until `stop` completes, and then finishes the accepted ones.
    pub(crate) async fn run(self, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        self.page.serve(self.listener, stop).await.context("cannot serve the web UI")
    }
}

/// Returns the query string that carries the token.
pub(crate) fn token_query(token: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    format!("?token={}", utf8_percent_encode(token, RESERVED))
}

/// 128 random bits.
fn new_token() -> String {
    format!("{:032x}", rand::random::<u128>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_in_a_link_is_escaped_where_it_has_to_be() {
        assert_eq!(token_query("a-b_c.1"), "?token=a-b_c.1");
        assert_eq!(token_query("a&b #%ä"), "?token=a%26b%20%23%25%C3%A4");
    }
}
