//! Runs a history: sends each step to the database, applies the rules to its result, and checks the invariants.

use std::collections::BTreeSet;

use tokio_postgres::Error;

use super::batches::{Ended, check_finished};
use super::database::{Database, Response, Running, describe};
use super::generator::Setup;
use super::jobs;
use super::rules::{Check, may_miss_queue};
use super::statement::{Statement, options_json};
use super::step::{Call, Filter, Isolation, Outcome, Reader, Request, SESSIONS, Session, Step};
use super::transactions::Transactions;
use super::world::{HOUR, Id, Message, NAMES, Options, Queue, Span, Time};

/// Milliseconds per step. The steps of a history stay far below the half hour at which deadlines fall.
pub(super) const STEP: Time = 10;

/// A history stays within the day for which undo data is kept.
const MAX_HOURS: Time = 16;

/// Stands among the functions that have written if two statements have waited at the same time.
pub(super) const SEVERAL_WAITS: &str = "several_waits";

/// A statement that was sent.
struct Pending {
    session: Session,
    statement: Statement,
    function: String,
    running: Running,
    is_autocommit: bool,
    has_waited: bool,
    /// The previous batch of the same operation, if nothing else has changed the queues since its first batch.
    undisturbed_batch_ct: Option<usize>,
}

/// The last batch of a `cancel_all` or `move_all` that has not finished.
struct Paging {
    next: Statement,
    undisturbed_batch_ct: Option<usize>,
    write_ct: usize,
}

pub(super) struct History<'a> {
    database: &'a Database,
    setup: &'a Setup,
    pub(super) transactions: Transactions,
    pub(super) now: Time,
    /// The statements that are waiting, or have not been resumed yet.
    blocked: Vec<Pending>,
    /// For each of `NAMES`, the queue that may take it while transactions are open.
    name_owners: [Queue; NAMES.len()],
    observed_names: Vec<&'static str>,
    /// Whether the invariants were checked after the previous step.
    is_checked: bool,
    /// The values of `write_ct` and `commit_ct` at the last check.
    checked_counts: (usize, usize),
    paging: [Option<Paging>; SESSIONS.len()],
    /// Counts the events that may have changed what a session sees.
    write_ct: usize,
    /// For each queue, its messages, its options and the hour at the last inspection.
    inspected: [Option<(Vec<Message>, Options, Time)>; 2],
    ended_batches: Ended,
    /// The history so far, as SQL.
    pub(super) transcript: Vec<String>,
    /// The functions that have changed a row, and the situations that have occurred.
    pub(super) writers: BTreeSet<String>,
}

impl<'a> History<'a> {
    pub(super) async fn start(database: &'a mut Database, setup: &'a Setup) -> Self {
        let options = setup.options;
        let json = options_json(options, setup);
        database.reset(&json, setup.marks, setup.has_pgmq).await;
        Self {
            database,
            setup,
            transactions: Transactions::new(options),
            now: 0,
            blocked: Vec::new(),
            name_owners: [Queue::Main, Queue::Other, Queue::Main, Queue::Other],
            observed_names: NAMES[..2].to_vec(),
            is_checked: true,
            checked_counts: (0, 0),
            paging: Default::default(),
            write_ct: 0,
            inspected: [None, None],
            ended_batches: Ended::default(),
            transcript: vec![format!(
                "SELECT vtq.create_queue(q, '{json}') FROM unnest('{{q,other}}'::text[]) AS q;"
            )],
            writers: BTreeSet::new(),
        }
    }

    pub(super) fn is_blocked(&self, session: Session) -> bool {
        self.blocked.iter().any(|pending| pending.session == session)
    }

    /// Whether a queue may be renamed to this name. A name passes to the other queue only while no transaction is open,
    /// because the model could not tell which queue an earlier statement or snapshot means by it.
    pub(super) fn may_take(&self, queue: Queue, name: &str) -> bool {
        let is_own = NAMES.iter().zip(self.name_owners).any(|(n, owner)| *n == name && owner == queue);
        is_own
            || self.transactions.open_ct() == 0
                && self.transactions.committed.entry(queue.opposite()).name != name
    }

