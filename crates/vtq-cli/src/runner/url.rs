//! `--url`: a POST per message.

mod credentials;
mod escapes;
mod outage;
mod probe;
mod response;
mod retry_after;
mod secrets;
mod signature;

use std::fmt;
use std::io;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, ClientBuilder, Url, redirect};
use vtq::worker::{Availability, Outcome};
use vtq::{Context, Failure, Message, events};

pub(super) use self::credentials::Credentials;
use self::outage::Outage;
use self::response::HttpResponse;
use self::secrets::Secrets;
use self::signature::Signer;
use super::run_result::{self, RunResult};
use super::shutdown::Shutdown;
use crate::args::secret::Secret;
use crate::args::start::FinalStatuses;
use crate::environment::URL_HEADERS;
use crate::output::escape;
use crate::traceparent;

/// The timeout for connecting, including TLS. The attempt's timeout limits the rest of the request.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// How long an idle connection is kept. Some servers, such as Node, close it after 5 s, which would fail a request that
/// is already in transit.
const IDLE: Duration = Duration::from_secs(4);
/// Common servers and proxies, such as nginx and Apache, reject a header line of more than 8 KiB.
const MAX_HEADER_BYTES: usize = 8000;
/// How long a refused last attempt keeps its slot, so that the worker never spins through the backlog.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);
/// The time between the connections that test whether the receiver has started.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Posts each message.
#[derive(Clone)]
pub(super) struct Post {
    client: Client,
    url: Url,
    fixed_headers: HeaderMap,
    signer: Signer,
    secrets: Secrets,
    finals: FinalStatuses,
    shutdown: Shutdown,
    pub(super) availability: Availability,
    outage: Outage,
    waits_for_receiver: bool,
}

// `Debug` is not derived, because the URL may contain a secret.
impl fmt::Debug for Post {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Post").field("origin", &self.origin()).finish_non_exhaustive()
    }
}

impl Post {
    /// Validates the URL and the credentials. The client honors the proxy variables, such as `HTTPS_PROXY` and `NO_PROXY`.
    pub(super) fn new(
        address: &Secret,
        credentials: &Credentials,
        finals: FinalStatuses,
        shutdown: Shutdown,
    ) -> anyhow::Result<Self> {
        // The errors do not quote the URL, because a mistyped URL may still contain a secret.
        let url = Url::parse(address.as_str()).context("--url must be a URL such as https://host/path")?;
        if !matches!(url.scheme(), "http" | "https") {
            bail!("--url must begin with http:// or https://, not {}:", url.scheme());
        }
        let client = client(url.scheme() == "http")
            .build()
            .map_err(reqwest::Error::without_url)
            .context("cannot set up the HTTP client for --url")?;
        let example = client.post(url.clone()).build().map_err(reqwest::Error::without_url);
        let example = example.context("cannot build a request for --url")?;
        let (signer, fixed_headers) = (Signer::new(credentials)?, credentials.parse_headers()?);
        let authorization = example.headers().get(AUTHORIZATION);
        if authorization.is_some() && fixed_headers.contains_key(AUTHORIZATION) {
            bail!("{URL_HEADERS} sets Authorization, and so does the user name in --url: remove one of them");
        }
        let secrets = Secrets::of(&url, authorization).with(credentials.signing_secrets(), &fixed_headers);
        Ok(Self {
            client,
            url,
            fixed_headers,
            signer,
            secrets,
            finals,
            shutdown,
            availability: Availability::default(),
            outage: Outage::default(),
            waits_for_receiver: false,
        })
    }

    /// Pauses reads, and keeps last attempts, while the receiver may still be starting.
    pub(super) fn wait_for_receiver(self) -> Self {
        Self { waits_for_receiver: true, ..self }
    }

    /// Returns the URL's origin. It omits the credentials, path and query, which may contain secrets.
    pub(super) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    pub(super) async fn run(&self, message: Message, context: &Context) -> RunResult {
        let headers = match self.request_headers(&message, context) {
            Ok(headers) => headers,
            Err(error) => return RunResult::failed("headers", Failure::permanent(error.to_string())),
        };
        let is_last_attempt = message.attempt >= context.max_attempts();
        let body = Box::<str>::from(message.body).into_string();
        let request = self.client.post(self.url.clone()).headers(headers).body(body);
        let exchange = async {
            Ok::<_, reqwest::Error>(HttpResponse::read(request.send().await?, &self.secrets, context).await)
        };
        let answer = tokio::select! {
            biased;
            answer = exchange => answer,
            cause = context.until_cancelled() => {
                return RunResult::cancelled(cause, &format!("{} did not respond to the request", self.origin()));
            }
        };
        match answer {
            Ok(answer) => {
                self.availability.set_available();
                self.outage.end();
                answer.classify(&self.finals, context.lease().read_ct)
            }
            // A receiver in the same container or pod is stopped together with the worker.
            Err(_) if self.shutdown.has_begun() => self.shutdown.release(),
            Err(error) if self.may_be_starting(&error) => {
                let warning = self.pause_reads();
                let result = if is_last_attempt {
                    self.release_after_refusal(context).await
                } else {
                    // Earlier attempts fail as usual, so that their backoff and the circuit breaker apply.
                    self.no_answer(&error.without_url())
                };
                RunResult { warning: warning.map(|text| (events::NOT_STARTED, text)), ..result }
            }
            Err(error) => self.no_answer(&error.without_url()),
        }
    }

    fn request_headers(&self, message: &Message, context: &Context) -> anyhow::Result<HeaderMap> {
        let mut headers = headers(message, context)?;
        headers.extend(self.fixed_headers.clone());
        self.signer.sign(context.queue(), message, &mut headers)?;
        Ok(headers)
    }

