//! Runs the manual's table "How an attempt ends" for every kind of handler.

mod handler;
mod job;
pub(crate) mod rust;
mod table;

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use tokio::time::timeout;

pub(crate) use self::handler::Handler;
use self::job::{Ending, Job, Queue};
use self::table::{Cell, Meanwhile};

/// Orchestrators such as Kubernetes kill a process this long after they have asked it to stop.
const KILL_AFTER: Duration = Duration::from_secs(30);

pub(crate) async fn attempts_end_as_the_manual_says(handler: Handler) {
    let queue = Queue::new().await;
    // No handler outlasts this grace period, and the short heartbeat notices a lost lease early.
    let flags = ["--drain-timeout=100ms", "--grace=80000ms", "--heartbeat=200ms"];
    let mut worker = handler.start(queue.url(), &flags).await;
    let mut runs = Vec::new();

    for meanwhile in Meanwhile::ALL {
        let cells: Vec<Cell> = table::column(meanwhile).filter(|cell| handler.can_run(cell)).collect();
        let jobs = start(&queue, &cells).await;
        match meanwhile {
            Meanwhile::Nothing | Meanwhile::Timeout => {}
            Meanwhile::Cancel => queue.cancel(&jobs).await,
            Meanwhile::LostLease => queue.redeliver(&jobs).await,
            Meanwhile::Shutdown => kill(worker.process.pid(), Signal::SIGTERM).unwrap(),
        }
        finish(&queue, &cells, &jobs).await;
        runs.extend(cells.into_iter().zip(jobs));
    }
    worker.process.exit().await;

    let mut wrong = Vec::new();
    for (cell, job) in runs {
        let (expected, actual) = (handler.expected(&cell), queue.result(&job, cell.meanwhile).await);
        if actual != expected {
            wrong.push(format!("{cell:?} is \"{actual}\""));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Starts a job for each cell. Those that watch for a cancellation start last, so that they also time out last.
async fn start(queue: &Queue, cells: &[Cell]) -> Vec<Job> {
    let mut jobs = Vec::new();
    for watches in [false, true] {
        let started_ct = jobs.len();
        for cell in cells.iter().filter(|cell| cell.watches == watches) {
            jobs.push(queue.send(cell.ending, watches, cell.meanwhile == Meanwhile::Timeout).await);
        }
        for job in &mut jobs[started_ct..] {
            queue.wait_for_start(job).await;
        }
    }
    jobs
}

/// Lets the handlers end once they are cancelled. A crash comes last, because it can end the others' process.
async fn finish(queue: &Queue, cells: &[Cell], jobs: &[Job]) {
    for (cell, job) in cells.iter().zip(jobs) {
        if cell.watches && cell.meanwhile != Meanwhile::Nothing {
            job.wait_for("cancelled").await;
        }
    }
    for is_crash in [false, true] {
        let ending = || cells.iter().zip(jobs).filter(|(cell, _)| (cell.ending == Ending::Crash) == is_crash);
        ending().for_each(|(_, job)| job.let_end());
        for (cell, job) in ending() {
            queue.wait_for_end(job, cell.meanwhile).await;
        }
    }
}

pub(crate) async fn default_worker_releases_long_jobs_before_it_is_killed(handler: Handler) {
    let queue = Queue::new().await;
    let mut worker = handler.start(queue.url(), &[]).await;
    let mut jobs = Vec::new();
    for watches in [false, true] {
        // Nothing lets these jobs end.
        jobs.push(queue.send(Ending::Success, watches, false).await);
    }
    for job in &jobs {
        job.wait_for("started").await;
    }

    kill(worker.process.pid(), Signal::SIGTERM).unwrap();
    let _ = timeout(KILL_AFTER, worker.process.exit()).await;
    drop(worker);

    for job in &jobs {
        assert_eq!(queue.result(job, Meanwhile::Shutdown).await, "Released");
    }
}