    pub(super) fn has_next_batch(&self, session: Session) -> bool {
        self.paging[session].is_some()
    }

    /// Runs a step, or skips it if it does not apply to the current state.
    pub(super) async fn step(&mut self, step: &Step) -> Result<(), String> {
        self.now += STEP;
        let is_one_statement = self.is_checked && self.blocked.is_empty() && !matches!(step, Step::Commit(_));
        let is_open = |session| self.transactions.is_open(session) && !self.is_blocked(session);
        match *step {
            Step::Begin(session, isolation) if !self.transactions.is_open(session) => {
                self.begin(session, isolation).await;
            }
            Step::Commit(session) if is_open(session) => self.commit(session).await?,
            Step::Rollback(session) if is_open(session) => self.roll_back(session).await,
            Step::Call(_, _, Call::Maintain | Call::Import { .. }) if self.transactions.open_ct() > 0 => {
                return Ok(());
            }
            // A worker has no transaction. It answers requests without locking their messages, which may then move.
            Step::Call(session, _, Call::Handle { ref request, is_engine: true, .. })
                if self.transactions.is_open(session)
                    || !request.ends_delivery() && self.transactions.active_ct() > 0 =>
            {
                return Ok(());
            }
            // The call also names messages that still exist. None must be cancelled before it sees them.
            Step::Call(session, _, Call::DropSteps)
                if self.transactions.has_snapshot(session) || self.transactions.is_queue_locked() =>
            {
                return Ok(());
            }
            Step::Call(_, queue, Call::RenameQueue(name)) if !self.may_take(queue, name) => return Ok(()),
            Step::Call(session, queue, ref call) if !self.is_blocked(session) => {
                let view = self.transactions.view(session);
                let Some(statement) = Statement::new(queue, call.clone(), &view, self.now) else {
                    return Ok(());
                };
                self.call(session, statement, Some(0)).await?;
            }
            Step::NextBatch(session) if !self.is_blocked(session) => {
                let Some(paging) = self.paging[session].take() else { return Ok(()) };
                let batch_ct = paging.undisturbed_batch_ct.filter(|_| paging.write_ct == self.write_ct);
                let entries = self.transactions.view(session).entries;
                self.call(session, Statement { started_at: self.now, entries, ..paging.next }, batch_ct)
                    .await?;
            }
            // While a statement waits, the hour does not change. So the model knows which messages it considers due.
            Step::PassHour if self.blocked.is_empty() && self.now < MAX_HOURS * HOUR => {
                self.pass_hour().await
            }
            Step::Restore if self.transactions.open_ct() == 0 => {
                self.transactions.record_unseen_commit();
                self.transcript.push("-- The database is dumped and restored.".into());
                self.write_ct += 1;
                if let Some(remark) = self.database.restore().await.first() {
                    return Err(format!("a complete restore needed a repair\n{remark}"));
                }
            }
            Step::Await if self.transactions.active_ct() == 0 => {
                self.transactions.record_unseen_commit();
                self.transcript.push("SELECT model.await();".into());
                self.database.set_clock(self.now).await;
                self.database
                    .observer
                    .batch_execute("SELECT model.await()")
                    .await
                    .map_err(|e| describe(&e))?;
            }
            _ => return Ok(()),
        }
        self.resume().await?;
        // The checks would wait for the lock.
        self.is_checked = !self.transactions.is_queue_locked();
        // They take most of the time, so histories with steps check only after a commit that may have changed something.
        let counts = (self.write_ct, self.transactions.commit_ct);
        self.is_checked &= !self.setup.has_steps
            || counts.0 != self.checked_counts.0
                && counts.1 >= self.checked_counts.1 + self.setup.commits_per_check;
        if !self.transactions.is_queue_locked() && self.observed_names != self.transactions.committed.names()
        {
            self.observed_names = self.transactions.committed.names();
            self.database.observe(&self.observed_names).await;
        }
        if !self.is_checked {
            return Ok(());
        }
        self.checked_counts = counts;
        if self.setup.has_members {
            let observed = self.database.batches().await;
            self.ended_batches.check(&self.transactions.committed, &observed, is_one_statement)?;
        }
        if !self.transactions.committed.steps.is_empty() {
            jobs::check(&self.transactions.committed, &self.database.steps().await, self.now)?;
        }
        self.check_invariants().await
    }

