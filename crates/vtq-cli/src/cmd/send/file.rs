//! `vtq send --file`: sends all messages of a file in one transaction.

use std::path::Path;

use tokio_postgres::Transaction;
use vtq::{ErrorKind, Outgoing, Queue, SendOptions, Vtq};

use super::options::expiring;
use crate::args::Global;
use crate::args::send::SendArgs;
use crate::exit::Exit;
use crate::input::read_ahead::refused;
use crate::input::reader::ReaderOptions;
use crate::interrupt::Interrupt;
use crate::output::Output;
use crate::support::bulk::print_sent;
use crate::support::load::{Load, Loader, load_file};

/// Messages to be sent.
struct Send<'a> {
    options: SendOptions,
    args: &'a SendArgs,
}

impl Loader for Send<'_> {
    const DONE: &'static str = "sent";
    const NOUN: &'static str = "message";

    async fn prepare(&mut self, vtq: Vtq) -> anyhow::Result<Vtq> {
        let keys = &self.args.keys;
        let key =
            [&keys.group_key, &keys.exclusive_key, &keys.unique_key].into_iter().find_map(Option::as_deref);
        let shard = match self.args.batch_id {
            Some(id) => vtq.shard_for_id(id).await?,
            None => vtq.shard_for(key).await?,
        };
        self.options = expiring(&shard, self.options.clone(), &self.args.options).await?;
        Ok(shard)
    }

    async fn put(&mut self, queue: &Queue, tx: &Transaction<'_>, batch: &[Outgoing]) -> vtq::Result<()> {
        let sent = queue.on(tx).send_batch(batch, &self.options).await;
        if sent.as_ref().is_err_and(|error| error.kind() == ErrorKind::QueueNotFound) {
            // The aborted transaction cannot tell whether the queue is missing or renamed, but another connection can.
            queue.options().await?;
        }
        sent.map(drop)
    }

    fn refused(name: &str, error: &vtq::Error) -> String {
        refused(name, error)
    }

    fn print_summary(&self, output: Output, queue: &Queue, number: u64) -> anyhow::Result<()> {
        print_sent(output, queue, number)
    }
}

pub(super) async fn run(
    global: &Global,
    output: Output,
    args: &SendArgs,
    path: &Path,
    reader_options: ReaderOptions,
    options: SendOptions,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    let load = Load { queue: &args.queue, path, batch: args.batch };
    load_file(global, output, load, reader_options, Send { options, args }, interrupt).await
}
