//! Starts a fresh process for each suspect. Only what happens there proves that a job is at fault.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{RwLock, Semaphore};
use tokio::task::JoinSet;
use tokio::time::sleep;
use vtq::worker::ISOLATED_PROCESSES;

use super::launcher::Launcher;
use super::{IsolationRequest, Remote};
use crate::runner::log::Line;

/// How long a suspect whose process has failed to start is kept. It is then released, and may be read again at once.
const FAILED_START_PAUSE: Duration = Duration::from_secs(5);

/// Answers the requests of the pools. No other process may start while `turn` is held for writing.
pub(super) fn serve(remote: Remote, launcher: Launcher, turn: Arc<RwLock<()>>) -> impl Future<Output = ()> {
    let mut requests = remote.isolation_requests();
    async move {
        let (places, mut tasks) = (Arc::new(Semaphore::new(ISOLATED_PROCESSES)), JoinSet::new());
        while let Some(request) = requests.recv().await {
            while tasks.try_join_next().is_some() {}
            tasks.spawn(isolate(remote.clone(), launcher.clone(), turn.clone(), places.clone(), request));
        }
    }
}

async fn isolate(
    remote: Remote,
    launcher: Launcher,
    turn: Arc<RwLock<()>>,
    places: Arc<Semaphore>,
    mut request: IsolationRequest,
) {
    let starting = async {
        let place = places.acquire_owned().await.ok();
        let beside = turn.read().await;
        let why = match launcher.start_another().await {
            Ok(started) => return Some((started, place, Some(beside), None)),
            Err(why) => why,
        };
        drop(beside);
        if remote.0.shutdown.has_begun() {
            return None;
        } else if remote.state().can_coexist {
            let text = format!("cannot start an extra handler process for a suspect: {why}");
            remote.0.log.emit(Line::warn("process_not_started", text));
            sleep(FAILED_START_PAUSE).await;
            return None;
        }
        // Another process may have something that this one needs, such as a port.
        let text = format!(
            "cannot start an extra handler process for a suspect, so the others must end first: {why}"
        );
        remote.0.log.emit(Line::warn("process_not_started", text));
        let alone = turn.write().await;
        remote.retire_all().await;
        launcher.start_another().await.ok().map(|started| (started, place, None, Some(alone)))
    };
    let started = tokio::select! {
        started = starting => started,
        () = request.closed() => None,
    };
    let Some((started, place, beside, _alone)) = started else { return };
    let (process, ended) = launcher.serve(&remote, started, place, |process| process.reserve());
    drop(beside);
    // If the job no longer waits, this drops the link, and the process is dismissed.
    let _ = request.send(process);
    let _ = ended.await;
}
