//! `vtq keys`: the keys in use, with their holders and waiting messages.

use vtq::admin::KeyInUse;

use crate::args::Global;
use crate::args::message::KeysArgs;
use crate::exit::Exit;
use crate::output::{Cell, Output, Table};

/// The database stops counting the waiting messages of a key at this number.
const MAX_COUNTED: u64 = 10_000;

pub(super) async fn run(global: &Global, output: Output, args: &KeysArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let queue = vtq.queue(&args.queue)?;
    let keys = queue.keys(args.key.as_deref(), args.limit).await?;
    output.with_ages(&vtq).await.list(&keys, || table(args.queue.as_str(), &keys))?;
    if !keys.is_empty() {
        return Ok(Exit::Done);
    }
    output.remark(match args.key {
        Some(_) => "no message has this key or is waiting for it",
        None => "no key is in use",
    });
    Ok(Exit::Nothing)
}

fn table(queue: &str, keys: &[KeyInUse]) -> Table {
    let mut table = Table::new(["kind", "key", "held by", "state", "since", "waiting"])
        .spare(&["waiting", "held by", "state", "since"]);
    for key in keys {
        let others = if key.holders > 1 { format!(" and {} more", key.holders - 1) } else { String::new() };
        let holder = key.id.map(|id| format!("{queue}/{id}{others}"));
        let waiting = if key.waiting >= MAX_COUNTED {
            format!("{MAX_COUNTED} or more")
        } else {
            key.waiting.to_string()
        };
        table.row([
            Cell::text(&key.kind),
            Cell::text(&key.key),
            Cell::optional(holder.as_deref()),
            Cell::optional(key.state.as_deref()),
            Cell::time(key.since),
            Cell::number(waiting),
        ]);
    }
    table
}
