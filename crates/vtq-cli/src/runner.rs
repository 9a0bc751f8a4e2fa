//! The handlers of `vtq start`, which pass each message to a command, a URL or a handler process, and the log that they write to.

mod capture;
pub(crate) mod child;
mod curl;
mod exec;
mod guard;
pub(crate) mod handlers;
mod html;
pub(crate) mod log;
mod memory;
mod pipe;
mod progress;
pub(crate) mod reload;
pub(crate) mod remote;
mod reply;
mod result;
mod run_result;
pub(crate) mod shutdown;
mod stack_trace;
mod supervisor;
pub(crate) mod url;