    /// Commits the open transactions, and checks that reading and acknowledging empties both queues.
    pub(super) async fn drain(&mut self) -> Result<(), String> {
        while self.transactions.open_ct() > 0 {
            for session in 0..SESSIONS.len() {
                self.step(&Step::Commit(session)).await?;
            }
        }
        for queue in Queue::ALL {
            if !self.transactions.committed.entry(queue).exists {
                self.step(&Step::Call(0, queue, Call::CreateQueue)).await?;
            }
        }
        self.transcript.push("-- Draining the queues.".into());
        self.drain_children().await?;
        self.wake_by_signals().await?;
        // The leases expire, which shows whether their messages would be delivered again.
        self.pass_hour().await;
        let mut idle_hours = 0;
        for round in 0.. {
            let Some(queue) =
                Queue::ALL.into_iter().find(|q| self.transactions.committed.queued(*q).count() > 0)
            else {
                break;
            };
            let write_ct = self.write_ct;
            self.step(&Step::Call(0, queue, Call::Read { reader: Reader::Client, qty: 100 })).await?;
            let world = &self.transactions.committed;
            let ns: Vec<i64> = world
                .queued(queue)
                .filter(|m| m.is_in_flight(Span::at(self.now)))
                .map(|m| m.payload.n)
                .collect();
            let is_paused = world.queued(queue).any(|m| world.is_paused(m));
            if !ns.is_empty() {
                self.step(&Step::Call(0, queue, Call::Settle { ns, outcome: Outcome::Ack, is_stale: false }))
                    .await?;
            } else if is_paused {
                let purge = Call::PurgeAll { filter: Filter::All, qty: 100, operation: -1 - round };
                self.step(&Step::Call(0, queue, purge)).await?;
            }
            if self.write_ct == write_ct {
                // No delay is longer than two hours.
                if idle_hours == 3 {
                    return Err(format!("messages of {queue} are never delivered"));
                }
                idle_hours += 1;
                self.pass_hour().await;
            } else if round > 1000 {
                return Err(format!("{queue} does not become empty"));
            }
        }
        if self.setup.has_members {
            for queue in Queue::ALL {
                self.step(&Step::Call(0, queue, Call::Sweep)).await?;
            }
            check_finished(&self.transactions.committed, &self.database.batches().await)?;
        }
        if !self.transactions.committed.steps.is_empty() {
            let names = self.transactions.committed.names();
            let row = self.database.observer.query_one("SELECT model.orphan_ct($1)", &[&names]).await;
            if row.map_err(|error| describe(&error))?.get::<_, i64>(0) > 0 {
                return Err("steps remain after all messages are gone".into());
            }
        }
        Ok(())
    }

    /// Checks that sweeps remove all orphans. Then completes the children that can run, and checks that their parents learn of it.
    async fn drain_children(&mut self) -> Result<(), String> {
        if self.transactions.committed.steps.values().all(|step| step.unfinished_batch().is_none()) {
            return Ok(());
        }
        self.sweep_all().await?;
        jobs::check_no_orphans(&self.transactions.committed)?;
        for queue in Queue::ALL {
            self.step(&Step::Call(0, queue, Call::Read { reader: Reader::Client, qty: 100 })).await?;
            let world = &self.transactions.committed;
            let children =
                world.queued(queue).filter(|m| m.batch.and_then(|b| world.step_of_batch(b)).is_some());
            let ns: Vec<i64> = children.filter(|m| m.lease.is_some()).map(|m| m.payload.n).collect();
            for n in ns.into_iter().rev() {
                let ack = Call::Settle { ns: vec![n], outcome: Outcome::AckOne, is_stale: false };
                self.step(&Step::Call(0, queue, ack)).await?;
            }
        }
        self.sweep_all().await?;
        let world = self.transactions.committed.clone();
        let parents = world.messages.values().filter(|m| world.drained_steps(m.job).next().is_some());
        for parent in parents.filter(|m| m.lease.is_some()) {
            let (ns, request) = (vec![parent.payload.n], Request::Load);
            let load = Call::Handle { ns, request, is_engine: false, is_stale: false };
            self.step(&Step::Call(0, parent.id.0, load)).await?;
        }
        jobs::check_children_ended(&self.transactions.committed, self.now)
    }

