//! `vtq serve`.

use std::net::{AddrParseError, IpAddr, SocketAddr};
use std::time::Duration;

use axum::http::HeaderName;
use clap::builder::{EnumValueParser, NonEmptyStringValueParser};
use ipnet::IpNet;

use super::duration::duration;
use super::list::Item;
use super::secret::Secret;

/// Serve the web UI and the HTTP API
///
/// The web UI shows queue health, statistics and error classes, with the equivalent CLI commands. --allow read also shows
/// payloads and full error messages, which may quote payloads. --allow act enables pausing queues and retrying dead letters.
/// Every page requires a token. The printed link includes it, unless you set your own with VTQ_TOKEN.
///
/// The JSON API is at /api/v1, and /api/v1/openapi.json describes it. Its clients use named tokens from `vtq token create`,
/// whose scopes do not depend on --allow. `vtq audit` shows who did what.
///
/// After SIGTERM or Ctrl-C, the server finishes the accepted requests within 20 s and exits with 0.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  # On this machine, with all rights
  vtq serve --allow read,act
  # For remote access
  vtq serve 0.0.0.0:7979 --host queues.example.com")]
pub(crate) struct ServeArgs {
    /// The address to listen on
    #[arg(value_name = "ADDRESS:PORT", default_value = "127.0.0.1:7979")]
    pub(crate) listen: SocketAddr,
    #[command(flatten)]
    pub(crate) page: PageArgs,
}

/// Access control for the web UI.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct PageArgs {
    /// Additional permissions for users who have the token, and for users of --user-header
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',', value_parser = Item(EnumValueParser::<Right>::new()))]
    pub(crate) allow: Vec<Right>,
    /// The access token [default: a random token for each start]
    #[arg(long, env = "VTQ_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<Secret>,
    /// Require a token for /metrics too
    ///
    /// Only /livez, /readyz and the API's description then stay open.
    #[arg(long)]
    pub(crate) require_token: bool,
    /// Take the user's name from this header of an authenticating proxy, such as X-Forwarded-User
    ///
    /// These users need no token for the web UI. The header counts only for the names in --host. The proxy must set or remove the header in every request.
    #[arg(long, value_name = "HEADER")]
    pub(crate) user_header: Option<HeaderName>,
    /// The addresses or networks from which --user-header is accepted [default: loopback]
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',', value_parser = Item(network), requires = "user_header")]
    pub(crate) trusted_proxy: Vec<IpNet>,
    /// How long to keep new audit entries; entries for producers and workers are kept for at most 7d [default: 90d]
    #[arg(long, value_name = "DURATION", value_parser = retention, allow_hyphen_values = true)]
    pub(crate) audit_retention: Option<Duration>,
    /// The public host names of a proxy, from whose pages forms are accepted
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = Item(NonEmptyStringValueParser::new()))]
    pub(crate) host: Vec<String>,
    /// The path under which a proxy publishes the web UI, such as /vtq [default: the X-Forwarded-Prefix header]
    #[arg(long, value_name = "PATH")]
    pub(crate) path_prefix: Option<vtq_web::PathPrefix>,
}

/// A permission in the web UI.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Right {
    /// View payloads, headers and error messages; access is logged
    Read,
    /// Pause queues and retry dead letters; each operation is logged
    Act,
}

/// Run a read-only MCP server for AI assistants
///
/// The server speaks the Model Context Protocol on standard input and output, and is started by the assistant. It reports problems,
/// dead-letter causes and message history. `vtq serve` provides the same tools at /mcp.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
In the settings of an assistant:
  {\"command\": \"vtq\", \"args\": [\"mcp\"],
   \"env\": {\"DATABASE_URL\": \"postgres://localhost/shop\"}}")]
pub(crate) struct McpArgs {
    /// Allow access to error messages, which may quote payloads
    #[arg(long, value_name = "PERMISSION", value_enum)]
    pub(crate) allow: Option<ReadRight>,
}

/// The only permission for MCP clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ReadRight {
    /// View error messages
    Read,
}

/// Parses an IP address or a network.
fn network(text: &str) -> Result<IpNet, &'static str> {
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.map_err(|_| "expected an IP address or a network, such as 10.0.0.5 or 10.0.0.0/8")
}

fn retention(text: &str) -> Result<Duration, String> {
    let retention = duration(text)?;
    if retention < Duration::from_secs(3600) { Err("the minimum is 1h".into()) } else { Ok(retention) }
}

/// Parses a socket address, also in the form of an `http://` URL.
fn address_or_url(text: &str) -> Result<SocketAddr, AddrParseError> {
    let host = text.trim_start_matches("http://").split('/').next().unwrap_or_default();
    host.replacen("localhost", "127.0.0.1", 1).parse()
}

/// Check the health of a local worker or web UI
///
/// Use this in images without curl. Exits with 0 if /readyz succeeds at the worker's --http address, and with 1 otherwise.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
In a Dockerfile:
  ENV VTQ_HTTP=127.0.0.1:7979
  HEALTHCHECK CMD [\"vtq\", \"health\"]")]
pub(crate) struct HealthArgs {
    /// The address to check
    #[arg(value_name = "ADDRESS:PORT", env = "VTQ_HTTP", default_value = "127.0.0.1:7979", value_parser = address_or_url)]
    pub(crate) http: SocketAddr,
    /// Check /livez instead, which fails if a restart is needed
    #[arg(long)]
    pub(crate) live: bool,
}
