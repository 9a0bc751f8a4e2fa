//! Passes the worker's log to the application's logger. A line is kept until a process confirms it, because the most
//! important lines are about processes that are blocked or have crashed.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use chrono::{DateTime, Utc};
use tokio::sync::Notify;

use super::frame::Outbound;
use super::process::Process;
use crate::runner::log::{Line, MAX_PENDING_LINES};

#[derive(Debug, Default)]
pub(super) struct Outbox {
    state: Mutex<Lines>,
    /// Notified when there may be something to send.
    pub(super) changed: Notify,
    confirmed: Notify,
}

#[derive(Debug, Default)]
struct Lines {
    /// Each line has the time of its event, because it may have to wait for the next process.
    unconfirmed: VecDeque<(Line, DateTime<Utc>)>,
    /// The ID of the first unconfirmed line.
    first_id: u64,
    /// The process that has been sent lines, and how many of them are unconfirmed.
    process: u64,
    sent_ct: usize,
    /// The ID after the last line that was printed instead.
    printed_until: u64,
}

impl Outbox {
    /// Returns whether there was room for the line.
    pub(super) fn push(&self, line: &Line) -> bool {
        let mut state = self.lock();
        let has_room = state.unconfirmed.len() < MAX_PENDING_LINES;
        if has_room {
            state.unconfirmed.push_back((line.clone(), Utc::now()));
            self.changed.notify_one();
        }
        has_room
    }

    /// Sends the new lines. It changes the process only if no line would be logged twice, or if the process has ended.
    pub(super) fn send(&self, processes: &[Process]) {
        let mut state = self.lock();
        let current = processes.iter().find(|process| process.id == state.process && state.sent_ct > 0);
        if current.is_none() {
            state.sent_ct = 0;
        }
        let others = processes.iter().filter(|process| process.accepts_calls());
        let Some(process) = current.or(others.min_by_key(|process| !process.is_responsive())) else { return };
        for (id, (line, time)) in (state.first_id..).zip(&state.unconfirmed).skip(state.sent_ct) {
            process.writer.send(&Outbound::Log {
                id,
                time: *time,
                level: line.level.as_str(),
                event: line.event.name,
                text: &line.text(),
                fields: &line.fields,
            });
        }
        (state.process, state.sent_ct) = (process.id, state.unconfirmed.len());
    }

    /// Removes the lines up to this ID.
    pub(super) fn confirm(&self, id: u64) {
        let mut state = self.lock();
        while state.first_id <= id && state.sent_ct > 0 {
            state.unconfirmed.pop_front();
            (state.first_id, state.sent_ct) = (state.first_id + 1, state.sent_ct - 1);
        }
        self.confirmed.notify_one();
    }

    /// Completes when every line has been confirmed.
    pub(super) async fn emptied(&self) {
        while !self.lock().unconfirmed.is_empty() {
            self.confirmed.notified().await;
        }
    }

    /// Returns the unconfirmed lines that no earlier call has returned. They stay for the application's logger.
    pub(super) fn unprinted(&self) -> Vec<Line> {
        let mut state = self.lock();
        let printed_ct = state.printed_until.saturating_sub(state.first_id) as usize;
        state.printed_until = state.first_id + state.unconfirmed.len() as u64;
        state.unconfirmed.iter().skip(printed_ct).map(|(line, _)| line.clone()).collect()
    }

    /// Removes all lines, and returns those that are not printed yet.
    pub(super) fn take_all(&self) -> Vec<Line> {
        let lines = self.unprinted();
        let mut state = self.lock();
        state.sent_ct = 0;
        state.unconfirmed.clear();
        lines
    }

    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
