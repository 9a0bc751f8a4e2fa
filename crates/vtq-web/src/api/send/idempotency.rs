//! The header `Idempotency-Key`, which makes it safe to repeat a send.

use axum::http::{HeaderMap, StatusCode};
use sha2::{Digest, Sha256};
use utoipa::IntoParams;
use vtq::topic::Published;
use vtq::{Outgoing, SendOptions, SendReport, Vtq};

use crate::access::Access;
use crate::api::authorize::Target;
use crate::api::problem::Problem;
use crate::exact_json::ExactJson;

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code)]
pub(super) struct IdempotencyParam {
    /// Makes a repeated request return the same messages. It belongs to the token's name, and stays in use for 24 hours
    /// after they end.
    #[param(rename = "Idempotency-Key", min_length = 1, max_length = 255, nullable = false)]
    key: Option<String>,
}

/// A key, and the request that uses it.
pub(super) struct Idempotency {
    key: String,
    digest: String,
}

impl Idempotency {
    /// Reads the header. The white space in `body` and the order of its keys do not matter.
    pub(super) fn of(headers: &HeaderMap, body: &str) -> Result<Option<Self>, Problem> {
        let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
        let key = value.to_str().ok().filter(|key| (1..=255).contains(&key.len()));
        let key = key
            .ok_or_else(|| Problem::invalid("Idempotency-Key must be 1 to 255 printable ASCII characters"))?;
        let body =
            ExactJson::parse(body).map_err(|error| Problem::invalid(format!("invalid body: {error}")))?;
        let digest = hex::encode(Sha256::digest(body.text().get()));
        Ok(Some(Self { key: key.to_owned(), digest }))
    }

    /// Sends messages, unless the caller has used this key before.
    pub(super) async fn send(
        &self,
        target: &Target,
        messages: &[Outgoing],
        options: &SendOptions,
    ) -> Result<Vec<SendReport>, Problem> {
        let key = (target.access.name(), self.key.as_str());
        target
            .queue
            .send_idempotently(messages, options, key, &self.digest)
            .await?
            .ok_or_else(|| self.reused())
    }

    /// Publishes a message, unless the caller has used this key before. Returns the copies, and whether they are new.
    pub(super) async fn publish(
        &self,
        vtq: &Vtq,
        access: &Access,
        topic: &str,
        message: &Outgoing,
        options: &SendOptions,
    ) -> Result<(Vec<Published>, bool), Problem> {
        let key = (access.name(), self.key.as_str());
        vtq.publish_idempotently(topic, message, options, key, &self.digest)
            .await?
            .ok_or_else(|| self.reused())
    }

    fn reused(&self) -> Problem {
        let detail = format!(
            "nothing was sent: Idempotency-Key {:?} is in use for a request with another body; use a new key",
            self.key
        );
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "idempotency_key_reused", detail)
    }
}