    fn may_be_starting(&self, error: &reqwest::Error) -> bool {
        self.waits_for_receiver && is_refusal(error) && self.outage.note_refusal(Instant::now())
    }

    fn refusal(&self) -> String {
        format!("{} refuses connections", self.origin())
    }

    /// Pauses the worker's reads until the receiver listens. Returns a warning once for each outage.
    ///
    /// Each delivery uses an attempt and a token of a rate limit. The worker holds no lease meanwhile: other workers can
    /// take the messages, and a pause or an expiry still applies.
    fn pause_reads(&self) -> Option<String> {
        self.availability.set_error(&self.refusal(), Instant::now());
        if !self.availability.set_reads_paused(true) {
            tokio::spawn(self.clone().resume_reads_when_listening());
        }
        self.outage.needs_warning().then(|| format!("{}; jobs wait for up to a minute", self.refusal()))
    }

    async fn resume_reads_when_listening(self) {
        while probe::is_refused(&self.url).await && self.outage.note_refusal(Instant::now()) {
            self.availability.set_error(&self.refusal(), Instant::now());
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        self.availability.set_reads_paused(false);
    }

    async fn release_after_refusal(&self, context: &Context) -> RunResult {
        context.excuse(REFUSAL_PAUSE);
        let _ = tokio::time::timeout(REFUSAL_PAUSE, self.shutdown.begun()).await;
        RunResult::other("cannot connect", Outcome::Released { reason: Some(self.refusal()) })
    }

    /// Builds the failure for a request without a response. The causes reveal no more of the URL than the host.
    fn no_answer(&self, error: &reqwest::Error) -> RunResult {
        let (class, code) = if error.is_connect() {
            ("cannot connect", "http-connect")
        } else {
            ("no response", "http-no-response")
        };
        let mut text = format!("{class}: {}", self.origin());
        for cause in anyhow::Chain::new(error).skip(1) {
            // Skip the HTTP client's generic cause, which only repeats the class.
            let cause_text = cause.to_string();
            if !cause_text.starts_with("client error (") {
                text.push_str(&format!(": {cause_text}"));
            }
        }
        if error.is_connect() {
            self.availability.set_error(&text, Instant::now());
        }
        RunResult::failed(class, Failure::new(run_result::tail(&text)).class(class).code(code))
    }
}

fn is_refusal(error: &reqwest::Error) -> bool {
    let mut causes = anyhow::Chain::new(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| cause.kind() == io::ErrorKind::ConnectionRefused)
}

/// Returns an HTTP client builder. With `is_plain` it loads no root certificates.
pub(crate) fn client(is_plain: bool) -> ClientBuilder {
    vtq_connect::install_tls_provider();
    let mut builder = Client::builder();
    if is_plain {
        // Otherwise building the client fails on a machine without root certificates, such as a slim container.
        builder = builder.tls_certs_only([]);
    }
    builder
        .user_agent(concat!("vtq/", env!("CARGO_PKG_VERSION")))
        // A redirect (301, 302, 303) turns a POST into a GET without a body, and could send a message to an unintended
        // host.
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_LIMIT)
        .pool_idle_timeout(IDLE)
}

fn headers(message: &Message, context: &Context) -> Result<HeaderMap, reqwest::header::InvalidHeaderValue> {
    let json = message.headers.as_ref().map_or("{}", |headers| headers.get());
    let mut headers = HeaderMap::from_iter([
        (CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (HeaderName::from_static("vtq-msg-id"), message.id().into()),
        (HeaderName::from_static("vtq-read-ct"), message.lease.read_ct.into()),
        (HeaderName::from_static("vtq-attempt"), message.attempt.into()),
        (HeaderName::from_static("vtq-max-attempts"), context.max_attempts().into()),
        (HeaderName::from_static("vtq-headers"), HeaderValue::from_str(&ascii(json))?),
    ]);
    headers.extend(
        message.batch_id().map(|id| (HeaderName::from_static("vtq-batch-id"), HeaderValue::from(id))),
    );
    headers.insert("vtq-queue", HeaderValue::from_str(context.queue().as_str())?);
    for (name, value) in traceparent::active() {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            headers.insert(name, value);
        }
    }
    Ok(headers)
}

/// Returns whether common servers accept this JSON as the value of a header.
pub(super) fn fits_in_header(json: &str) -> bool {
    ascii(json).len() <= MAX_HEADER_BYTES
}

/// Escapes JSON to ASCII, which header values require.
fn ascii(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for character in json.chars() {
        if matches!(character, ' '..='~') {
            out.push(character);
        } else {
            // Non-ASCII characters only occur inside JSON strings, so they can be escaped.
            escape(character, &mut out);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_written_in_ascii() {
        assert_eq!(ascii(r#"{"a": "é😀\n"}"#), r#"{"a": "\u00e9\ud83d\ude00\n"}"#);
        assert_eq!(ascii("\"\u{7f}\""), r#""\u007f""#);
    }

    #[test]
    fn an_address_is_checked_and_never_quoted() {
        for bad in ["S3CRET", "ftp://u:S3CRET@host/", "http://u:S3CRET@/x"] {
            let error = Post::new(
                &bad.into(),
                &Credentials::default(),
                FinalStatuses::default(),
                Shutdown::default(),
            )
            .expect_err(bad);
            assert!(!format!("{error:#}").contains("S3CRET"), "{error:#}");
        }
        let post = Post::new(
            &"https://u:S3CRET@host:8443/S3CRET?k=S3CRET".into(),
            &Credentials::default(),
            FinalStatuses::default(),
            Shutdown::default(),
        )
        .unwrap();
        assert_eq!(post.origin(), "https://host:8443");
        assert!(!format!("{post:?}").contains("S3CRET"));
    }
}
