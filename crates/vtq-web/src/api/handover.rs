//! Hands leased messages to a client, and releases them if the response is not sent completely.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use tokio::sync::oneshot;
use vtq::Lease;

use super::authorize::Target;
use super::state::Api;
use crate::query_error::QueryError;

/// Releases its leases when it is dropped, unless the response has been sent.
pub(super) struct Handover(oneshot::Sender<()>);

impl Handover {
    pub(super) fn begin(api: &Arc<Api>, target: &Target, leases: Vec<Lease>) -> Self {
        let (sender, sent) = oneshot::channel();
        let (tasks, api, target) = (&api.shutdown.tasks, api.clone(), target.clone());
        tasks.spawn(async move {
            if sent.await.is_err() {
                release(&api, &target, leases).await;
            }
        });
        Self(sender)
    }

    /// Sends the last byte separately. The connection asks for it only when it has written most of the others, and a
    /// client cannot parse the JSON without it.
    pub(super) fn respond(self, json: Vec<u8>) -> Response {
        let headers = [
            (header::CONTENT_TYPE, "application/json".to_owned()),
            (header::CONTENT_LENGTH, json.len().to_string()),
        ];
        let mut first = Bytes::from(json);
        let last = first.split_off(first.len().saturating_sub(1));
        let last = stream::once(async move {
            let _ = self.0.send(());
            last
        });
        (headers, Body::from_stream(stream::iter([first]).chain(last).map(Ok::<_, Infallible>)))
            .into_response()
    }
}

async fn release(api: &Api, target: &Target, leases: Vec<Lease>) {
    let Some(first) = leases.first() else { return };
    // One read returns messages of one shard.
    let released = async {
        let queue = target.queue.on_shard_of(first.id).await?;
        queue.release(&leases, Some("the HTTP response could not be sent")).await
    };
    match released.await {
        Ok(ids) => target.access.record_traffic("release", target.name(), &ids).await,
        Err(error) => tracing::warn!("{}", QueryError::from(error)),
    }
    api.long_polls.wake(target.name());
}
