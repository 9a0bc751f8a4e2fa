//! The commands that take leases: `vtq ack`, `fail`, `extend`, `defer`, `release`.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};
use vtq::{Failure, Fate, Lease, MessageId, QueueName, Reason};

use crate::args::Global;
use crate::args::message::{AckArgs, DeferArgs, ExtendArgs, FailArgs, LeaseArgs, ReleaseArgs};
use crate::args::name;
use crate::exit::Exit;
use crate::output::{Output, instant};

pub(super) async fn ack(global: &Global, output: Output, args: AckArgs) -> anyhow::Result<Exit> {
    let mut report = Report::new("acked");
    let leases = name::leases(&args.leases.words)?;
    let vtq = global.connect().await?;
    for (queue, leases) in leases {
        let settled = vtq.queue(&queue)?.ack_batch(&leases).await?;
        report.add_all(&queue, &leases, &settled);
    }
    report.print(output)
}

pub(super) async fn extend(global: &Global, output: Output, args: ExtendArgs) -> anyhow::Result<Exit> {
    let mut report = Report::new("extended");
    let leases = name::leases(&args.leases.words)?;
    let vtq = global.connect().await?;
    for (queue, leases) in leases {
        let held = vtq.queue(&queue)?.extend(&leases, args.vt).await?;
        report.add_all(&queue, &leases, &held);
    }
    report.print(output)
}

pub(super) async fn release(global: &Global, output: Output, args: ReleaseArgs) -> anyhow::Result<Exit> {
    let mut report = Report::new("released");
    let leases = name::leases(&args.leases.words)?;
    let vtq = global.connect().await?;
    for (queue, leases) in leases {
        let released = vtq.queue(&queue)?.release(&leases, args.reason.as_deref()).await?;
        report.add_all(&queue, &leases, &released);
    }
    report.print(output)
}

pub(super) async fn fail(global: &Global, output: Output, args: FailArgs) -> anyhow::Result<Exit> {
    let failure = failure(&args);
    let reason = args.permanent.then_some(Reason::PermanentFailure);
    each(global, output, &args.leases, "retrying", async |queue, leases| {
        queue.fail_batch(leases, &failure, reason).await
    })
    .await
}

pub(super) async fn defer(global: &Global, output: Output, args: DeferArgs) -> anyhow::Result<Exit> {
    each(global, output, &args.leases, "deferred", async |queue, leases| {
        queue.defer_batch(leases, args.delay, args.reason.as_deref()).await
    })
    .await
}

fn failure(args: &FailArgs) -> Failure {
    let mut failure = Failure::new(args.error.as_deref().unwrap_or("failed by vtq fail"));
    if let Some(class) = &args.class {
        failure = failure.class(class);
    }
    match args.retry_after {
        Some(wait) => failure.retry_after(wait),
        None => failure,
    }
}

/// How many leases are settled in one transaction. Each commit waits for the disk, and ten thousand of them would take
/// longer than the leases are held.
const BATCH: usize = 500;

/// Settles batch by batch, for the verbs that answer what became of each message.
async fn each(
    global: &Global,
    output: Output,
    args: &LeaseArgs,
    again: &'static str,
    settle: impl AsyncFn(&vtq::Queue, &[Lease]) -> vtq::Result<Vec<Fate>>,
) -> anyhow::Result<Exit> {
    let mut report = Report::new(again);
    let leases = name::leases(&args.words)?;
    let vtq = global.connect().await?;
    for (name, leases) in leases {
        let queue = vtq.queue(&name)?;
        for part in leases.chunks(BATCH) {
            for (lease, fate) in part.iter().zip(settle(&queue, part).await?) {
                report.add(&name, *lease, fate);
            }
        }
    }
    report.print(output)
}

/// What became of the leases of a command.
struct Report {
    /// The label for a successful call, such as `acked`.
    usual: &'static str,
    lines: Vec<String>,
    documents: Vec<Value>,
    lost: Vec<String>,
}

impl Report {
    fn new(usual: &'static str) -> Self {
        Self { usual, lines: Vec::new(), documents: Vec::new(), lost: Vec::new() }
    }

    fn add_all(&mut self, queue: &QueueName, leases: &[Lease], settled: &[MessageId]) {
        let settled: HashSet<MessageId> = settled.iter().copied().collect();
        let mut latest: HashMap<MessageId, i32> = HashMap::new();
        for lease in leases {
            latest.entry(lease.id).and_modify(|ct| *ct = lease.read_ct.max(*ct)).or_insert(lease.read_ct);
        }
        for lease in leases {
            // The answer names messages. Of two leases on one message only the later can have been held.
            match settled.contains(&lease.id) && latest[&lease.id] == lease.read_ct {
                true => self.note(queue, *lease, self.usual, true, json!({})),
                false => self.note(queue, *lease, "stale", false, json!({})),
            }
        }
    }

    fn add(&mut self, queue: &QueueName, lease: Lease, fate: Fate) {
        match fate {
            Fate::Again { visible_at } => {
                self.note(queue, lease, self.usual, true, json!({"visible_at": visible_at}));
                if let Some(line) = self.lines.last_mut() {
                    line.push_str(&format!(", due again at {}", instant(visible_at)));
                }
            }
            Fate::Dead => self.note(queue, lease, "dead", true, json!({})),
            Fate::Superseded => self.note(queue, lease, "superseded", true, json!({})),
            Fate::LeaseLost => self.note(queue, lease, "stale", false, json!({})),
        }
    }

    fn note(&mut self, queue: &QueueName, lease: Lease, outcome: &str, is_held: bool, mut more: Value) {
        let Lease { id, read_ct } = lease;
        if is_held {
            self.lines.push(format!("{queue}/{id} {outcome}"));
        } else {
            self.lost.push(format!("{queue}/{id}:{read_ct}"));
        }
        more["queue"] = json!(queue.as_str());
        more["msg_id"] = json!(id);
        more["read_ct"] = json!(read_ct);
        more["outcome"] = json!(outcome);
        self.documents.push(more);
    }

    fn print(self, output: Output) -> anyhow::Result<Exit> {
        if output.is_json() || !self.lines.is_empty() {
            output.done(&self.lines.join("\n"), &self.documents)?;
        }
        if self.lost.is_empty() {
            return Ok(Exit::Done);
        }
        let (leases, was) = if self.lost.len() == 1 { ("lease", "was") } else { ("leases", "were") };
        output.remark(&format!(
            "stale {leases}, nothing changed: {} {was} delivered again, settled or cancelled",
            self.lost.join(", ")
        ));
        Ok(Exit::Nothing)
    }
}
