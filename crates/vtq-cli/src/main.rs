//! The `vtq` command: parses, runs, prints one error line, exits.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod args;
mod cmd;
mod development;
mod environment;
mod exit;
mod huge_pages;
mod input;
mod interrupt;
mod log;
mod manifest;
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
mod name_service;
mod output;
mod report;
mod runner;
mod support;
mod traceparent;

use std::io::Write;
use std::panic;
use std::process::ExitCode;

use tokio::runtime::{Builder, Runtime};
use vtq::Vtq;

use crate::args::{Args, Command, Usage};
use crate::exit::Exit;
use crate::output::{BrokenPipe, clean_lines, print, print_error};

/// A worker allocates each message on one thread, and frees it on another. The C library's allocator is slow at that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    name_service::use_built_in_sources();
    panic::set_hook(Box::new(|panic| {
        // Omit the panic's text, because it may quote a payload.
        let location =
            panic.location().map(|location| format!(" at {}:{}", location.file(), location.line()));
        print_error(&format!("internal error{}: this is a bug in vtq", location.unwrap_or_default()));
    }));
    panic::catch_unwind(start).unwrap_or(Exit::Failed).into()
}

fn start() -> Exit {
    let args = match args::parse() {
        Ok(args) => args,
        Err(usage) => return print_usage(&usage),
    };
    // These commands start PostgreSQL and the user's programs.
    if matches!(args.command, Command::Dev(_) | Command::Demo(_)) {
        huge_pages::restore();
    }
    log::start(&args);
    let runtime = match runtime(&args.command) {
        Ok(runtime) => runtime,
        Err(error) => {
            print_error(&format!("cannot start: {error}"));
            return Exit::Failed;
        }
    };
    let exit = runtime.block_on(run(args));
    // A thread that still waits for standard input must not keep the process.
    runtime.shutdown_background();
    exit
}

fn runtime(command: &Command) -> std::io::Result<Runtime> {
    // Passing jobs to a handler process takes less time than waking another thread for it.
    let has_one_process = matches!(command, Command::Start(start)
        if (start.spawn.is_some() || start.socket_fd.is_some()) && start.processes.unwrap_or(1) == 1);
    let mut builder =
        if has_one_process { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    builder.enable_all().build()
}

fn print_usage(usage: &Usage) -> Exit {
    match usage {
        Usage::Text(text) => {
            // A broken pipe, as in `vtq --help | head`, is not an error.
            let _ = print(text);
            Exit::Done
        }
        Usage::Help(text) => {
            let _ = std::io::stderr().write_all(clean_lines(text).as_bytes());
            Exit::Failed
        }
        Usage::Wrong(line) => {
            print_error(line);
            Exit::Failed
        }
    }
}

async fn run(args: Args) -> Exit {
    let Args { global, command } = args;
    if let Some(warning) = global.development_warning() {
        print_error(&warning);
    }
    let result = cmd::run(&global, command).await;
    // Wait until abandoned statements are cancelled. The server would otherwise still complete them.
    Vtq::all_cancelled().await;
    match result {
        Ok(exit) => exit,
        Err(error) if error.is::<BrokenPipe>() => Exit::Done,
        Err(error) => {
            print_error(&report::sentence(&global, &error).await);
            Exit::Failed
        }
    }
}
