//! Accepts connections, and closes them in an order that loses no request.
//!
//! The graceful shutdown of `axum::serve` resets the connections whose request it has not read yet, and has no time limit.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use axum::serve::Listener;
use axum::{Extension, Router, middleware};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tower::Layer;

use crate::shutdown::{DRAIN_TIMEOUT, Shutdown};

/// How long an idle connection stays open during a shutdown, because a request may be on its way.
const IDLE_GRACE: Duration = Duration::from_secs(1);
/// How long the responses of overdue requests may take.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);
/// How long the last releases and audit entries may take.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves requests until `stop` completes and the accepted requests have finished.
pub(crate) async fn run(
    mut listener: TcpListener,
    router: Router,
    shutdown: Shutdown,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let begun = shutdown.begun.clone();
    let router = router.layer(middleware::map_response(move |mut response: Response| {
        if begun.is_cancelled() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(response)
    }));
    let start = |socket, peer| shutdown.tasks.spawn(serve(socket, peer, router.clone(), shutdown.clone()));
    let mut stop = pin!(stop);
    loop {
        tokio::select! {
            (socket, peer) = Listener::accept(&mut listener) => start(socket, peer),
            () = &mut stop => break,
        };
    }
    // Closing the socket would reset the connections that the kernel has already accepted.
    let listener = listener.into_std()?;
    let waiting: Vec<_> = std::iter::from_fn(|| listener.accept().ok()).collect();
    drop(listener);
    shutdown.begun.cancel();
    for (socket, peer) in waiting {
        socket.set_nonblocking(true)?;
        start(TcpStream::from_std(socket)?, peer);
    }
    shutdown.tasks.close();
    if timeout(DRAIN_TIMEOUT, shutdown.tasks.wait()).await.is_err() {
        tracing::warn!("cancelling the requests that are still running after {} s", DRAIN_TIMEOUT.as_secs());
        shutdown.overdue.cancel();
        let _ = timeout(CLEANUP_TIMEOUT, shutdown.tasks.wait()).await;
    }
    Ok(())
}

async fn serve(socket: TcpStream, peer: SocketAddr, router: Router, shutdown: Shutdown) {
    // A response may be written in several parts, and none may wait for the acknowledgement of another.
    let _ = socket.set_nodelay(true);
    let service = TowerToHyperService::new(Extension(ConnectInfo(peer)).layer(router));
    let mut connection = pin!(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    tokio::select! {
        _ = &mut connection => return,
        () = async { shutdown.begun.cancelled().await; sleep(IDLE_GRACE).await } => {}
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        _ = connection => {}
        () = async { shutdown.overdue.cancelled().await; sleep(RESPONSE_GRACE).await } => {}
    }
}
