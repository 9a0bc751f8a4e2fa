//! Reads the parts of a request within the API's limits, and reports errors as problems.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::time::Duration;

use axum::body::HttpBody;
use axum::extract::{self, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

use super::memory::{FREE_BYTES, Share};
use super::problem::Problem;

pub(super) const MAX_BODY_BYTES: usize = 4 * 1024 * 1024;
/// The deepest nesting of arrays and objects in a body.
pub(super) const MAX_DEPTH: usize = 64;
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The queue in a path. `authorize` reads it, so this type only describes it.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct QueueParam {
    /// The queue's name.
    #[param(example = "orders")]
    #[expect(dead_code)]
    queue: String,
}

/// The message in a path.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct MessageParam {
    /// The message's ID.
    #[param(example = 1)]
    pub(super) msg_id: i64,
}

/// A body that is within the limit on size.
pub(super) struct Bytes(pub(super) Vec<u8>);

impl<S: Sync> FromRequest<S> for Bytes {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let read = tokio::time::timeout(BODY_TIMEOUT, read_body(request)).await.map_err(|_| {
            let detail = format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs());
            Problem::new(StatusCode::REQUEST_TIMEOUT, "body_timeout", detail)
        })?;
        read.map(Self)
    }
}

/// The text of a body that is within the limits for JSON.
pub(super) struct Text(pub(super) String);

impl<S: Sync> FromRequest<S> for Text {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let Bytes(bytes) = Bytes::from_request(request, state).await?;
        if depth(&bytes) > MAX_DEPTH {
            let detail = format!("the body has more than {MAX_DEPTH} levels of nested arrays and objects");
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_deep", detail));
        }
        String::from_utf8(bytes).map(Self).map_err(|_| Problem::invalid("the body is not valid UTF-8"))
    }
}

/// Stops as soon as the declared or the received length exceeds the limit.
async fn read_body(request: Request) -> Result<Vec<u8>, Problem> {
    let too_large = || {
        let detail = format!("the body is larger than the limit of {MAX_BODY_BYTES} bytes");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", detail)
    };
    let share = request.extensions().get::<Share>().cloned().unwrap_or_default();
    let (mut body, mut bytes) = (request.into_body(), Vec::new());
    if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
        return Err(too_large());
    }
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let frame =
            frame.map_err(|error| Problem::invalid(format!("the body could not be read: {error}")))?;
        let data = frame.into_data().unwrap_or_default();
        bytes.extend_from_slice(&data);
        if bytes.len() > MAX_BODY_BYTES {
            return Err(too_large());
        } else if bytes.len() > FREE_BYTES {
            share.grow(data.len() as u32).await;
        }
    }
    Ok(bytes)
}

/// Returns the deepest nesting in JSON text. The text need not be valid.
fn depth(json: &[u8]) -> usize {
    let (mut depth, mut deepest, mut is_in_string, mut is_escaped) = (0usize, 0, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_string,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'[' | b'{' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

/// A JSON body. In a request, the content type is ignored, and an empty body or `null` means `{}`.
pub(super) struct Json<T>(pub(super) T);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let Text(text) = Text::from_request(request, state).await?;
        parse(&text).map(Self)
    }
}

/// Parses a body as [`Json`] does.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Problem> {
    let text = if matches!(text.trim(), "" | "null") { "{}" } else { text };
    if !text.trim_start().starts_with('{') {
        return Err(Problem::invalid("the body must be a JSON object"));
    }
    let invalid = |error: &dyn std::fmt::Display| Problem::invalid(format!("invalid body: {error}"));
    let mut parser = serde_json::Deserializer::from_str(text);
    let value = serde_path_to_error::deserialize(&mut parser).map_err(|error| invalid(&error))?;
    parser.end().map_err(|error| invalid(&error))?;
    Ok(value)
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(body) => ([(header::CONTENT_TYPE, "application/json")], body).into_response(),
            Err(_) => Problem::internal().into_response(),
        }
    }
}

/// The parameters in a path.
pub(super) struct Path<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = extract::Path::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0)).map_err(|rejection| Problem::invalid(rejection.body_text()))
    }
}

/// Parses the pairs of a query string whose key passes a test.
pub(super) fn query<T: DeserializeOwned>(uri: &Uri, has_key: impl Fn(&str) -> bool) -> Result<T, Problem> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let pairs: Vec<&str> = pairs.filter(|pair| has_key(pair.split('=').next().unwrap_or_default())).collect();
    let uri = format!("/?{}", pairs.join("&"))
        .parse()
        .map_err(|_| Problem::invalid("the query string is invalid"))?;
    let query = extract::Query::try_from_uri(&uri);
    query.map(|query| query.0).map_err(|rejection| Problem::invalid(rejection.body_text()))
}

/// Converts a number of seconds. The database checks the range of each particular duration.
pub(super) fn seconds(name: &str, value: f64) -> Result<Duration, Problem> {
    const LONGEST: f64 = 36_500.0 * 86_400.0;
    within(name, value, 0.0..=LONGEST).map(|value| Duration::from_secs_f64(value.abs()))
}

pub(super) fn optional_seconds(name: &str, value: Option<f64>) -> Result<Option<Duration>, Problem> {
    value.map(|value| seconds(name, value)).transpose()
}

pub(super) fn within<T: PartialOrd + std::fmt::Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, Problem> {
    if range.contains(&value) {
        return Ok(value);
    }
    let (lowest, highest) = range.into_inner();
    Err(Problem::invalid(format!("{name} {value} is not allowed: it must be from {lowest} to {highest}")))
}

/// Calls a builder method if there is a value.
pub(super) fn set<B, T>(builder: B, value: Option<T>, method: impl FnOnce(B, T) -> B) -> B {
    match value {
        Some(value) => method(builder, value),
        None => builder,
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde_json::{Value, json};

    use super::*;

    /// Returns a value and its depth. Its strings contain the characters that the scanner must ignore.
    fn random_value(random: &mut StdRng, levels: usize) -> (Value, usize) {
        let text = |random: &mut StdRng| -> String {
            (0..random.random_range(0..5))
                .map(|_| ['"', '\\', '[', '}', '{', 'é'][random.random_range(0..6)])
                .collect()
        };
        if levels == 0 || random.random_bool(0.2) {
            return (json!(text(random)), 0);
        }
        let items: Vec<_> =
            (0..random.random_range(0..3)).map(|_| random_value(random, levels - 1)).collect();
        let depth = 1 + items.iter().map(|(_, depth)| *depth).max().unwrap_or(0);
        let values = items.into_iter().map(|(value, _)| value);
        if random.random_bool(0.5) {
            return (values.collect(), depth);
        }
        (
            values.enumerate().map(|(index, value)| (format!("{index}{}", text(random)), value)).collect(),
            depth,
        )
    }

    #[test]
    fn depth_counts_brackets_outside_strings() {
        let seed = 37;
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..500 {
            let (value, expected) = random_value(&mut random, 8);

            assert_eq!(depth(value.to_string().as_bytes()), expected, "seed {seed}: {value}");
        }
    }
}
