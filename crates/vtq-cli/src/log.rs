//! Sets up logging to standard error. Message bodies are never logged.

mod json;

use std::io::{self, IsTerminal};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::Layer;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{Targets, filter_fn};
use tracing_subscriber::fmt::format;
use tracing_subscriber::layer::SubscriberExt;

use self::json::JsonFormat;
use crate::args::start::Format;
use crate::args::{Args, Command};
use crate::environment::variable;
use crate::output::{clean, is_coloured, print_error};

/// Starts to log.
///
/// Records of the `log` crate are dropped, and other crates' `tracing` events are limited to INFO and above. Their
/// debug output includes statements, parameters and headers, which may hold secrets.
pub(crate) fn start(Args { global, command }: &Args) {
    let default = match (global.quiet, global.verbose) {
        (true, 0) => "error",
        // The web UI's audit log is on by default.
        (_, 0) => "warn,vtq_web=info",
        (_, 1) => "warn,vtq=info,vtq_web=info",
        (_, 2) => "info,vtq=debug",
        _ => "info,vtq=trace",
    };
    let wanted = variable("RUST_LOG").and_then(|wanted| match wanted.parse::<Targets>() {
        Ok(filter) => Some(filter),
        Err(error) => {
            print_error(&format!("RUST_LOG is ignored: {error}"));
            None
        }
    });
    let filter = wanted.unwrap_or_else(|| default.parse().expect("the defaults are filters"));
    let discreet = filter_fn(|event| match event.target() {
        // `vtq start` logs worker events itself, without the error texts.
        "vtq::worker" => false,
        target => target.starts_with("vtq") || *event.level() <= LevelFilter::INFO,
    });
    // Fields may quote untrusted text, so escape control characters.
    let fields = format::debug_fn(|writer, field, value| {
        let value = clean(&format!("{value:?}"));
        match field.name() {
            "message" => write!(writer, "{value}"),
            name => write!(writer, "{name}={value}"),
        }
    });
    let printer = tracing_subscriber::fmt::layer()
        .fmt_fields(fields.delimited(" "))
        .with_writer(io::stderr)
        .with_ansi(is_coloured(global.color, io::stderr().is_terminal()));
    let printer = match command {
        Command::Start(start) if matches!(start.log_format(global), Format::Json) => {
            printer.event_format(JsonFormat).boxed()
        }
        _ => printer.boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(discreet).with(filter).with(printer);
    // Only fails if there is a subscriber already, which then logs.
    let _ = tracing::subscriber::set_global_default(subscriber);
}
