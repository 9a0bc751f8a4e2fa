//! `vtq dlq`: the dead letters.

mod causes;
mod dry_run;
mod export;
mod family;
mod import;
mod list;
mod paced;
mod purge;
mod retry;
mod show;
mod trial;

use serde_json::json;

use crate::args::Global;
use crate::args::dlq::{DlqCommand, NoticeArgs};
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::Output;

pub(super) async fn run(
    global: &Global,
    output: Output,
    command: DlqCommand,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    match command {
        DlqCommand::Causes(args) => causes::run(global, output, args).await,
        DlqCommand::List(args) => list::run(global, output, args).await,
        DlqCommand::Show(args) => show::run(global, output, &args).await,
        DlqCommand::Retry(args) => retry::some(global, output, &args).await,
        DlqCommand::RetryAll(args) => retry::all(global, output, args, interrupt).await,
        DlqCommand::Status(args) => paced::status(global, output, &args).await,
        DlqCommand::Stop(args) => paced::stop(global, output, &args).await,
        DlqCommand::Continue(args) => paced::resume(global, output, &args, interrupt).await,
        DlqCommand::Purge(args) => purge::run(global, output, &args, interrupt).await,
        DlqCommand::Export(args) => export::run(global, output, &args, interrupt).await,
        DlqCommand::Import(args) => import::run(global, output, &args, interrupt).await,
        DlqCommand::Notice(args) => notice(global, output, &args).await,
    }
}

/// Sends a test notification.
async fn notice(global: &Global, output: Output, args: &NoticeArgs) -> anyhow::Result<Exit> {
    let notified = global.connect().await?.queue(&args.queue)?.try_on_dead().await?;
    output.done(
        &format!("sent a test notification to queue {notified} for queue {}", args.queue),
        &json!({ "told": notified }),
    )?;
    Ok(Exit::Done)
}
