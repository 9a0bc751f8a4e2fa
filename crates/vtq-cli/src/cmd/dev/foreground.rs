//! `vtq dev` without a command: prints the addresses, and serves the web UI until a signal arrives.

use std::time::Duration;

use anyhow::bail;
use serde_json::json;
use vtq::Vtq;
use vtq_dev::{Project, Session};

use super::{database, framework};
use crate::args::serve::{PageArgs, Right};
use crate::interrupt::Interrupt;
use crate::output::Output;
use crate::support::web_server::{WebServer, token_query};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn serve(
    output: Output,
    project: &Project,
    session: &Session,
    vtq: &Vtq,
) -> anyhow::Result<()> {
    let interrupt = Interrupt::listen();
    let page = PageArgs {
        allow: vec![Right::Read, Right::Act],
        token: Some(session.web_token().into()),
        require_token: true,
        ..PageArgs::default()
    };
    let web = WebServer::bind_loopback(vtq, session.web_port(), &page).await?;
    if web.address.port() != session.web_port() {
        output.remark(&format!("port {} was taken, so the web UI has another link", session.web_port()));
    }
    announce(output, project, session, &format!("{}{}", web.link, token_query(session.web_token())))?;
    tokio::select! {
        () = interrupt.requested(1) => Ok(()),
        ended = web.run(std::future::pending()) => ended,
        () = stopped(session, vtq) => bail!("PostgreSQL has stopped: see {}", session.log_file().display()),
    }
}

fn announce(output: Output, project: &Project, session: &Session, link: &str) -> anyhow::Result<()> {
    let (url, instructions) = (session.url_for(database::NAME), framework::instructions(project, session));
    let root = project.root().to_string_lossy();
    let storage = project.storage_dir().to_string_lossy();
    let text = format!(
        "The development database of {root} is ready.\n\n{instructions}\n\n\
         Web UI: {link}\nData:   {storage}\n\nPress Ctrl-C to stop. The data is kept."
    );
    output.result(&text, &json!({"database_url": url, "web_url": link, "project": root, "storage": storage}))
}

/// Waits until the server has stopped.
async fn stopped(session: &Session, vtq: &Vtq) {
    while session.is_running() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // An idle connection would keep a framework from dropping the database.
        vtq.close_idle_connections(CHECK_INTERVAL);
    }
}