    /// Sweeps until that changes nothing. One sweep may remove the last child of a batch that the other has checked.
    async fn sweep_all(&mut self) -> Result<(), String> {
        loop {
            let write_ct = self.write_ct;
            for queue in Queue::ALL {
                self.step(&Step::Call(0, queue, Call::Sweep)).await?;
            }
            if self.write_ct == write_ct {
                return Ok(());
            }
        }
    }

    /// Signals each job that waits for a signal, by an earlier ID if it has one. The rules check that it wakes.
    async fn wake_by_signals(&mut self) -> Result<(), String> {
        let world = self.transactions.committed.clone();
        for message in world.messages.values() {
            let Some(name) = world.awaited_signal(message) else { continue };
            let n = message.job.n;
            let former = world.former.iter().find(|(_, former)| former.job.n == n).map(|(id, _)| id.0);
            let signal = Call::Signal { n, is_former: former.is_some(), name, value: 0 };
            self.step(&Step::Call(0, former.unwrap_or(message.id.0), signal)).await?;
        }
        Ok(())
    }

    /// Ends all transactions, so that the database can be used again.
    pub(super) async fn close(&mut self) {
        for pending in self.blocked.drain(..) {
            self.database.cancel(pending.session, pending.running).await;
        }
        for session in (0..SESSIONS.len()).filter(|session| self.transactions.is_open(*session)) {
            self.database.run(session, "ROLLBACK").await.unwrap();
        }
    }

    /// Continues the statements that no longer wait, one at a time. Every other step begins with the one that waited least.
    async fn resume(&mut self) -> Result<(), String> {
        loop {
            let mut free = Vec::new();
            for (index, pending) in self.blocked.iter().enumerate() {
                if self.database.blockers(pending.session).await.is_empty() {
                    free.push(index);
                }
            }
            let next = if self.now / STEP % 2 == 0 { free.first() } else { free.last() };
            let Some(&index) = next else { return Ok(()) };
            let pending = self.blocked.remove(index);
            self.wait_for(pending).await?;
        }
    }

    fn log(&mut self, session: Session, line: &str) {
        self.transcript.push(format!("/* {} */ {line}", SESSIONS[session]));
    }

    async fn pass_hour(&mut self) {
        self.now += HOUR;
        self.write_ct += 1;
        self.database.set_clock(self.now).await;
        self.transcript.push("-- An hour passes.".into());
    }

    async fn begin(&mut self, session: Session, isolation: Isolation) {
        let sql = match isolation {
            Isolation::ReadCommitted => "BEGIN;",
            Isolation::RepeatableRead => "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT;",
            Isolation::Serializable => "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT;",
        };
        self.log(session, sql);
        self.database.run(session, sql).await.unwrap();
        self.transactions.begin(session, isolation, self.now);
    }

    async fn commit(&mut self, session: Session) -> Result<(), String> {
        self.log(session, "COMMIT;");
        self.write_ct += 1;
        match self.database.run(session, "COMMIT").await {
            Ok(()) => self.transactions.commit(session, self.now),
            Err(error) => {
                self.expect_conflict(session, &error)?;
                self.roll_back(session).await;
            }
        }
        Ok(())
    }

    async fn roll_back(&mut self, session: Session) {
        self.log(session, "ROLLBACK;");
        self.write_ct += 1;
        self.database.run(session, "ROLLBACK").await.unwrap();
        self.transactions.roll_back(session);
    }

