//! The variables with which `--url` authenticates: `VTQ_URL_SECRET` and `VTQ_URL_HEADERS`.

use std::env;

use anyhow::{Context as _, ensure};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use crate::args::secret::Secret;
use crate::environment::{URL_HEADERS, URL_SECRET, is_set};
use crate::traceparent;

/// The headers that describe one request, and so cannot have a fixed value.
const RESERVED: [&str; 2] = ["content-length", "transfer-encoding"];
const RESERVED_PREFIXES: [&str; 2] = ["vtq-", "webhook-"];

/// The values of the variables.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    pub(super) secrets: Option<Secret>,
    pub(super) headers: Option<Secret>,
}

impl Credentials {
    pub(crate) fn from_environment() -> Self {
        // A value that is not UTF-8 must fail the checks, instead of counting as not set.
        let read = |name| {
            env::var_os(name).filter(|_| is_set(name)).map(|value| Secret::from(&*value.to_string_lossy()))
        };
        Self { secrets: read(URL_SECRET), headers: read(URL_HEADERS) }
    }

    /// Returns the secrets for signatures, which are not yet checked.
    pub(super) fn signing_secrets(&self) -> impl Iterator<Item = &str> {
        self.secrets.iter().flat_map(|secrets| secrets.as_str().split_whitespace())
    }

    /// Parses the headers. An error quotes no part of its line, because a secret may be in the place of the name.
    pub(super) fn parse_headers(&self) -> anyhow::Result<HeaderMap> {
        let lines = self.headers.iter().flat_map(|headers| headers.as_str().lines());
        let mut headers = HeaderMap::new();
        for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.trim().is_empty()) {
            let (name, value) =
                parse_header(line).with_context(|| format!("line {number} of {URL_HEADERS} is invalid"))?;
            headers.append(name, value);
        }
        Ok(headers)
    }
}

fn parse_header(line: &str) -> anyhow::Result<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':').context("it must have the form `Name: value`")?;
    let name = HeaderName::try_from(name.trim())
        .ok()
        .context("the name before the colon must be one word, such as X-Api-Key")?;
    let is_reserved = RESERVED.contains(&name.as_str())
        || traceparent::NAMES.contains(&name.as_str())
        || RESERVED_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix));
    ensure!(
        !is_reserved,
        "vtq sets Vtq-*, Webhook-*, Content-Length, Transfer-Encoding and the trace context itself"
    );
    let mut value = HeaderValue::try_from(value.trim())
        .ok()
        .filter(|value| !value.is_empty() && value.to_str().is_ok())
        .context("the value must be one or more printable ASCII characters")?;
    value.set_sensitive(true);
    Ok((name, value))
}
