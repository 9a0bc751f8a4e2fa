//! What the server's processes have used of the CPU, where this process can see them: on the same Linux host.

use std::collections::HashMap;
use std::time::Duration;

use crate::process::{children, stat};

/// The tolerance between a backend's start time in /proc and the one that PostgreSQL reports.
const SLACK_SECONDS: f64 = 3.0;
/// How often the sum is retried if a process exits during it. The last sum is accepted regardless.
const TRIES: usize = 10;

/// The processes of a server.
#[derive(Debug)]
pub struct Server {
    postmaster: u32,
    /// The CPU time of each benchmark backend, including those that have exited.
    seen: HashMap<u32, Seen>,
}

/// The CPU time of a backend at its first and its latest sample.
#[derive(Debug, Clone, Copy)]
struct Seen {
    first: Duration,
    last: Duration,
}

impl Server {
    /// Identifies a server by the process id of its postmaster.
    pub fn new(postmaster: u32) -> Self {
        Self { postmaster, seen: HashMap::new() }
    }

    /// Finds the server from the process id and start time of a backend. Returns `None` if no local process matches, as
    /// happens with a remote server, a container or a pooler.
    pub fn find(backend: u32, backend_started: f64) -> Option<Self> {
        let backend = stat(backend).filter(|backend| backend.name.starts_with("postgres"))?;
        let is_it = (backend.started.as_secs_f64() - backend_started).abs() < SLACK_SECONDS;
        (is_it && stat(backend.parent)?.name.starts_with("postgres")).then(|| Self::new(backend.parent))
    }

    /// Samples the CPU time of the benchmark's backends. Set `begins` before the run starts, to exclude the time used
    /// so far. A backend that is first seen later counts in full.
    pub fn look(&mut self, backends: &[i32], begins: bool) {
        for backend in backends {
            let backend = backend.unsigned_abs();
            let Some(stat) = stat(backend).filter(|stat| stat.parent == self.postmaster) else {
                continue;
            };
            let first = if begins { stat.used } else { Duration::ZERO };
            self.seen.entry(backend).or_insert(Seen { first, last: first }).last = stat.used;
        }
    }

    /// What the bench's own backends have used since they were first seen.
    pub fn own(&self) -> Duration {
        self.seen.values().map(|seen| seen.last.saturating_sub(seen.first)).sum()
    }

    /// What all processes of the server have ever used, those included that have ended.
    ///
    /// Autovacuum, checkpoints and the WAL writer are in it: a queue that makes work for them pays for it.
    pub fn all(&self) -> Option<Duration> {
        let mut total = Duration::ZERO;
        for _ in 0..TRIES {
            let postmaster = stat(self.postmaster)?;
            let living: Duration =
                children(self.postmaster)?.into_iter().filter_map(stat).map(|stat| stat.used).sum();
            total = postmaster.used + postmaster.children + living;
            // A child that has ended meanwhile has passed its time on to the postmaster, and may have been missed.
            if stat(self.postmaster)?.children == postmaster.children {
                break;
            }
        }
        Some(total)
    }
}

/// Returns the CPU time of this process.
pub fn this_process() -> Option<Duration> {
    stat(std::process::id()).map(|stat| stat.used)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn cpu_time_of_an_exited_child_is_counted() {
        let own = Server::new(std::process::id());
        let before = own.all().unwrap();

        let work = "i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done";
        let status = std::process::Command::new("sh").args(["-c", work]).status();

        assert!(status.unwrap().success());
        assert!(own.all().unwrap() > before + Duration::from_millis(20));
    }

    #[test]
    fn other_process_is_not_mistaken_for_a_backend() {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs_f64();

        assert!(Server::find(std::process::id(), now).is_none());
        assert!(Server::find(0, now).is_none());
    }
}