    async fn call(
        &mut self,
        session: Session,
        statement: Statement,
        batch_ct: Option<usize>,
    ) -> Result<(), String> {
        let is_autocommit = !self.transactions.is_open(session);
        if is_autocommit {
            self.transactions.begin(session, Isolation::ReadCommitted, self.now);
        }
        self.transactions.start_statement(session, statement.call.locks_queue());
        if let Call::RenameQueue(name) = statement.call {
            self.name_owners[NAMES.iter().position(|n| *n == name).unwrap()] = statement.queue;
        }
        let sql = statement.sql(self.setup, &self.transactions.view(session));
        let role = statement.purpose().filter(|_| self.setup.uses_roles);
        let role = role.map(|role| format!("{role}{}", if self.setup.has_members { "_batch" } else { "" }));
        let role = role.as_deref();
        let set_role = role.map_or(String::new(), |role| format!("SET ROLE {role}; "));
        let reset_role = if role.is_some() { " RESET ROLE;" } else { "" };
        self.log(session, &format!("{set_role}SELECT * FROM {sql};{reset_role}"));
        let running = self.database.send(session, &sql, role, self.now);
        let undisturbed_batch_ct = batch_ct;
        self.wait_for(Pending {
            session,
            statement,
            function: sql[..sql.find('(').unwrap()].to_owned(),
            running,
            is_autocommit,
            has_waited: false,
            undisturbed_batch_ct,
        })
        .await
    }

    async fn wait_for(&mut self, mut pending: Pending) -> Result<(), String> {
        let session = pending.session;
        match self.database.response(session, &mut pending.running).await {
            Some(Ok(response)) => return self.complete(pending, response),
            Some(Err(error)) => {
                let visibility = self.transactions.visibility(session, pending.has_waited);
                match error.code().map_or("", |code| code.code()) {
                    code @ ("VT005" | "VT007" | "VT009") => {
                        self.log(session, &format!("-- {code}"));
                        Check::rejection(code, &pending.statement, &visibility, self.now)?;
                    }
                    "22023"
                        if matches!(
                            pending.statement.call,
                            Call::Reschedule { .. } | Call::RescheduleByKey { .. }
                        ) =>
                    {
                        self.log(session, "-- 22023");
                        Check::rejection("22023", &pending.statement, &visibility, self.now)?;
                    }
                    // A snapshot may hide the children.
                    "22023"
                        if !visibility.older.is_empty() && describe(&error).contains("has no children") =>
                    {
                        self.log(session, "-- 22023");
                    }
                    // The other creator of the queue may have changed its options.
                    code if pending.has_waited
                        && describe(&error).contains("exists with different options") =>
                    {
                        self.log(session, &format!("-- {code}"));
                    }
                    code if error
                        .as_db_error()
                        .is_some_and(|e| may_miss_queue(e, &pending.statement, &visibility)) =>
                    {
                        self.log(session, &format!("-- {code}"));
                    }
                    _ => self.expect_conflict(session, &error)?,
                }
                self.roll_back(session).await;
            }
            None if self.database.is_deadlocked(session).await => {
                self.log(session, "-- deadlocked, and cancelled");
                self.database.cancel(session, pending.running).await;
                self.roll_back(session).await;
            }
            None => {
                self.log(session, "-- blocked");
                self.blocked.push(Pending { has_waited: true, ..pending });
                if self.blocked.len() > 1 {
                    self.writers.insert(SEVERAL_WAITS.into());
                }
            }
        }
        Ok(())
    }

    /// Accepts a serialization failure in a transaction that has a snapshot.
    fn expect_conflict(&mut self, session: Session, error: &Error) -> Result<(), String> {
        if error.code().is_some_and(|code| code.code() == "40001") && self.transactions.has_snapshot(session)
        {
            self.log(session, "-- 40001");
            return Ok(());
        }
        Err(describe(error))
    }

