//! `vtq grant` and `vtq revoke`: a role's privileges on queues.

use std::collections::HashSet;

use serde_json::json;
use vtq::QueueName;
use vtq::worker::QueuePattern;

use crate::args::Global;
use crate::args::grant::{GrantArgs, Purpose, RevokeArgs};
use crate::exit::Exit;
use crate::output::Output;

pub(super) async fn run(global: &Global, output: Output, args: &GrantArgs) -> anyhow::Result<Exit> {
    let patterns = patterns(args.all, &args.queues)?;
    check(args, &patterns)?;
    let vtq = global.connect().await?;
    let names = vtq.matching_queues(&patterns).await?;
    let mut statements = Vec::new();
    // A dry run rejects an invalid topic before anything is granted.
    for topic in &args.topics {
        vtq.grant_topic(topic, &args.role, true).await?;
    }
    for topic in &args.topics {
        statements.extend(vtq.grant_topic(topic, &args.role, args.dry_run).await?);
    }
    for purpose in args.to.iter().copied().filter_map(queue_purpose) {
        statements.extend(if patterns.is_empty() {
            vtq.grant_many(&[], &args.role, purpose, args.dry_run).await?
        } else {
            vtq.grant_matching(&patterns, &args.role, purpose, args.dry_run).await?
        });
    }
    // Grants on shared objects can be listed once per queue, so remove the duplicates.
    let mut seen = HashSet::new();
    statements.retain(|statement| seen.insert(statement.clone()));
    if output.is_json() {
        output.json(
            &json!({"role": args.role, "queues": names.iter().map(QueueName::as_str).collect::<Vec<_>>(),
            "granted": !args.dry_run, "statements": statements}),
        )?;
    } else if statements.is_empty() {
        output.remark(&format!("role `{}` already has the required privileges", args.role));
    } else if args.dry_run {
        output.line(&statements.join("\n"))?;
    } else {
        output.done(&statements.join("\n"), &())?;
    }
    Ok(Exit::Done)
}

fn patterns(is_all: bool, queues: &[QueuePattern]) -> vtq::Result<Vec<QueuePattern>> {
    Ok(if is_all { vec!["*".parse()?] } else { queues.to_vec() })
}

/// Rejects a purpose that lacks its queues or topics, and queues or topics that no purpose uses.
fn check(args: &GrantArgs, patterns: &[QueuePattern]) -> anyhow::Result<()> {
    let needs_queues =
        args.to.iter().any(|to| !matches!(to, Purpose::Plan | Purpose::Serve | Purpose::Publish));
    anyhow::ensure!(
        !needs_queues || !patterns.is_empty(),
        "this purpose is granted per queue: add --queue <QUEUE,...> or --all"
    );
    let publishes = args.to.contains(&Purpose::Publish);
    anyhow::ensure!(
        !publishes || !args.topics.is_empty(),
        "the purpose publish is granted per topic: add --topic <PATTERN,...>"
    );
    anyhow::ensure!(publishes || args.topics.is_empty(), "--topic needs the purpose publish: add it to --to");
    anyhow::ensure!(
        patterns.is_empty() || args.to.iter().any(|to| *to != Purpose::Publish),
        "the purpose publish does not depend on queues: remove --queue or --all"
    );
    Ok(())
}

pub(super) async fn revoke(global: &Global, output: Output, args: &RevokeArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let patterns = patterns(args.all, &args.queues)?;
    let topics: Vec<&str> = args.topics.iter().map(String::as_str).collect();
    let names = vtq.matching_queues(&patterns).await?;
    let statements = vtq.revoke_matching(&patterns, &topics, &args.role, args.dry_run).await?;
    let text = statements.join("\n");
    let document = json!({"role": args.role, "queues": names.iter().map(QueueName::as_str).collect::<Vec<_>>(),
        "revoked": !args.dry_run, "statements": statements});
    let nothing = format!("role `{}` has no privileges to revoke", args.role);
    if args.dry_run && !statements.is_empty() && !output.is_json() {
        output.line(&text)?;
    } else {
        output.done_or_remark(!statements.is_empty(), &text, &nothing, &document)?;
    }
    Ok(if statements.is_empty() { Exit::Nothing } else { Exit::Done })
}

fn queue_purpose(purpose: Purpose) -> Option<vtq::admin::Purpose> {
    Some(match purpose {
        Purpose::Send => vtq::admin::Purpose::Send,
        Purpose::SendUnique => vtq::admin::Purpose::SendUnique,
        Purpose::Work => vtq::admin::Purpose::Work,
        Purpose::Fire => vtq::admin::Purpose::Fire,
        Purpose::Batch => vtq::admin::Purpose::Batch,
        Purpose::Plan => vtq::admin::Purpose::Plan,
        Purpose::Operate => vtq::admin::Purpose::Operate,
        Purpose::Read => vtq::admin::Purpose::Read,
        Purpose::Serve => vtq::admin::Purpose::Serve,
        Purpose::Signal => vtq::admin::Purpose::Signal,
        Purpose::Publish => return None,
    })
}
