//! Runs the steps of a migration on one database, and repeats those that another session has blocked.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::history::{LOCK, newest_known};
use super::options::MigrateOptions;
use super::report::MigrateReport;
use super::step::{self, LONG_WAIT, Next, SHORT_WAIT, Step, WHAT};
use super::waits::Waits;
use crate::client::{CachingClient, Vtq};
use crate::error::{Error, Result};
use crate::sql::call;

const DEADLOCK_DETECTED: &str = "40P01";
const SETTINGS: &str = "SET LOCAL check_function_bodies = off; SET LOCAL client_min_messages = warning";
/// The pause after a lock timeout, in which the sends that have waited catch up. It doubles up to the maximum.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));
/// How often the tables are inspected. Queues that are created or renamed in the meantime need another round.
const MAX_PLANS: usize = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Runner<'a> {
    client: &'a mut CachingClient,
    options: &'a MigrateOptions,
    waits: Waits<'a>,
    report: MigrateReport,
}

impl<'a> Runner<'a> {
    pub(super) fn new(vtq: &'a Vtq, client: &'a mut CachingClient, options: &'a MigrateOptions) -> Self {
        Self { client, options, waits: Waits::new(vtq, options), report: MigrateReport::new(newest_known()) }
    }

    pub(super) async fn run(mut self) -> Result<MigrateReport> {
        for _ in 0..MAX_PLANS {
            let Next::Plan { tables, migrations } = self.finish(&Step::Plan).await? else { break };
            for step in &migrations {
                self.finish(step).await?;
            }
            if tables.is_empty() {
                break;
            }
            (self.options.on_progress)(&format!("changing the tables of queues in {} steps", tables.len()));
            self.finish_all(tables).await?;
        }
        self.finish(&Step::Install).await?;
        if let Next::Steps(repairs) = self.finish(&Step::RepairCatalog).await? {
            self.finish_all(repairs).await?;
        }
        self.finish(&Step::TransferOwnership).await?;
        Ok(self.report)
    }

    /// Repeats a step until it succeeds.
    async fn finish(&mut self, step: &Step) -> Result<Next> {
        let mut pause = PAUSES.0;
        loop {
            match self.attempt(step).await? {
                Some(next) => return Ok(next),
                None => self.give_way(step, &mut pause).await?,
            }
        }
    }

    /// Runs the steps of many tables. The steps of a blocked table wait until the others have had their turn.
    async fn finish_all(&mut self, steps: Vec<Step>) -> Result<()> {
        let (total, mut left) = (steps.len(), VecDeque::from(steps));
        let (mut pause, mut reported_at) = (PAUSES.0, Instant::now());
        while let Some(step) = left.pop_front() {
            if self.attempt(&step).await?.is_none() {
                self.give_way(&step, &mut pause).await?;
                let same_ct = left
                    .iter()
                    .take_while(|other| other.table().is_some() && other.table() == step.table())
                    .count();
                left.push_front(step);
                left.rotate_left(same_ct + 1);
                continue;
            }
            pause = PAUSES.0;
            if reported_at.elapsed() >= PROGRESS_INTERVAL {
                reported_at = Instant::now();
                let what =
                    if step.table().is_some() { "table changes are done" } else { "queues are checked" };
                (self.options.on_progress)(&format!("{} of {total} {what}", total - left.len()));
            }
        }
        Ok(())
    }

    async fn give_way(&mut self, step: &Step, pause: &mut Duration) -> Result<()> {
        self.waits.go_on(&step.describe())?;
        sleep(*pause).await;
        *pause = (*pause * 2).min(PAUSES.1);
        Ok(())
    }

    /// Returns `None` if another session has blocked the step.
    async fn attempt(&mut self, step: &Step) -> Result<Option<Next>> {
        loop {
            let done = match self.in_transaction(step).await {
                Ok((Next::Concurrently(statement), pid)) => match self.build(step, &statement, pid).await {
                    Ok(()) => continue,
                    Err(error) => Err(error),
                },
                done => done,
            };
            return match done {
                Err(error) if error.is_lock_timeout() || error.code() == Some(DEADLOCK_DETECTED) => Ok(None),
                done => done.inspect(|_| self.waits.end()).map(|(next, _)| Some(next)),
            };
        }
    }

    /// Also returns the session's process ID. A pooler may use another session for each transaction.
    async fn in_transaction(&mut self, step: &Step) -> Result<(Next, i32)> {
        let failed = |error| Error::db(WHAT, &error);
        let tx = self.client.start_transaction().await.map_err(failed)?;
        let pid = call::value(&tx, WHAT, "SELECT pg_backend_pid()", &[]).await?;
        let mut report = self.report.clone();
        let work = async {
            // Concurrent migrations take turns.
            step::run(
                &tx,
                &format!("{SETTINGS}; {LONG_WAIT}; SELECT pg_advisory_xact_lock({LOCK}); {SHORT_WAIT}"),
            )
            .await?;
            step.run(&tx, self.options.is_pgmq_wanted, &mut report).await
        };
        let next = tokio::select! {
            next = work => next,
            error = self.waits.observe(pid) => Err(error),
        };
        match next {
            Ok(Next::Plan { .. }) => tx.rollback().await.map_err(failed)?,
            Ok(_) => tx.commit().await.map_err(failed)?,
            // The locks must be released before the pause.
            Err(_) => drop(tx.rollback().await),
        }
        next.inspect(|_| self.report = report).map(|next| (next, pid))
    }

    /// Builds an index while the table is in use. This waits for all older transactions, but blocks none.
    async fn build(&mut self, step: &Step, statement: &str, pid: i32) -> Result<()> {
        let what = step.describe();
        (self.options.on_progress)(&format!("starting to {what} without blocking writes"));
        tokio::select! {
            built = self.client.batch_execute(statement) => match built.map_err(|error| Error::db(&what, &error)) {
                // The queue was dropped, which the next attempt finds.
                Err(error) if error.is_missing_relation() => Ok(()),
                built => built,
            },
            error = self.waits.supervise(pid, &what) => Err(error),
        }
    }
}
