//! Measures the resident memory of a process group. Its leader is often only the shell that has started the handler.

use std::time::{Duration, Instant};

use nix::unistd::{Pid, getpgid};
use tokio::process::Command;

use crate::runner::memory::Meter;

/// The least time between two searches for the group's members, each of which lists all processes.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct GroupMemory {
    group: u32,
    members: Vec<Meter>,
    searched_at: Option<Instant>,
}

impl GroupMemory {
    pub(super) fn new(group: u32) -> Self {
        Self { group, members: Vec::new(), searched_at: None }
    }

    /// Returns the total in MiB. It omits members that were just measured, so a limit may be noticed a little late.
    pub(super) async fn measure(&mut self) -> u64 {
        if self.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL) {
            let pids = all_processes().await.unwrap_or_default();
            self.members = pids.into_iter().filter(|pid| self.contains(*pid)).map(Meter::new).collect();
            self.searched_at = Some(Instant::now());
        }
        let mut total = 0;
        for member in &mut self.members {
            total += member.measure().await.unwrap_or_default();
        }
        total
    }

    fn contains(&self, pid: u32) -> bool {
        getpgid(Some(Pid::from_raw(pid.cast_signed())))
            .is_ok_and(|group| group.as_raw() == self.group.cast_signed())
    }
}

async fn all_processes() -> Option<Vec<u32>> {
    if cfg!(target_os = "linux") {
        let entries = std::fs::read_dir("/proc").ok()?.flatten();
        return Some(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect());
    }
    let listed = Command::new("ps").args(["-A", "-o", "pid="]).output().await.ok()?;
    Some(
        String::from_utf8_lossy(&listed.stdout)
            .split_whitespace()
            .filter_map(|pid| pid.parse().ok())
            .collect(),
    )
}
