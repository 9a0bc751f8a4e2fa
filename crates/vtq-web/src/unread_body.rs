//! Discards the rest of a body whose request was rejected.
//!
//! Many clients write the whole body before they read. If the server closed the connection, they would get a broken pipe
//! instead of the status, and would repeat the request.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::header;
use futures_util::StreamExt;
use hyper::body::{Frame, SizeHint};
use tokio::runtime::Handle;

const MAX_DISCARDED_BYTES: usize = 256 * 1024 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn discard_later(request: Request) -> Request {
    // A client that expects "100 Continue" sends nothing until the server reads.
    let is_sending = !request.headers().contains_key(header::EXPECT);
    request.map(|body| Body::new(Discarding { body, is_sending }))
}

struct Discarding {
    body: Body,
    is_sending: bool,
}

impl HttpBody for Discarding {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.is_sending = matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Discarding {
    fn drop(&mut self) {
        if self.is_sending
            && !self.body.is_end_stream()
            && let Ok(runtime) = Handle::try_current()
        {
            let body = std::mem::take(&mut self.body);
            runtime.spawn(async { tokio::time::timeout(DISCARD_TIMEOUT, discard(body)).await });
        }
    }
}

async fn discard(body: Body) {
    let (mut chunks, mut discarded) = (body.into_data_stream(), 0);
    while discarded < MAX_DISCARDED_BYTES
        && let Some(Ok(chunk)) = chunks.next().await
    {
        discarded += chunk.len();
    }
}
