//! `vtq serve` and `vtq mcp`.

use std::time::Duration;

use anyhow::Context;
use vtq::Vtq;
use vtq_web::Rights;

use crate::args::Global;
use crate::args::serve::{McpArgs, ServeArgs};
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::Output;
use crate::support::web_server::WebServer;

/// How long a server keeps an unused connection. Scrapes at intervals of up to 30 s reuse theirs.
const KEEP_CONNECTION: Duration = Duration::from_secs(35);

pub(super) async fn run(
    global: &Global,
    output: Output,
    args: ServeArgs,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    // Each long poll holds a socket, and the usual limit of 1024 open files is too low for them.
    if let Err(error) = rlimit::increase_nofile_limit(16_384) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
    // Do not connect yet, because the web UI must start and report the outage while the database is down.
    let vtq = on_demand(global)?;
    let served = WebServer::bind(&vtq, args.listen, &args.page).await?;
    output.remark(&format!("{}: open {}   (Ctrl-C to stop)", vtq.redacted(), served.link));
    let stop = async {
        interrupt.requested(1).await;
        output.remark("stopping after the accepted requests; signal again to exit immediately");
    };
    served.run(stop).await?;
    Ok(Exit::Done)
}

/// Serves MCP on standard input and output until the client disconnects.
pub(super) async fn mcp(global: &Global, args: &McpArgs) -> anyhow::Result<Exit> {
    let rights = Rights { may_read: args.allow.is_some(), may_act: false };
    vtq_web::serve_assistant(&on_demand(global)?, rights).await.context("the MCP server failed")?;
    Ok(Exit::Done)
}

/// Returns a handle that is connected only while it is in use, so that a serverless database can suspend.
fn on_demand(global: &Global) -> vtq::Result<Vtq> {
    let vtq = global.lazy_for_service()?;
    let pool = vtq.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            pool.close_idle_connections(KEEP_CONNECTION);
        }
    });
    Ok(vtq)
}