    fn complete(&mut self, pending: Pending, mut response: Response) -> Result<(), String> {
        let Pending { session, statement, function, .. } = pending;
        self.log(session, &format!("-- {}", summary(&response)));
        let visibility = self.transactions.visibility(session, pending.has_waited);
        let is_dropped = matches!(statement.call, Call::DropQueue) && response.rows[0] == true;
        response.changes.add_unlogged(statement.queue, &visibility.latest, is_dropped);
        let batch_ct = pending.undisturbed_batch_ct.filter(|_| visibility.is_alone);
        let (after, situations) = Check::new(&statement, &response, &visibility, self.now, batch_ct)
            .run(function == "vtq.ack_with_result")?;
        self.writers.extend(situations.into_iter().map(String::from));
        self.transactions.record(session, &visibility.latest, &after);
        let has_changed_batch = matches!(statement.call, Call::Batch(..)) && !response.rows.is_empty();
        let before = &visibility.latest;
        let has_changed_queue = after.options != before.options || after.entries != before.entries;
        let has_started_redrive = matches!(statement.call, Call::StartRedrive { .. });
        if !response.changes.is_empty() || has_changed_queue || has_changed_batch || has_started_redrive {
            self.write_ct += 1;
            self.writers.insert(function);
        }
        if pending.is_autocommit {
            self.transactions.commit(session, self.now);
            let is_sweep = matches!(statement.call, Call::Sweep);
            let is_short_read = matches!(statement.call,
                Call::Read { reader: Reader::Client | Reader::Worker, qty } if response.rows.len() < qty);
            if (is_sweep || is_short_read) && visibility.is_alone && self.transactions.open_ct() == 0 {
                self.transactions.record_repair(statement.queue, is_sweep);
            }
        }
        if matches!(statement.call, Call::CancelAll { .. } | Call::MoveAll { .. }) {
            self.paging[session] = response.rows[0]["last_msg_id"].as_i64().map(|cursor| Paging {
                next: Statement { cursor: Some(cursor), ..statement },
                undisturbed_batch_ct: batch_ct.map(|ct| ct + 1),
                write_ct: self.write_ct,
            });
        }
        Ok(())
    }

    async fn check_invariants(&mut self) -> Result<(), String> {
        let needs_repair = Queue::ALL.iter().filter(|queue| self.transactions.needs_repair[**queue as usize]);
        let world = &self.transactions.committed;
        let needs_repair = needs_repair.map(|queue| world.entry(*queue).name.to_owned()).collect();
        // The inspection is slow, and its read must not meet the locks of an open transaction.
        let mut inspected = Vec::new();
        for queue in
            Queue::ALL.into_iter().filter(|_| self.setup.inspects && self.transactions.open_ct() == 0)
        {
            let messages = world.messages.values().filter(|m| m.id.0 == queue).cloned().collect();
            let state = Some((messages, world.options(queue), self.now / HOUR));
            if self.inspected[queue as usize] != state {
                self.inspected[queue as usize] = state;
                inspected.push(world.entry(queue).name);
            }
        }
        let old_limit = i32::try_from(self.transactions.old_limit()).unwrap();
        let superseded = world.messages.values().filter(|m| !m.is_dead && world.has_newer_copy(m));
        let superseded =
            superseded.map(|m| m.id).map(|Id(queue, id)| format!("{}/{id}", world.entry(queue).name));
        let superseded = superseded.collect();
        let mut violations = self.database.violations(superseded, needs_repair, old_limit, inspected).await;
        if self.setup.has_results {
            let rows = self.database.observer.query("SELECT model.result_violations()", &[]).await;
            let rows = rows.map_err(|error| describe(&error))?;
            violations.extend(rows.iter().map(|row| row.get::<_, String>(0)));
        }
        if violations.is_empty() { Ok(()) } else { Err(violations.join("\n")) }
    }
}

/// The result of a call, without the columns that do not help to understand a history.
fn summary(response: &Response) -> String {
    let rows = response.rows.iter().map(|row| match row.get("read_ct") {
        Some(_) => format!("msg_id {}", row["msg_id"]),
        None if row.get("max_attempts").is_some() || row.get("ran").is_some() => "done".into(),
        None => row.to_string(),
    });
    let rows: Vec<String> = rows.collect();
    if rows.is_empty() { "no rows".into() } else { rows.join(", ") }
}
