//! Logging: to standard error, and never a message.

use std::io::{self, IsTerminal};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{Targets, filter_fn};
use tracing_subscriber::fmt::format;
use tracing_subscriber::layer::SubscriberExt;

use crate::args::Global;
use crate::output::{clean, is_coloured, print_error};

/// Starts to log.
///
/// What other crates log through `log` is not collected at all, and of what they trace only the important: a driver
/// or a client that traces its work shows statements, parameters and headers, and those hold secrets.
pub(crate) fn start(global: &Global) {
    let default = match (global.quiet, global.verbose) {
        (true, 0) => "error",
        // What somebody does on the page, or looks at, is written down.
        (_, 0) => "warn,vtq_web=info",
        (_, 1) => "warn,vtq=info,vtq_web=info",
        (_, 2) => "info,vtq=debug",
        _ => "info,vtq=trace",
    };
    let wanted = std::env::var("RUST_LOG").ok().filter(|wanted| !wanted.trim().is_empty());
    let wanted = wanted.and_then(|wanted| match wanted.parse::<Targets>() {
        Ok(filter) => Some(filter),
        Err(error) => {
            print_error(&format!("RUST_LOG is ignored: {error}"));
            None
        }
    });
    let filter = wanted.unwrap_or_else(|| default.parse().expect("the defaults are filters"));
    let discreet = filter_fn(|event| match event.target() {
        // What a worker does is told by `vtq start` itself, in lines of its own and without the texts of errors.
        "vtq::worker" => false,
        target => target.starts_with("vtq") || *event.level() <= LevelFilter::INFO,
    });
    // An event quotes what a server or a file says.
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
    let subscriber = tracing_subscriber::registry().with(discreet).with(filter).with(printer);
    // Only fails if there is a subscriber already, which then logs.
    let _ = tracing::subscriber::set_global_default(subscriber);
}
