//! `vtq start`: a worker whose handler is a command, a URL or a handler process.

mod declare;
mod events;
mod http;
mod init;
mod login;
mod otlp;
mod remote;
mod service;

use anyhow::Context as _;
use vtq::signals::Signals;

use self::service::Service;
use crate::args::Global;
use crate::args::start::StartArgs;
use crate::exit::Exit;
use crate::runner::handlers::Handlers;
use crate::runner::reload;

pub(crate) async fn run(global: &Global, mut args: StartArgs) -> anyhow::Result<Exit> {
    if init::is_needed(&args) {
        return init::run(&args.forward).await;
    }
    // Catch signals first, because a supervisor may stop this process right after starting it.
    let is_remote = args.socket_fd.is_some() || args.spawn.is_some();
    let signals = if is_remote { Signals::catch_relayed() } else { Signals::catch() };
    let mut signals = signals.context("cannot catch signals")?;
    if reload::is_needed(&mut args) {
        return remote::run_with_reload(global, &args, signals).await;
    } else if let Some(fd) = args.socket_fd {
        return remote::run_in_parent(global, &args, fd, signals).await;
    } else if let Some(command) = &args.spawn {
        return remote::run_in_children(global, &args, command, signals).await;
    }
    let service = Service::new(global, &args, None)?;
    let Service { log, groups, shutdown, .. } = &service;
    let handlers = Handlers::new(&args, log, groups, shutdown)?;
    let stopped =
        service.run(handlers, None, async { Ok(None) }, service.until_second_signal(&mut signals)).await?;
    Ok(service::exit(stopped.as_ref()))
}
