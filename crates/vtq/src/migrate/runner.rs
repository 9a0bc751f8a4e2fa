//! Runs the steps of a migration on one database, and repeats those that another session has blocked.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures_util::future::{OptionFuture, join, join_all};
use tokio::time::sleep;
use tokio_postgres::Transaction;

use super::abandon::{ABANDON_AFTER, abandon_sql};
use super::functions::parse_definitions;
use super::history::{lock_sql, newest_known};
use super::limits;
use super::options::MigrateOptions;
use super::owner::Owner;
use super::report::MigrateReport;
use super::step::{self, LONG_WAIT, Next, SETTINGS, SHORT_WAIT, Step, WHAT};
use super::waits::Waits;
use crate::client::{CachingClient, Vtq};
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call;

const DEADLOCK_DETECTED: &str = "40P01";
const ADMIN_SHUTDOWN: &str = "57P01";
/// The pause after a lock timeout, in which the sends that have waited catch up. It doubles up to the maximum.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));
/// How often the tables are inspected. Queues that are created or renamed in the meantime need another round.
const MAX_PLANS: usize = 3;
/// How many queues are checked in one round trip. Their results must fit into a socket's buffer.
const PIPELINE: usize = 50;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Runner<'a> {
    vtq: &'a Vtq,
    client: CachingClient,
    options: &'a MigrateOptions,
    owner: Option<Owner>,
    waits: Waits<'a>,
    report: MigrateReport,
}

impl<'a> Runner<'a> {
    /// Uses a connection outside the pool: waiting for another migrator or a lock may exceed the statement limit.
    pub(super) async fn connect(vtq: &'a Vtq, options: &'a MigrateOptions) -> Result<Self> {
        parse_definitions();
        let (waits, report) = (Waits::new(vtq, options), MigrateReport::new(newest_known()));
        let client = vtq.session().await?;
        let owner = Owner::load(&client, options.is_pgmq_wanted).await?;
        Ok(Self { vtq, client, options, owner, waits, report })
    }

    pub(super) fn client(&self) -> &CachingClient {
        &self.client
    }

    pub(super) async fn run(&mut self) -> Result<MigrateReport> {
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
        for step in Step::CLOSING {
            if let Next::Steps(per_queue) = self.finish(&step).await? {
                let is_check = matches!(step, Step::RepairCatalog) && !self.report.installed_functions;
                let left = if is_check { self.check_queues(per_queue).await } else { per_queue };
                self.finish_all(left).await?;
            }
        }
        Ok(self.report.clone())
    }

    /// Repairs queues that probably need nothing, many in each round trip. Stops after an error, and returns the steps that are left.
    async fn check_queues(&mut self, mut steps: Vec<Step>) -> Vec<Step> {
        let mut failed = Vec::new();
        while !steps.is_empty() && failed.is_empty() {
            let some = steps.drain(..steps.len().min(PIPELINE)).collect();
            let work = self.client.begin();
            failed = self.pipeline(some).await;
            work.end();
        }
        failed.extend(steps);
        failed
    }

    /// Sends repairs without waiting for their results, and returns those that have failed.
    ///
    /// Each sends its statement and its COMMIT on its first poll, so each queue still has a separate transaction.
    async fn pipeline(&mut self, steps: Vec<Step>) -> Vec<Step> {
        let settings = format!("{}; {SHORT_WAIT}", self.client.local_settings());
        let Ok(tx) = self.client.start_transaction().await else { return steps };
        let repairs = steps.iter().map(|step| async {
            let mut report = MigrateReport::new(newest_known());
            let beginning = begin_step(&tx, &settings, self.owner.as_ref(), step);
            let (_, repaired) = join(beginning, step.run(&tx, false, &mut report)).await;
            repaired.map(|_| report.remarks)
        });
        let results = join_all(repairs).await;
        // The last chained transaction is empty.
        let _ = tx.rollback().await;
        let mut failed = Vec::new();
        for (step, result) in steps.into_iter().zip(results) {
            match result {
                Ok(remarks) => self.report.add_remarks(remarks),
                Err(_) => failed.push(step),
            }
        }
        failed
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
                (self.options.on_progress)(&format!("{} of {total} {}", total - left.len(), step.progress()));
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
            let (work, began) = (self.client.begin(), Instant::now());
            let done = match self.in_transaction(step).await {
                Ok((Next::Concurrently(statement), pid)) => {
                    self.build(step, &statement, pid).await.map(|()| None)
                }
                done => done.map(|(next, _)| Some(next)),
            };
            // After a timeout, an index build may still be waiting. Dropping the connection then cancels it.
            if !done.as_ref().is_err_and(|error| error.kind() == ErrorKind::Timeout && error.code().is_none())
            {
                work.end();
            }
            match done {
                Ok(None) => {}
                Ok(next) => {
                    self.waits.end();
                    return Ok(next);
                }
                Err(error) if error.is_lock_timeout() || error.code() == Some(DEADLOCK_DETECTED) => {
                    return Ok(None);
                }
                Err(error) if began.elapsed() >= ABANDON_AFTER && self.is_abandoned(&error).await => {
                    (self.options.on_progress)(
                        "the server has closed the connection; continuing on a new one",
                    );
                    self.client = self.vtq.session().await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns whether the server may have ended the session because this process stopped responding.
    async fn is_abandoned(&self, error: &Error) -> bool {
        error.code() != Some(ADMIN_SHUTDOWN)
            && error.kind() != ErrorKind::Timeout
            && self.client.batch_execute("").await.is_err()
    }

    /// Also returns the session's process ID. A pooler may use another session for each transaction.
    async fn in_transaction(&mut self, step: &Step) -> Result<(Next, i32)> {
        let failed = |error| Error::db(WHAT, &error);
        let tx = self.client.start_transaction().await.map_err(failed)?;
        let mut pid = 0;
        let observation = async {
            pid = call::value(&tx, WHAT, "SELECT pg_backend_pid()", &[]).await?;
            Err(self.waits.observe(pid).await)
        };
        let mut report = self.report.clone();
        let work = async {
            begin_step(&tx, LONG_WAIT, self.owner.as_ref(), step).await?;
            step.run(&tx, self.options.is_pgmq_wanted, &mut report).await
        };
        let next = tokio::select! {
            // The request for the process ID must precede the wait for a lock.
            biased;
            failure = observation => failure,
            next = work => next,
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
        let building = limits::run_unlimited(&self.client, statement);
        tokio::select! {
            built = building => match built.map_err(|error| Error::db(&what, &error)) {
                // The queue was dropped, which the next attempt finds.
                Err(error) if error.is_missing_relation() => Ok(()),
                built => built,
            },
            error = self.waits.supervise(pid, &what) => Err(error),
        }
    }
}

/// Configures a step's transaction in one round trip. Concurrent migrations take turns, and `settings` limits that wait.
async fn begin_step(tx: &Transaction<'_>, settings: &str, owner: Option<&Owner>, step: &Step) -> Result<()> {
    let statements =
        format!("{settings}; {SETTINGS}; {}; SELECT {}; {SHORT_WAIT}", abandon_sql(), lock_sql());
    let take_over = OptionFuture::from(owner.map(|owner| owner.take_over(tx, step)));
    let (locked, taken_over) = join(step::run(tx, &statements), take_over).await;
    locked.and(taken_over.unwrap_or(Ok(())))
}
