//! `vtq send --file`: sends all messages of a file in one transaction.

use std::path::Path;

use tokio_postgres::Transaction;
use vtq::{Outgoing, Queue, SendOptions, Vtq};

use super::options::expiring;
use crate::args::Global;
use crate::args::send::SendArgs;
use crate::cmd::load::{Intake, Place, take_in};
use crate::cmd::summary::print_sent;
use crate::exit::Exit;
use crate::input::read_ahead::refused;
use crate::input::reader::Wanted;
use crate::interrupt::Interrupt;
use crate::output::Output;

/// Messages to be sent.
struct Send<'a> {
    options: SendOptions,
    args: &'a SendArgs,
}

impl Intake for Send<'_> {
    const DONE: &'static str = "sent";
    const ONE: &'static str = "message";

    async fn prepare(&mut self, vtq: Vtq) -> anyhow::Result<Vtq> {
        let keys = &self.args.keys;
        let key =
            [&keys.group_key, &keys.exclusive_key, &keys.unique_key].into_iter().find_map(Option::as_deref);
        let shard = vtq.shard_for(key).await?;
        self.options = expiring(&shard, self.options.clone(), &self.args.options).await?;
        Ok(shard)
    }

    async fn put(&mut self, queue: &Queue, tx: &Transaction<'_>, batch: &[Outgoing]) -> vtq::Result<()> {
        queue.on(tx).send_batch(batch, &self.options).await.map(drop)
    }

    fn refused(name: &str, error: &vtq::Error) -> String {
        refused(name, error)
    }

    fn conclude(&self, output: Output, queue: &Queue, number: u64) -> anyhow::Result<()> {
        print_sent(output, queue, number)
    }
}

pub(super) async fn run(
    global: &Global,
    output: Output,
    args: &SendArgs,
    path: &Path,
    wanted: Wanted,
    options: SendOptions,
    interrupt: &Interrupt,
) -> anyhow::Result<Exit> {
    let place = Place { queue: &args.queue, path, batch: args.batch };
    take_in(global, output, place, wanted, Send { options, args }, interrupt).await
}
