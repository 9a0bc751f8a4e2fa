//! Signs requests as [Standard Webhooks](https://www.standardwebhooks.com) specifies.

use anyhow::Context as _;
use chrono::Utc;
use reqwest::header::{HeaderMap, HeaderValue};
use sha2::{Digest, Sha256};
use standardwebhooks::{HEADER_WEBHOOK_ID, HEADER_WEBHOOK_SIGNATURE, HEADER_WEBHOOK_TIMESTAMP, Webhook};
use vtq::{Message, QueueName};

use super::credentials::Credentials;
use crate::environment::URL_SECRET;

pub(super) const SECRET_PREFIX: &str = "whsec_";

/// Signs with each secret, so that a receiver may have any one of them.
#[derive(Debug, Clone)]
pub(super) struct Signer(Vec<Webhook>);

impl Signer {
    pub(super) fn new(credentials: &Credentials) -> anyhow::Result<Self> {
        let parse = |(number, secret): (usize, &str)| {
            // The library's error is dropped, because it quotes a character of the secret.
            Webhook::new(secret).ok().filter(|_| secret.starts_with(SECRET_PREFIX)).with_context(|| {
                format!(
                    "secret {number} of {URL_SECRET} is invalid: it must be {SECRET_PREFIX} followed by a key in \
                     padded base64. Separate several secrets with spaces"
                )
            })
        };
        (1..).zip(credentials.signing_secrets()).map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Adds the three headers of a signed request, unless there is no secret.
    pub(super) fn sign(
        &self,
        queue: &QueueName,
        message: &Message,
        headers: &mut HeaderMap,
    ) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (id, timestamp) = (webhook_id(queue, message), Utc::now().timestamp());
        let signatures = self.0.iter().map(|key| key.sign(&id, timestamp, message.body.get().as_bytes()));
        let signatures = signatures.collect::<Result<Vec<_>, _>>()?.join(" ");
        headers.insert(HEADER_WEBHOOK_ID, HeaderValue::try_from(id)?);
        headers.insert(HEADER_WEBHOOK_TIMESTAMP, timestamp.into());
        headers.insert(HEADER_WEBHOOK_SIGNATURE, HeaderValue::try_from(signatures)?);
        Ok(())
    }
}

/// Returns the ID by which a receiver recognizes a repeated request.
///
/// The shards of a queue issue different message IDs, but a recreated queue or another database issues the same ones at
/// another time. The payload counts too, because a receiver must not discard one that has replaced an earlier one.
fn webhook_id(queue: &QueueName, message: &Message) -> String {
    let identity = format!("{queue}/{}/{}/", message.id(), message.enqueued_at.timestamp_micros());
    let digest = Sha256::new().chain_update(identity).chain_update(message.body.get()).finalize();
    format!("msg_{}", hex::encode(&digest[..16]))
}
