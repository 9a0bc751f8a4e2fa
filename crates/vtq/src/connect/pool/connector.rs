//! How deadpool-postgres gets its connections: from [`dial`], with our options and our errors.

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
use tokio_postgres::error::DbError;
use tokio_postgres::{AsyncMessage, Client, Config, NoTls};
use tokio_util::io::StreamReader;

use crate::connect::connection::Connection;
use crate::connect::dial::dial;
use crate::connect::naming::Names;
use crate::connect::primary::Primary;
use crate::connect::settings::Settings;
use crate::error::{Error, Result};

/// How long a connection that is given up may take to say goodbye to the server.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Who hears of what happens on a connection while nobody asks anything on it.
pub(crate) trait Watch: Send + Sync {
    /// The connection was made, to this primary.
    fn reached(&self, _: &Primary) {}

    /// The connection has ended.
    fn ended(&self) {}

    /// The server remarks something.
    fn remarked(&self, _: &DbError) {}
}

impl Watch for () {}

/// Makes connections for a pool.
pub(super) struct Connector {
    pub(super) settings: Arc<Settings>,
    pub(super) names: Arc<Names>,
    /// Whoever waits for the database need not wait longer once a connection is there.
    pub(super) reached: Arc<Notify>,
    pub(super) watch: Arc<dyn Watch>,
}

impl Connect for Connector {
    /// The options are those of this handle; the ones that the pool passes on are empty.
    fn connect(
        &self,
        _: &Config,
    ) -> Pin<Box<dyn Future<Output = Result<(Client, JoinHandle<()>), tokio_postgres::Error>> + Send + '_>>
    {
        Box::pin(async move {
            let dialed = match dial(&self.settings).await {
                Ok(dialed) => dialed,
                Err(error) => return Err(wrap(error).await),
            };
            self.names.met(dialed.connection.server_version());
            if let Some(primary) = dialed.connection.primary() {
                self.watch.reached(primary);
            }
            self.reached.notify_waiters();
            let (held, given_up) = oneshot::channel();
            tokio::spawn(run_connection(dialed.connection, given_up, self.watch.clone()));
            // The pool aborts the task that it is given as soon as it drops the client. The one that moves the bytes
            // lives on to say goodbye: otherwise the server counts the session as abandoned.
            let task = tokio::spawn(async move {
                let _held = held;
                pending().await
            });
            Ok((dialed.client, task))
        })
    }
}

/// Moves bytes until the server hangs up, or until goodbye was said to it.
async fn run_connection(
    mut connection: Connection,
    given_up: oneshot::Receiver<Infallible>,
    watch: Arc<dyn Watch>,
) {
    // What ends a connection is reported to whoever uses the client next.
    let moving = async {
        while let Some(Ok(message)) = connection.next().await {
            if let AsyncMessage::Notice(remark) = message {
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

/// Makes an error of the driver's that carries one of ours: the pool passes on no others.
///
/// Only the driver can make its errors. So it is given a server whose first answer is a failure to read, with ours as the
/// cause.
async fn wrap(error: Error) -> tokio_postgres::Error {
    let answer = stream::iter([Err::<&[u8], _>(io::Error::other(error))]);
    let server = tokio::io::join(StreamReader::new(answer), tokio::io::sink());
    match Config::new().user("nobody").connect_raw(server, NoTls).await {
        Err(error) => error,
        Ok(_) => unreachable!("a server that sends nothing lets nobody in"),
    }
}

/// Takes out of an error of the driver's the one that [`wrap`] put in.
pub(super) fn unwrap(error: tokio_postgres::Error) -> Error {
    let cause = error.into_source().and_then(|cause| cause.downcast::<io::Error>().ok());
    let own = cause.and_then(|cause| cause.into_inner()).and_then(|cause| cause.downcast::<Error>().ok());
    own.map_or_else(|| Error::unavailable("the pool cannot make a connection"), |own| *own)
}
