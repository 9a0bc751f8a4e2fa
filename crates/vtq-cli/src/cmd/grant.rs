//! `vtq grant` and `vtq revoke`: a role's privileges on queues.

use std::collections::HashSet;

use serde_json::json;
use vtq::QueueName;

use crate::args::Global;
use crate::args::grant::{GrantArgs, Purpose, RevokeArgs};
use crate::exit::Exit;
use crate::output::Output;
use crate::support::per_queue::NO_QUEUES;

pub(super) async fn run(global: &Global, output: Output, args: &GrantArgs) -> anyhow::Result<Exit> {
    let needs_queues = !matches!(args.to, Purpose::Plan | Purpose::Serve);
    anyhow::ensure!(
        !needs_queues || args.all || !args.queues.is_empty(),
        "this purpose is granted per queue: add --queue <QUEUE,...> or --all"
    );
    let vtq = global.connect().await?;
    let names = if args.all { vtq.queue_names().await? } else { args.queues.clone() };
    let mut statements = vtq.grant_many(&names, &args.role, purpose(args.to), args.dry_run).await?;
    let lacks_queues = needs_queues && names.is_empty();
    // Grants on shared objects can be listed once per queue, so remove the duplicates.
    let mut seen = HashSet::new();
    statements.retain(|statement| seen.insert(statement.clone()));
    if output.is_json() {
        output.json(
            &json!({"role": args.role, "queues": names.iter().map(QueueName::as_str).collect::<Vec<_>>(),
            "granted": !args.dry_run, "statements": statements}),
        )?;
    } else if lacks_queues {
        output.remark(NO_QUEUES);
    } else if statements.is_empty() {
        output.remark(&format!("role `{}` already has the required privileges", args.role));
    } else if args.dry_run {
        output.line(&statements.join("\n"))?;
    } else {
        output.done(&statements.join("\n"), &())?;
    }
    Ok(if lacks_queues { Exit::Nothing } else { Exit::Done })
}

pub(super) async fn revoke(global: &Global, output: Output, args: &RevokeArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let names = if args.all { vtq.queue_names().await? } else { args.queues.clone() };
    let statements = vtq.revoke(&names, &args.role, args.dry_run).await?;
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

fn purpose(purpose: Purpose) -> vtq::admin::Purpose {
    match purpose {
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
    }
}
