//! How deadpool-postgres gets its connections: from the [`Dialer`], with our options and our errors.

use std::convert::Infallible;
use std::future::{Future, pending};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use deadpool_postgres::Connect;
use futures_util::{StreamExt, stream};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{AsyncMessage, Client, Config, NoTls};
use tokio_util::io::StreamReader;
use vtq_connect::{Connection, Dialer, Primary};

use crate::client::caching::Names;
use crate::error::{Error, Result};

/// How long a dropped connection may take to send its Terminate message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Receives the asynchronous events of a connection.
pub(crate) trait Watch: Send + Sync {
    /// The connection was made, to this primary.
    fn reached(&self, _: &Primary) {}

    /// The connection has ended.
    fn ended(&self) {}

    /// The server has sent a notice.
    fn remarked(&self, _: &DbError) {}
}

impl Watch for () {}

/// Makes connections for a pool.
pub(super) struct Connector {
    pub(super) dialer: Dialer,
    pub(super) names: Arc<Names>,
    /// Notified on each new connection, to wake the tasks that wait to reconnect.
    pub(super) reached: Arc<Notify>,
    pub(super) watch: Arc<dyn Watch>,
}

impl Connect for Connector {
    /// Ignores the pool's `Config`, which is empty, and uses the handle's dialer.
    fn connect(
        &self,
        _: &Config,
    ) -> Pin<Box<dyn Future<Output = Result<(Client, JoinHandle<()>), tokio_postgres::Error>> + Send + '_>>
    {
        Box::pin(async move {
            let (client, connection) = match self.dialer.dial().await {
                Ok(dialed) => dialed,
                Err(error) => return Err(wrap(Error::from_connect(error)).await),
            };
            self.names.met(connection.server_version());
            if let Some(primary) = connection.primary() {
                self.watch.reached(primary);
            }
            self.reached.notify_waiters();
            let (held, given_up) = oneshot::channel();
            tokio::spawn(run_connection(connection, given_up, self.watch.clone()));
            // The pool aborts this task when it drops the client, so it gets a placeholder. The I/O task lives on to
            // send Terminate, or the server would count the session as abandoned.
            let task = tokio::spawn(async move {
                let _held = held;
                pending().await
            });
            Ok((client, task))
        })
    }
}

/// Polls the connection until it closes, or until [`CLOSE_TIMEOUT`] after its client was dropped.
async fn run_connection(
    mut connection: Connection,
    given_up: oneshot::Receiver<Infallible>,
    watch: Arc<dyn Watch>,
) {
    // An error is not reported here: the next call on the client fails instead.
    let moving = async {
        while let Some(Ok(message)) = connection.next().await {
            if let AsyncMessage::Notice(remark) = message {
                // A call has succeeded, but has left out a part that its role may not do.
                if *remark.code() == SqlState::INSUFFICIENT_PRIVILEGE {
                    crate::events::log_event!(module_path!(), PRIVILEGE_MISSING, hint = remark.hint(); "{}", remark.message());
                }
                watch.remarked(&remark);
            }
        }
    };
    let too_late = async {
        let _ = given_up.await;
        tokio::time::sleep(CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        () = moving => {}
        () = too_late => {}
    }
    watch.ended();
}

/// Wraps our error in a `tokio_postgres::Error`, the only type that the pool passes on.
///
/// That type has no public constructor. So the driver connects to a fake stream whose first read fails with our error.
async fn wrap(error: Error) -> tokio_postgres::Error {
    let answer = stream::iter([Err::<&[u8], _>(io::Error::other(error))]);
    let server = tokio::io::join(StreamReader::new(answer), tokio::io::sink());
    match Config::new().user("nobody").connect_raw(server, NoTls).await {
        Err(error) => error,
        Ok(_) => unreachable!("a server that sends nothing cannot accept a login"),
    }
}

/// Extracts the error that [`wrap`] put in.
pub(super) fn unwrap(error: tokio_postgres::Error) -> Error {
    let cause = error.into_source().and_then(|cause| cause.downcast::<io::Error>().ok());
    let own = cause.and_then(|cause| cause.into_inner()).and_then(|cause| cause.downcast::<Error>().ok());
    own.map_or_else(|| Error::unavailable("the pool cannot make a connection"), |own| *own)
}
