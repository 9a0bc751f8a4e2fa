//! Asks each server of a cluster, again and again, whether it is the primary.
//!
//! A connection cannot tell by itself that its server was replaced: a frozen one says nothing, and one that has lost its
//! cluster manager answers as before. So the news has to come from the server that was promoted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::attempt::Attempt;
use super::connection::Dedicated;
use super::primary::Timeline;
use super::settings::{Session, Settings};
use crate::error::{Error, Result, chain};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same, for a server that refuses the login or the question: each try is a line in its log.
const REFUSED_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long a server may take to answer. After that it is asked on a new connection.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Sees to it that each server has its lookout, where the primary is followed.
pub(super) fn start(settings: &Arc<Settings>) {
    if settings.follows_primary() {
        settings.servers.start_monitors(|index| poll_server(Arc::downgrade(settings), index));
    }
}

/// Asks one server for as long as the handle lives.
async fn poll_server(settings: Weak<Settings>, index: usize) {
    let (mut kept, mut was_refused) = (None, false);
    while let Some(settings) = settings.upgrade() {
        let answer = ask(&settings, index, &mut kept).await;
        let refusal = answer.as_ref().err().filter(|error| !error.is_retryable());
        if let Some(error) = refusal.filter(|_| !was_refused) {
            tracing::warn!(
                "a promotion of `{}` would go unnoticed: {}",
                settings.targets[index],
                chain(error)
            );
        }
        was_refused = refusal.is_some();
        settings.servers.note(index, answer.unwrap_or_default());
        drop(settings);
        sleep(if was_refused { REFUSED_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// Answers the timeline of a server that is a primary. The connection is kept for the next time, unless it failed.
async fn ask(settings: &Settings, index: usize, kept: &mut Option<Dedicated>) -> Result<Option<Timeline>> {
    let mut open = match kept.take() {
        Some(open) => open,
        None => {
            let tls = settings.load_tls()?;
            let target = &settings.targets[index];
            Attempt { settings, target, tls: tls.as_ref(), session: Session::Any }.run().await?
        }
    };
    let what = "ask which server is the primary";
    let answer = timeout(QUERY_TIMEOUT, open.connection.drive(Timeline::of(&open.client))).await;
    let timeline =
        answer.map_err(|_| Error::timeout(what, QUERY_TIMEOUT))?.map_err(|e| Error::db(what, &e))?;
    *kept = Some(open);
    Ok(timeline)
}
