//! Who is at the other end of a connection: the server itself, or a pooler.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Client;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// Tells whether nobody stands between this connection and the process that serves it.
///
/// When a connection begins, the server says which process a request to cancel is for. A pooler, which may give each
/// transaction to another process, has to say something of its own there.
pub(crate) async fn is_direct(client: &Client) -> Result<bool, tokio_postgres::Error> {
    let announced = announced_pid(client).await;
    // Without its schema, one pooler answers this itself, with a number of its own.
    let row = client.query_typed_one("SELECT pg_catalog.pg_backend_pid()", &[]).await?;
    Ok(announced.is_some() && announced == row.try_get(0).ok())
}

/// Reads the process out of a request to cancel, which is the only place where the driver lets it be seen.
async fn announced_pid(client: &Client) -> Option<i32> {
    let mut request = Vec::new();
    client.cancel_token().cancel_query_raw(Recorder(&mut request), FakeTls).await.ok()?;
    // Its length, a code, the process and a secret, of four bytes each; before them may be a request for TLS.
    let (rest, _secret) = request.split_last_chunk::<4>()?;
    rest.last_chunk::<4>().map(|pid| i32::from_be_bytes(*pid))
}

/// Keeps what would be sent to the server. Asked for TLS, it agrees, and goes on in the clear.
struct Recorder<'a>(&'a mut Vec<u8>);

/// TLS that is none.
struct FakeTls;

impl<'a> TlsConnect<Recorder<'a>> for FakeTls {
    type Stream = Recorder<'a>;
    type Error = Infallible;
    type Future = Ready<Result<Recorder<'a>, Infallible>>;

    fn connect(self, stream: Recorder<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

impl AsyncRead for Recorder<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        buffer.put_slice(b"S");
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Recorder<'_> {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
