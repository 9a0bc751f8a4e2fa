//! `vtq shards`: lists, prepares and joins shards.

use anyhow::ensure;
use serde_json::json;
use vtq::Vtq;

use crate::args::Global;
use crate::args::shards::ShardsCommand;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table};
use crate::report;

pub(super) async fn run(global: &Global, output: Output, command: ShardsCommand) -> anyhow::Result<Exit> {
    ensure!(
        global.has_shards(),
        "this command needs all shards: list them in VTQ_SHARD_URLS or --shard-urls, and omit --shard"
    );
    let vtq = global.connect_for_slow_statements().await?;
    let count = vtq.shards().len();
    match command {
        ShardsCommand::List => return list(output, &vtq).await,
        ShardsCommand::Prepare => {
            vtq.prepare_shards().await?;
            let text = format!(
                "{count} databases are ready: configure all senders and workers with the full list, then run: vtq shards join"
            );
            output.done(&text, &json!({"shards": count}))?;
        }
        ShardsCommand::Join => {
            let pinned = vtq.join_shards().await?;
            let stay = match pinned {
                0 => String::new(),
                1 => "; 1 key is in use and stays on its shard: run this again later to move it".into(),
                _ => format!(
                    "; {pinned} keys are in use and stay on their shards: run this again later to move them"
                ),
            };
            output.done(
                &format!("{count} shards have joined{stay}"),
                &json!({"shards": count, "pinned_keys": pinned}),
            )?;
        }
    }
    Ok(Exit::Done)
}

async fn list(output: Output, vtq: &Vtq) -> anyhow::Result<Exit> {
    let count = vtq.shards().len();
    let (mut table, mut documents) = (Table::new(["shard", "database", "state"]), Vec::new());
    for (position, shard) in vtq.shards().iter().enumerate() {
        let (state, error) = match shard.which_shard().await {
            Ok(None) => ("new", None),
            Ok(Some((number, of, _))) if number != position || of > count => {
                ("misplaced", Some(format!("it is shard {number} of {of}")))
            }
            Ok(Some((_, _, true))) => ("joined", None),
            Ok(Some(_)) => ("joining", None),
            Err(error) => ("away", Some(report::chain(&error.into()))),
        };
        let text = error.as_ref().map_or_else(
            || state.to_owned(),
            |error| format!("{}: {error}", state.replace("away", "unavailable")),
        );
        table.row([Cell::number(position), Cell::text(shard.redacted()), Cell::text(text).prose()]);
        documents
            .push(json!({"shard": position, "database": shard.redacted(), "state": state, "error": error}));
    }
    output.list(&documents, || table)?;
    Ok(if documents.iter().all(|one| one["state"] == "joined") { Exit::Done } else { Exit::Nothing })
}
