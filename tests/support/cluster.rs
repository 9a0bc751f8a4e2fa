//! Clusters that tests may break.

use nix::sys::signal::{Signal, kill};
use nix::sys::statvfs::statvfs;
use nix::unistd::Pid;
use vtq_dev::{Builder, Cluster};

use crate::database::connect;

/// Starts a cluster of the test's own, for tests that restart, promote or kill the server; options as in `options`.
///
/// It is empty: [`install`](crate::install) puts the schema into one of its databases. Its methods block, so a test
/// whose connections must be served meanwhile needs `#[tokio::test(flavor = "multi_thread")]`.
///
/// # Panics
/// If it does not start.
pub fn own_cluster(options: impl FnOnce(Builder) -> Builder) -> Cluster {
    options(builder()).start().expect("a cluster of the test's own")
}

/// Keeps the cluster in memory if there is room. Each test copies about 300 files, which is slow on a journaling file system.
pub(crate) fn builder() -> Builder {
    const MEMORY: &str = "/dev/shm";
    const ROOM: u128 = 6 << 30;
    let free = statvfs(MEMORY)
        .map_or(0, |size| u128::from(size.blocks_available()) * u128::from(size.fragment_size()));
    let mut builder = Cluster::builder().fetch_if_missing();
    // See tests/coverage/run.
    if let Ok(library) = std::env::var("VTQ_TEST_PRELOAD") {
        builder = builder.setting("shared_preload_libraries", &library);
    }
    if free >= ROOM { builder.base_dir(MEMORY) } else { builder }
}

/// A server whose processes are suspended until this is dropped. Its connections stay open, and new ones are accepted.
#[derive(Debug)]
pub struct Frozen(Vec<Pid>);

impl Frozen {
    /// Suspends a cluster of the test's own.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn new(cluster: &Cluster) -> Self {
        let client = connect(&cluster.url()).await;
        let mut frozen = Self(vec![Pid::from_raw(cluster.pid().expect("a running server") as i32)]);
        frozen.signal(Signal::SIGSTOP);
        let sessions = client.query("SELECT pid FROM pg_stat_activity", &[]).await.expect("the sessions");
        frozen.0.extend(sessions.iter().map(|row| Pid::from_raw(row.get(0))));
        frozen.signal(Signal::SIGSTOP);
        frozen
    }

    fn signal(&self, signal: Signal) {
        for pid in &self.0 {
            // A session may have ended.
            let _ = kill(*pid, signal);
        }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.signal(Signal::SIGCONT);
    }
}
