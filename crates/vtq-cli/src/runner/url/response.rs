//! Reads an HTTP response, and converts it to an outcome.

use std::time::Duration;

use reqwest::{Response, StatusCode};
use tokio::time::timeout;
use vtq::results::MAX_RESULT_BYTES;
use vtq::{Context, Failure};

use super::super::html::title;
use super::super::result;
use super::super::run_result::RunResult;
use super::retry_after::retry_after;
use super::secrets::Secrets;
use crate::args::start::FinalStatuses;

/// How much of a response is kept as the error's text, in bytes.
const KEPT: usize = 4096;
/// The size and time limits for reading a response. A connection can be reused only after a complete read.
const READ: usize = 64 * 1024;
const READ_LIMIT: Duration = Duration::from_secs(5);
/// From this delivery on, a 429 uses an attempt like any other error. The default backoff reaches it after about a day.
const THROTTLED_DELIVERY_LIMIT: i32 = 300;

/// The relevant parts of a response.
#[derive(Debug)]
pub(super) struct HttpResponse {
    status: StatusCode,
    retry_after: Option<Duration>,
    /// The start of the body, with the secrets redacted.
    text: String,
    /// Whether the body was truncated, as when the receiver is stopped before it finishes.
    is_broken: bool,
}

impl HttpResponse {
    pub(super) async fn read(mut response: Response, secrets: &Secrets, context: &Context) -> Self {
        let (status, retry_after) = (response.status(), retry_after(response.headers()));
        if status.is_success() && context.wants_result() {
            let is_broken = read_result(response, secrets, context).await.is_err();
            return Self { status, retry_after, text: String::new(), is_broken };
        }
        let mut kept = Vec::new();
        let read = async {
            let mut length = 0;
            while length < READ {
                let chunk = match response.chunk().await {
                    Ok(Some(chunk)) => chunk,
                    Ok(None) => return false,
                    Err(_) => return true,
                };
                length += chunk.len();
                // Keep twice the limit, so that a secret that spans the limit is still complete when it is redacted.
                kept.extend_from_slice(&chunk[..chunk.len().min(2 * KEPT - kept.len())]);
            }
            false
        };
        // A slow body is not an error: the status decides the outcome.
        let is_broken = timeout(READ_LIMIT, read).await.unwrap_or(false);
        let text = secrets.hide(String::from_utf8_lossy(&kept).trim());
        Self {
            status,
            retry_after,
            text: text[..text.floor_char_boundary(KEPT)].trim_end().to_owned(),
            is_broken,
        }
    }

    pub(super) fn classify(self, finals: &FinalStatuses, read_ct: i32) -> RunResult {
        let Self { status, retry_after, text, is_broken } = self;
        let number = status.as_u16();
        let name = status.canonical_reason().map_or_else(|| number.to_string(), |_| status.to_string());
        if status.is_success() {
            if !is_broken {
                return RunResult::done();
            }
            let text = format!("the {name} response was incomplete, so the receiver may not have finished");
            let failure = Failure::new(text).class("answer broke off").code("http-incomplete");
            return RunResult::failed("answer broke off", failure);
        }
        let failure = if status.is_redirection() {
            Failure::new(format!("{name}: redirects are not followed, so --url must be the final URL"))
        } else if text.is_empty() {
            Failure::new(name)
        } else if let Some(title) = title(&text) {
            Failure::new(title).detail(&text)
        } else {
            Failure::new(text)
        };
        let is_throttled = status == StatusCode::TOO_MANY_REQUESTS && read_ct < THROTTLED_DELIVERY_LIMIT;
        let failure = match retry_after {
            _ if finals.has(number) => failure.into_permanent(),
            wait if is_throttled => failure.into_throttled(wait),
            // A receiver cannot know the backoff, and a short delay would use up all attempts within seconds.
            Some(wait) => failure.retry_after_at_least(wait),
            None => failure,
        };
        let class = format!("HTTP {number}");
        RunResult::failed(class.clone(), failure.class(class).code(format!("http-{number}")))
    }
}

/// Reads the body as the message's result. Only the attempt's timeout limits how long that may take.
async fn read_result(mut response: Response, secrets: &Secrets, context: &Context) -> reqwest::Result<()> {
    let mut body = Vec::new();
    while body.len() <= MAX_RESULT_BYTES
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    // Redacting could shorten a truncated body until it fits.
    let body =
        if body.len() > MAX_RESULT_BYTES { body.as_slice().into() } else { secrets.hide_in_result(&body) };
    result::set_from_bytes(&body, "the response body", context);
    Ok(())
}
