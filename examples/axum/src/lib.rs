//! A shop whose orders are fulfilled by a job.

mod fulfil;
mod routes;

use std::net::TcpListener;
use std::time::Duration;

use axum_server::Handle;
use axum_server::tls_rustls::RustlsConfig;
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;
use vtq::{ConnectOptions, Vtq, Worker};

use crate::fulfil::Fulfil;

/// How long requests may take to finish at shutdown. Docker kills the process after 10 seconds.
const REQUEST_DRAIN: Duration = Duration::from_secs(9);

#[derive(Clone)]
pub struct Shop {
    pool: PgPool,
    vtq: Vtq,
}

impl Shop {
    /// Connects, and creates the tables and the queue.
    pub async fn open(url: &str) -> anyhow::Result<Self> {
        // Both take what the URL lacks from libpq's variables, such as PGPASSWORD and PGSSLMODE.
        let pool = PgPool::connect(url).await?;
        let vtq = ConnectOptions::from_url(url)?.connect().await?;
        sqlx::raw_sql(include_str!("schema.sql")).execute(&pool).await?;
        vtq.migrate().await?;
        vtq.create::<Fulfil>().await?;
        Ok(Self { pool, vtq })
    }

    /// Runs the server and the worker. After `shutdown`, or if one of them fails, both stop gracefully.
    pub async fn serve(
        self,
        listener: TcpListener,
        tls: RustlsConfig,
        shutdown: impl Future<Output = ()>,
    ) -> anyhow::Result<()> {
        let worker = Worker::builder(&self.vtq)
            .job::<Fulfil>(self.pool.clone())
            .drain_timeout(Duration::from_secs(6))
            .grace(Duration::from_secs(1))
            .build()?;
        listener.set_nonblocking(true)?;
        let (handle, stop) = (Handle::new(), CancellationToken::new());
        let server = axum_server::from_tcp_rustls(listener, tls)?.handle(handle.clone());

        // `select!` would drop the worker, which aborts its jobs. So each part only tells the others to stop.
        let (served, worked, ()) = tokio::join!(
            async {
                let _stop_on_exit = stop.clone().drop_guard();
                server.serve(routes::router(self).into_make_service()).await
            },
            async {
                let _stop_on_exit = stop.clone().drop_guard();
                worker.run(stop.cancelled()).await
            },
            async {
                stop.run_until_cancelled(shutdown).await;
                stop.cancel();
                handle.graceful_shutdown(Some(REQUEST_DRAIN));
            },
        );
        worked?;
        Ok(served?)
    }
}
