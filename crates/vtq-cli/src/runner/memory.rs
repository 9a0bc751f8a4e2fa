//! Measures the resident memory of a handler process.

use std::time::{Duration, Instant};

/// The least time between two measurements. Without `/proc`, each one starts a process.
const INTERVAL: Duration = Duration::from_millis(if cfg!(target_os = "linux") { 5 } else { 1000 });

#[derive(Debug)]
pub(super) struct Meter {
    pid: u32,
    measured_at: Option<Instant>,
}

impl Meter {
    pub(super) fn new(pid: u32) -> Self {
        Self { pid, measured_at: None }
    }

    /// Returns the memory in MiB, unless it was just measured or the process has exited.
    pub(super) async fn measure(&mut self) -> Option<u64> {
        if self.measured_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return None;
        }
        self.measured_at = Some(Instant::now());
        let text = if cfg!(target_os = "linux") {
            let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
            status.split_once("VmRSS:")?.1.to_owned()
        } else {
            let ps =
                tokio::process::Command::new("ps").args(["-o", "rss=", "-p", &self.pid.to_string()]).output();
            String::from_utf8(ps.await.ok()?.stdout).ok()?
        };
        Some(text.split_whitespace().next()?.parse::<u64>().ok()? / 1024)
    }
}
