//! Turns a call into SQL.

mod steps;

use serde_json::{Value, json};

use super::batches::definition;
use super::generator::Setup;
use super::step::{
    BatchCall, Call, FREE_SLOTS, Filter, MAX_WAIT, Outcome, Reader, Redrive, RedriveFunction, Request,
    Restart, Selection, Send, UNIQUE_FOR, VISIBILITY_TIMEOUT, operation_id,
};
use super::world::{Entry, HOUR, Id, Lane, Message, Options, Queue, Time, World, key_kind, key_name};

/// A call with its messages resolved to IDs.
#[derive(Debug, Clone)]
pub(super) struct Statement {
    pub(super) queue: Queue,
    pub(super) call: Call,
    /// The messages that the call names, each with the `read_ct` that it passes.
    pub(super) targets: Vec<(Id, i64)>,
    /// The `after_msg_id` of a later batch.
    pub(super) cursor: Option<i64>,
    pub(super) started_at: Time,
    /// The queues as the caller knows them.
    pub(super) entries: [Entry; 2],
}

impl Statement {
    /// Returns `None` if the call names a dropped queue, or only messages that are not in the queue or its dead letters.
    pub(super) fn new(queue: Queue, call: Call, world: &World, now: Time) -> Option<Self> {
        if call.names_queue() && world.entry(queue).exists == matches!(call, Call::CreateQueue) {
            return None;
        }
        if matches!(call, Call::Import { to_other_queue: true, .. }) && !world.entry(queue.opposite()).exists
        {
            return None;
        }
        if let Some(ids) = steps::addresses(queue, &call, world) {
            let targets: Vec<_> = ids.into_iter().map(|id| (id, 0)).collect();
            let (started_at, entries) = (now, world.entries);
            return (!targets.is_empty()).then_some(Self {
                queue,
                call,
                targets,
                cursor: None,
                started_at,
                entries,
            });
        }
        let ns = match &call {
            Call::Settle { ns, .. } | Call::Handle { ns, .. } => ns.clone(),
            Call::PgmqDelete { n, .. }
            | Call::PgmqSetVt { n, .. }
            | Call::RunNow(Selection::One(n))
            | Call::Cancel { n }
            | Call::Reschedule { n, .. }
            | Call::CancelWithUndo { n, .. }
            | Call::RedriveFamily { n }
            | Call::Purge { n }
            | Call::Resend { n, .. }
            | Call::PurgeArchived { n }
            | Call::Import { n, .. }
            | Call::Redrive(Redrive { filter: Filter::Payload(n), .. }) => vec![*n],
            _ => Vec::new(),
        };
        let age = i64::from(matches!(
            call,
            Call::Settle { is_stale: true, .. } | Call::Handle { is_stale: true, .. }
        ));
        let is_archived = matches!(call, Call::Resend { .. } | Call::PurgeArchived { .. });
        let stored = if is_archived { &world.archived } else { &world.messages };
        let named = stored.values().filter(|m| m.id.0 == queue && ns.contains(&m.payload.n));
        let named =
            named.filter(|m| !matches!(&call, Call::Handle { request, .. } if !request.is_valid(m, world)));
        let targets: Vec<_> = named.map(|m| (m.id, m.observed.read_ct - age)).collect();
        (ns.is_empty() || !targets.is_empty()).then_some(Self {
            queue,
            call,
            targets,
            cursor: None,
            started_at: now,
            entries: world.entries,
        })
    }

