//! Keeps one of `--processes` running.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, RwLock, RwLockReadGuard, Semaphore};
use tokio::time::{sleep, timeout};
use vtq::events;

use super::launcher::{Exit, Launcher, Serving, Started};
use super::overlap::Overlap;
use super::process::Role;
use super::sharing::Sharing;
use super::{Remote, State};
use crate::runner::log::Line;

/// The worker stops when this many replacements in a row fail to start. The pause between them doubles.
const MAX_FAILED_STARTS: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// A process that exits this soon without having had a job has failed to start.
const STARTUP: Duration = Duration::from_secs(1);
/// How long a replacement that has failed beside an old process waits for its end. The pause doubles.
const FIRST_OVERLAP_PAUSE: Duration = Duration::from_secs(1);
const MAX_OVERLAP_PAUSE: Duration = Duration::from_secs(16);
/// How long a seat stays empty after a conflict with the process of another seat, which may never end.
const CONFLICT_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub(super) struct Seat {
    pub(super) remote: Remote,
    pub(super) launcher: Launcher,
    pub(super) places: Arc<Semaphore>,
    /// Held for writing while an extra process cannot exist beside any other.
    pub(super) turn: Arc<RwLock<()>>,
}

impl Seat {
    /// Starts another process whenever the last one is outgoing. Stops the worker if none will start.
    pub(super) async fn keep_filled(self, mut serving: Serving) {
        let remote = &self.remote;
        let mut failed_ct = 0;
        loop {
            let started_at = Instant::now();
            serving.outgoing.cancelled().await;
            let old_id = serving.id;
            let has_ended = remote.with(old_id, |_| ()).is_none();
            let exit = if has_ended { serving.task.await.ok() } else { None };
            match exit {
                Some(Exit::Unused) if started_at.elapsed() < STARTUP => failed_ct += 1,
                // Otherwise, the next process first runs without a job, which shows whether the conflict was the cause.
                Some(Exit::Conflict) if remote.state().ports.survives_conflicts(Instant::now()) => {
                    self.wait_for_other_seat().await;
                }
                Some(Exit::Conflict) => {}
                _ => failed_ct = 0,
            }
            let place = self.take_place().await;
            remote.with(old_id, |process| process.has_successor = true);
            let (started, _turn) = match self.start(old_id, &mut failed_ct).await {
                Ok(started) => started,
                Err(why) => {
                    return remote.give_up(format!(
                        "{failed_ct} handler processes in a row have failed to start: {why}"
                    ));
                }
            };
            serving = self.launcher.serve(remote, started, place);
            remote.with(old_id, |process| remote.retire(process));
        }
    }

    /// Tries to start a replacement until too many starts have failed. The error is the last reason.
    async fn start(
        &self,
        old_id: u64,
        failed_ct: &mut u32,
    ) -> Result<(Started, RwLockReadGuard<'_, ()>), String> {
        let remote = &self.remote;
        let mut why = "it exits immediately".to_owned();
        let mut overlap_pause = FIRST_OVERLAP_PAUSE;
        while *failed_ct < MAX_FAILED_STARTS {
            if *failed_ct > 0 {
                sleep(FIRST_PAUSE * 2_u32.pow(*failed_ct - 1)).await;
            }
            self.avoid_conflict(old_id).await;
            let turn = self.turn.read().await;
            why = match self.launcher.start_another(remote, Role::Normal).await {
                Ok(started) => return Ok((started, turn)),
                Err(why) => why,
            };
            drop(turn);
            remote.state().is_recycling = false;
            remote.note_failed_start(&why);
            remote.0.outbox.changed.notify_one();
            // An old process may still have something that the new one needs, such as a port.
            let may_conflict = remote.state().overlaps.normal != Overlap::Works;
            if may_conflict {
                remote.with(old_id, |process| remote.retire(process));
            }
            remote.0.log.emit(Line::new(
                events::PROCESS_NOT_STARTED,
                format!("cannot replace a handler process: {why}"),
            ));
            let has_predecessor = |state: &State| {
                let mut processes = state.processes.iter();
                processes.any(|process| process.id == old_id || may_conflict && !process.accepts_calls())
            };
            if has_predecessor(&remote.state()) {
                let _ = timeout(overlap_pause, remote.until(|state| !has_predecessor(state))).await;
                overlap_pause = MAX_OVERLAP_PAUSE.min(2 * overlap_pause);
            } else if !self.wait_for_other_seat().await {
                *failed_ct += 1;
            }
        }
        Err(why)
    }

    /// Leaves the seat empty for a while if another seat holds an address that it needs. Returns whether one does.
    async fn wait_for_other_seat(&self) -> bool {
        let remote = &self.remote;
        let address = remote.state().contested_address();
        let Some(address) = address.filter(|_| self.launcher.seat_ct > 1) else { return false };
        let text = format!("running fewer than --processes: only one process can bind {address}");
        remote.0.log.emit(Line::new(events::PROCESS_NOT_STARTED, text));
        let _ = timeout(CONFLICT_PAUSE, remote.until(|state| !state.ports.is_held(&address))).await;
        true
    }

    /// Lets the old processes end first if a conflict would end the new one, and interrupt its jobs.
    async fn avoid_conflict(&self, old_id: u64) {
        let remote = &self.remote;
        let overlap = remote.state().overlaps.normal.clone();
        let (Overlap::Fails(address), 1) = (overlap, self.launcher.seat_ct) else { return };
        remote.with(old_id, |process| remote.retire(process));
        let has_only_extras =
            |state: &State| state.processes.iter().all(|process| process.role == Role::Extra);
        remote.until(|state| has_only_extras(state) && !state.ports.is_held(&address)).await;
    }

    async fn take_place(&self) -> Option<OwnedSemaphorePermit> {
        let is_routine = matches!(self.remote.0.sharing, Sharing::OnlyOne { .. });
        if self.places.available_permits() == 0 && !is_routine {
            let text = "cannot replace a handler process until a retired one has finished its jobs";
            self.remote.0.log.emit(Line::new(events::PROCESS_LIMIT, text));
        }
        self.places.clone().acquire_owned().await.ok()
    }
}