    /// The purpose of `vtq.grant` that permits the call. `None` if it needs the owner.
    pub(super) fn purpose(&self) -> Option<&'static str> {
        match &self.call {
            Call::Batch(_, BatchCall::Cancel { .. }) => Some("operate"),
            Call::Send(_) | Call::Batch(..) | Call::Publish { .. } => Some("send_unique"),
            Call::Read { reader: Reader::PgmqRead | Reader::PgmqPop, .. }
            | Call::PgmqDelete { .. }
            | Call::PgmqSetVt { .. }
            | Call::SetLimit(_)
            | Call::SetPausing(_)
            | Call::DropQueue
            | Call::CreateQueue
            | Call::RenameQueue(_) => None,
            // Only the owner may maintain tables that have a trigger, such as the one that logs changes.
            Call::Maintain | Call::ExpireSteps | Call::PurgeArchived { .. } => None,
            Call::Import { .. } => None,
            Call::Signal { .. } | Call::SignalByKey { .. } => Some("signal"),
            Call::Handle { request: Request::Start { .. } | Request::CancelChildren { .. }, .. } => {
                Some("parent")
            }
            Call::Handle { .. } | Call::DropSteps => Some("work"),
            Call::Settle { outcome: Outcome::Interrupt, .. } => Some("operate"),
            Call::Read { .. } | Call::Settle { .. } | Call::Sweep => Some("work"),
            _ => Some("operate"),
        }
    }

    /// The time of a deadline of a send.
    pub(super) fn deadline(&self, send: &Send, hours: Option<i64>) -> Option<Time> {
        hours.map(|hours| (self.started_at / HOUR + send.delay.unwrap_or(0) + hours) * HOUR + HOUR / 2)
    }

    /// The names of the statement's queue and of the other one.
    pub(super) fn names(&self) -> (&'static str, &'static str) {
        (self.entries[self.queue as usize].name, self.entries[self.queue.opposite() as usize].name)
    }

    /// For an operation that has cancelled one message, `vtq.restore` must follow the rules of an undo.
    fn undo_sql(&self, operation: i64, qty: usize, world: &World) -> String {
        let (q, act) = (self.names().0, operation_id(operation));
        let saved: Vec<_> =
            world.saved.iter().filter(|((by, id), _)| *by == act && id.0 == self.queue).collect();
        match saved[..] {
            [((_, id), only)] if operation % 2 == 0 && only.became.is_none() && !only.message.is_dead => {
                format!("vtq.restore('{q}', {})", id.1)
            }
            _ => format!("vtq.undo('{q}', {act}, {qty})"),
        }
    }

    /// The function call, such as `vtq.sweep('q')`.
    pub(super) fn sql(&self, setup: &Setup, world: &World) -> String {
        let (q, other) = self.names();
        let id = self.targets.first().map_or(0, |(id, _)| id.1);
        let cursor = self.cursor.map_or("NULL".into(), |cursor| cursor.to_string());
        match &self.call {
            Call::Send(send) if send.reports && send.items[0].n % 2 == 0 => self.enqueue_sql(send),
            Call::Send(send) => self.send_sql(send),
            // A publish takes the same arguments as a send, with a topic in place of the queue.
            Call::Publish { send, receivers, offset } => {
                let topic = join(receivers.iter().map(Queue::to_string)).replace(", ", ".");
                let call = self.send_sql(send).replacen("vtq.send", "vtq.publish", 1);
                call.replacen(
                    &format!("'{q}'"),
                    &format!("'to.{topic}.end' /* offset {offset} in other */"),
                    1,
                )
                .replace("..", ".")
            }
            Call::PurgeArchived { .. } => format!(r#"vtq.archive_purge('{q}', '{{"msg_id": {id}}}')"#),
            Call::Resend { offset, .. } => {
                format!("vtq.resend('{q}', '{{{id}}}' /* offset {offset} in {} */)", self.queue)
            }
            Call::Read { reader, qty } => read_sql(q, *reader, *qty),
            Call::Settle { outcome: Outcome::AckOne, .. } if setup.has_results || setup.has_steps => {
                format!("vtq.ack_with_result('{q}', {id}, {}, '{id}')", self.targets[0].1)
            }
            Call::Settle { outcome, .. } => self.settle_sql(*outcome),
            Call::PgmqDelete { archives: true, .. } => format!("pgmq.archive('{q}', {id})"),
            Call::PgmqDelete { .. } => format!("pgmq.delete('{q}', {id})"),
            Call::PgmqSetVt { delay, .. } => format!("pgmq.set_vt('{q}', {id}, {})", delay * 3600),
            Call::Sweep => format!("vtq.sweep('{q}')"),
            Call::Maintain => format!("vtq.maintain('{q}')"),
            Call::SetLimit(limit) => format!(r#"vtq.set_queue('{q}', '{{"exclusive_limit": {limit}}}')"#),
            Call::SetPausing(pauses) => {
                format!(r#"vtq.set_queue('{q}', '{{"group_on_dead": "{}"}}')"#, group_on_dead(*pauses))
            }
            Call::RunNow(Selection::One(_)) => format!("vtq.run_now('{q}', {id})"),
            Call::RunNow(Selection::Matching(filter)) => format!("vtq.run_now_all('{q}', {})", filter.sql()),
            Call::Reschedule { delay, .. } => format!("vtq.reschedule('{q}', {id}, '{delay} h')"),
            Call::RescheduleByKey { key, delay } => {
                format!("vtq.reschedule_by_key('{q}', 'k{key}', '{delay} h')")
            }
            // Both functions wait for a locked message, and no other message has this payload.
            Call::CancelWithUndo { n, operation } if operation % 2 == 0 => {
                let filter = Filter::Payload(*n).sql();
                format!("vtq._cancel_by_payload('{q}', {filter}, NULL, {})", operation_id(*operation))
            }
            Call::CancelWithUndo { operation, .. } => {
                format!("vtq.cancel_with_undo('{q}', {id}, {})", operation_id(*operation))
            }
            Call::RedriveFamily { .. } => format!("vtq.redrive_family('{q}', {id})"),
            Call::Cancel { .. } => format!("vtq.cancel('{q}', {id})"),
            Call::CancelAll { filter, qty, operation } => {
                format!(
                    "vtq.cancel_all('{q}', {}, {qty}, {cursor}, {})",
                    filter.sql(),
                    operation_id(*operation)
                )
            }
            Call::MoveAll { filter, qty, operation } => {
                let act = operation_id(*operation);
                format!("vtq.move_all('{q}', '{other}', {}, {qty}, {cursor}, {act})", filter.sql())
            }
            Call::Redrive(redrive) => self.redrive_sql(redrive, id),
            Call::Purge { .. } => format!("vtq.dlq_purge('{q}', {id})"),
            Call::PurgeAll { filter, qty, operation } => {
                format!("vtq.dlq_purge_all('{q}', {}, {qty}, {})", filter.sql(), operation_id(*operation))
            }
            Call::Batch(batch, BatchCall::Create) => format!("vtq.batch_create({})", definition(*batch)),
            Call::Batch(batch, BatchCall::FanOut(items)) => {
                let payloads = join(items.iter().map(|item| format!(r#"'{{"n": {}, "patch": 0}}'"#, item.n)));
                format!("vtq.fan_out('{q}', ARRAY[{payloads}]::jsonb[], {})", definition(*batch))
            }
            Call::Batch(batch, BatchCall::Seal) => format!("vtq.batch_seal({batch})"),
            Call::Batch(batch, BatchCall::Cancel { operation }) => {
                format!("vtq.batch_cancel({batch}, act => {})", operation_id(*operation))
            }
            Call::Batch(_, BatchCall::Finish) => "vtq.batch_finish()".into(),
            Call::Undo { operation, qty } => self.undo_sql(*operation, *qty, world),
            Call::PurgeQueue => format!("pgmq.purge_queue('{q}')"),
            Call::DropQueue => format!("vtq.drop_queue('{q}')"),
            Call::CreateQueue => {
                let options = options_json(world.options(self.queue), setup);
                format!("model.create_queue('{}', '{q}', '{options}', {})", self.queue, setup.has_pgmq)
            }
            Call::RenameQueue(name) => format!("vtq.rename_queue('{q}', '{name}')"),
            Call::StartRedrive { redrive, is_slow } => {
                let rate = if *is_slow { ", rate => 1, per => '50 ms'" } else { "" };
                format!(
                    "vtq.redrive_start('{q}', {}{rate}{})",
                    redrive.filter.sql(),
                    self.redrive_options(redrive)
                )
            }
            Call::RedriveStep => format!("vtq.redrive_step('{q}')"),
            Call::Handle { request, is_engine, .. } => self.request_sql(request, *is_engine),
            Call::Signal { name, value, .. } => format!("vtq.signal('{q}', {id}, '{name}', '{value}')"),
            Call::SignalByKey { key, name, value } => {
                format!("vtq.signal_by_key('{q}', 'k{key}', '{name}', '{value}')")
            }
            Call::Import { new_n, to_other_queue, .. } => {
                let target = if *to_other_queue { other } else { q };
                format!("vtq.dlq_import('{target}', model.exported('{q}', {id}, '{target}', {new_n}))")
            }
            Call::DropSteps => {
                format!(
                    "vtq._drop_steps('{q}', '{{{}}}')",
                    join(self.targets.iter().map(|(id, _)| id.1.to_string()))
                )
            }
            Call::ExpireSteps => format!("vtq._expire_steps('{q}')"),
        }
    }

    fn enqueue_sql(&self, send: &Send) -> String {
        let messages = send.items.iter().map(|item| {
            json!({
                "payload": {"n": item.n, "patch": 0},
                "unique_key": item.key.map(key_text),
                "kind": item.key.and_then(kind_text),
                "group_key": if let Some(Lane::Group(key)) = item.lane { Some(format!("g{key}")) } else { None },
                "exclusive_key": if let Some(Lane::Exclusive(key)) = item.lane { Some(format!("x{key}")) } else { None },
            })
        });
        let duration = |hours: i64| format!("{hours} h");
        let defaults = json!({
            "queue": self.names().0,
            "batch_id": send.batch,
            "delay": send.delay.map(duration),
            "on_conflict": send.on_conflict,
            "unique_until": send.unique_until,
            "unique_for": send.has_unique_for.then(|| duration(UNIQUE_FOR)),
            "max_wait": send.has_max_wait.then(|| duration(MAX_WAIT)),
        });
        let deadline =
            |hours| self.deadline(send, hours).map_or("NULL".into(), |time| format!("model.time({time}000)"));
        format!(
            "vtq.enqueue('{}', '{defaults}' || jsonb_build_object('expires_at', {}, 'retry_until', {}))",
            messages.collect::<Value>(),
            deadline(send.expires_in),
            deadline(send.retries_for)
        )
    }

    fn send_sql(&self, send: &Send) -> String {
        let is_batch = send.items.len() > 1;
        let list = |values: Vec<Option<String>>, of_type: &str| {
            values.iter().any(Option::is_some).then(|| {
                let values =
                    join(values.iter().map(|v| v.as_ref().map_or("NULL".into(), |v| format!("'{v}'"))));
                if is_batch { format!("ARRAY[{values}]::{of_type}[]") } else { values }
            })
        };
        let (mut payloads, mut keys, mut groups, mut exclusives) = (vec![], vec![], vec![], vec![]);
        let mut headers = Vec::new();
        for item in &send.items {
            payloads.push(Some(format!(r#"{{"n": {}, "patch": 0}}"#, item.n)));
            keys.push(item.key.map(key_text));
            headers.push(headers_text(item.key.and_then(kind_text), send.batch));
            groups.push(if let Some(Lane::Group(key)) = item.lane { Some(format!("g{key}")) } else { None });
            exclusives.push(if let Some(Lane::Exclusive(key)) = item.lane {
                Some(format!("x{key}"))
            } else {
                None
            });
        }
        let s = if is_batch { "s" } else { "" };
        let deadline = |hours| self.deadline(send, hours).map(|time| format!("model.time({time}000)"));
        let arguments = named([
            ("headers", list(headers, "jsonb")),
            (&format!("unique_key{s}"), list(keys, "text")),
            (&format!("group_key{s}"), list(groups, "text")),
            (&format!("exclusive_key{s}"), list(exclusives, "text")),
            ("delay", send.delay.map(hours)),
            ("on_conflict", send.on_conflict.map(|value| format!("'{value}'"))),
            ("unique_until", send.unique_until.map(|value| format!("'{value}'"))),
            ("unique_for", send.has_unique_for.then(|| hours(UNIQUE_FOR))),
            ("max_wait", send.has_max_wait.then(|| hours(MAX_WAIT))),
            ("expires_at", deadline(send.expires_in)),
            ("retry_until", deadline(send.retries_for)),
        ]);
        let (batch, report) =
            (if is_batch { "_batch" } else { "" }, if send.reports { "_report" } else { "" });
        format!(
            "vtq.send{batch}{report}('{}', {}{arguments})",
            self.names().0,
            list(payloads, "jsonb").unwrap()
        )
    }

    fn settle_sql(&self, outcome: Outcome) -> String {
        let (q, (Id(_, id), read_ct)) = (self.names().0, self.targets[0]);
        let ids = join(self.targets.iter().map(|(id, _)| id.1.to_string()));
        let read_cts = join(self.targets.iter().map(|(_, read_ct)| read_ct.to_string()));
        let leases = format!("'{q}', '{{{ids}}}', '{{{read_cts}}}'");
        match outcome {
            Outcome::Ack => format!("vtq.ack({leases})"),
            Outcome::AckOne => format!("vtq.ack_one('{q}', {id}, {read_ct})"),
            Outcome::Fail(_) | Outcome::Defer(_) if self.targets.len() > 1 => self.fail_many_sql(outcome),
            Outcome::Throttle(_) => self.fail_many_sql(outcome),
            Outcome::Fail(delay) => format!("vtq.fail('{q}', {id}, {read_ct}, 'error', {})", hours(delay)),
            Outcome::Defer(delay) => format!("vtq.defer('{q}', {id}, {read_ct}, {})", hours(delay)),
            Outcome::Release => format!("vtq.release({leases})"),
            Outcome::PostponeSuspects(delay) => {
                format!("vtq._postpone_suspects({leases}, {}, NULL)", hours(delay))
            }
            Outcome::RecordStop => format!("vtq._record_stop({leases}, NULL)"),
            Outcome::ReleaseSuspects if id % 3 == 0 => {
                format!("vtq._release_after_crash({leases}, 'crash', NULL, {})", read_ct > 1)
            }
            Outcome::ReleaseSuspects if id % 2 == 0 => {
                format!("vtq._release_to_isolate({leases}, 'crash', NULL)")
            }
            Outcome::ReleaseSuspects => format!("vtq._release_suspects({leases}, 'crash', NULL)"),
            Outcome::FailCulprit(delay) => {
                let delivery = format!(r#""msg_id": {id}, "read_ct": {read_ct}, "wait": {}"#, delay * 3600);
                format!(r#"vtq._fail_culprit('{q}', '[{{{delivery}, "verb": "fail"}}]', NULL)"#)
            }
            Outcome::Interrupt => format!("vtq.interrupt('{q}', {id}, {read_ct})"),
            Outcome::ExtendInterrupted => {
                format!("vtq.extend({leases}, {}, '{{true}}', -1)", hours(VISIBILITY_TIMEOUT))
            }
            Outcome::ReleaseInterrupted => format!("vtq._release_interrupted({leases}, 1)"),
            Outcome::DeadLetter => format!("vtq.dead_letter('{q}', {id}, {read_ct})"),
            Outcome::Extend => format!("vtq.extend({leases}, {}, '{{true}}')", hours(VISIBILITY_TIMEOUT)),
        }
    }

    /// The call with which a worker records several failures.
    fn fail_many_sql(&self, outcome: Outcome) -> String {
        let deliveries = self.targets.iter().enumerate().map(|(index, (Id(_, id), read_ct))| {
            let action = match outcome.at(index) {
                // An hour is longer than the backoff, so both verbs have the same effect.
                Outcome::Fail(delay) if delay > 0 && id % 2 == 0 => {
                    format!(r#""back_off", "error": "error", "wait": {}"#, delay * 3600)
                }
                Outcome::Fail(delay) => format!(r#""fail", "error": "error", "wait": {}"#, delay * 3600),
                Outcome::Throttle(delay) => {
                    format!(r#""throttle", "error": "error", "wait": {}"#, delay * 3600)
                }
                Outcome::Defer(delay) => format!(r#""defer", "wait": {}"#, delay * 3600),
                _ => r#""dead_letter", "reason": "permanent_failure""#.to_owned(),
            };
            format!(r#"{{"msg_id": {id}, "read_ct": {read_ct}, "verb": {action}}}"#)
        });
        format!("vtq._fail_many('{}', '[{}]', false, NULL)", self.names().0, join(deliveries))
    }

    fn redrive_sql(&self, redrive: &Redrive, id: i64) -> String {
        let ((q, other), qty, filter) = (self.names(), redrive.qty, redrive.filter.sql());
        let delay = named([("delay", redrive.delay.map(hours))]);
        match redrive.function {
            RedriveFunction::One => format!("vtq.redrive('{q}', {id}{delay})"),
            RedriveFunction::All => format!("vtq.redrive_all('{q}', {qty}, {filter})"),
            RedriveFunction::Batch => format!("vtq.redrive_batch('{q}', {qty}, {filter})"),
            RedriveFunction::To => format!("vtq.redrive_to('{q}', '{other}', {qty}, {filter})"),
            RedriveFunction::With { .. } => {
                let (function, step) = match redrive.restart {
                    None => ("redrive_with", String::new()),
                    Some(Restart::FromStart) => ("redrive_from_start", String::new()),
                    Some(Restart::Reopen(name)) => ("redrive_reopening", format!(", '{name}'")),
                    Some(Restart::FromStep(name)) => ("redrive_from_step", format!(", '{name}'")),
                };
                format!(
                    "vtq.{function}('{q}', {filter}{step}, qty => {qty}{})",
                    self.redrive_options(redrive)
                )
            }
        }
    }

    /// The arguments that `vtq.redrive_with` and `vtq.redrive_start` share.
    fn redrive_options(&self, redrive: &Redrive) -> String {
        let RedriveFunction::With { operation, patches } = redrive.function else { return String::new() };
        named([
            ("delay", redrive.delay.map(hours)),
            ("patch", patches.then(|| format!(r#"'{{"patch": {operation}}}'"#))),
            ("to_queue", redrive.to_other_queue.then(|| format!("'{}'", self.names().1))),
            ("act", Some(operation_id(operation).to_string())),
        ])
    }
}

impl Filter {
    fn sql(self) -> String {
        match self {
            Self::All => "'{}'".into(),
            Self::Group(key) => format!(r#"'{{"group_key": "g{key}"}}'"#),
            Self::Key(key) => format!(r#"'{{"unique_key": "{}"}}'"#, key_text(key)),
            Self::Payload(n) => format!(r#"'{{"message": {{"n": {n}}}}}'"#),
        }
    }

    pub(super) fn matches(self, message: &Message) -> bool {
        match self {
            Self::All => true,
            Self::Group(key) => message.lane == Some(Lane::Group(key)),
            Self::Key(key) => message.key.map(key_name) == Some(key_name(key)),
            Self::Payload(n) => message.payload.n == n,
        }
    }
}

pub(super) fn options_json(options: Options, setup: &Setup) -> String {
    let json = serde_json::json!({
        "max_attempts": options.max_attempts,
        "exclusive_limit": options.exclusive_limit,
        "group_on_dead": group_on_dead(options.pauses_groups),
        "on_ack": if options.archives { "archive" } else { "delete" },
        "max_in_flight": setup.is_limited.then_some(1000),
        "priorities": if setup.has_range { "100..-100" } else { "0..0" },
    });
    json.to_string()
}

fn group_on_dead(pauses: bool) -> &'static str {
    if pauses { "pause" } else { "continue" }
}

fn read_sql(q: &str, reader: Reader, qty: usize) -> String {
    let timeout = hours(VISIBILITY_TIMEOUT);
    // A worker names the table, so that it waits for the table's lock before the function's short lock timeout applies.
    let quick_claim = |slots: &str| {
        let call = format!(
            r#"vtq."_{q}.claim_quickly"({timeout}, {qty}, '{{NULL}}', '{{NULL}}', 1, {slots}, NULL, NULL, NULL)"#
        );
        format!("(SELECT * FROM {call} WHERE NOT EXISTS (SELECT FROM vtq.{q} WHERE false))")
    };
    match reader {
        Reader::Client => format!("vtq.read('{q}', {timeout}, {qty})"),
        Reader::Worker => format!("vtq.read('{q}', {timeout}, {qty}, holder => 1)"),
        Reader::QuickClaim => quick_claim("NULL, NULL"),
        Reader::Prefetcher => quick_claim(&format!("{FREE_SLOTS}, {FREE_SLOTS}")),
        Reader::PgmqRead => format!("pgmq.read('{q}', {}, {qty})", VISIBILITY_TIMEOUT * 3600),
        Reader::PgmqPop => format!("pgmq.pop('{q}', {qty})"),
    }
}

fn hours(hours: i64) -> String {
    format!("'{hours} h'")
}

fn join(values: impl Iterator<Item = String>) -> String {
    values.collect::<Vec<_>>().join(", ")
}

/// The named arguments that have a value, each after a comma.
fn named<const N: usize>(arguments: [(&str, Option<String>); N]) -> String {
    arguments.into_iter().filter_map(|(name, value)| Some(format!(", {name} => {}", value?))).collect()
}

fn key_text(key: u8) -> String {
    format!("k{}", key_name(key))
}

fn kind_text(key: u8) -> Option<String> {
    key_kind(key).map(|kind| format!("kind {kind}"))
}

fn headers_text(kind: Option<String>, batch: Option<i64>) -> Option<String> {
    let headers = [("vtq_kind", kind.map(Value::from)), ("vtq_batch_id", batch.map(Value::from))];
    let headers: serde_json::Map<String, Value> =
        headers.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    (!headers.is_empty()).then(|| Value::from(headers).to_string())
}
