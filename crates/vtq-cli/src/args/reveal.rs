//! `--reveal`, for commands that print payloads or headers as text.

use std::borrow::Cow;
use std::io::{self, IsTerminal};

use vtq::admin::mask_secrets;

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct RevealArgs {
    /// Show the values of keys such as password and token, which are masked on a terminal
    ///
    /// The audit log records this as view_secrets.
    #[arg(long)]
    pub(crate) reveal: bool,
}

impl RevealArgs {
    /// Returns JSON text as it is to be printed. A pipe or a file gets exact values, because a program may copy them.
    pub(crate) fn apply(self, json: &str) -> Cow<'_, str> {
        if self.reveal || !io::stdout().is_terminal() { Cow::Borrowed(json) } else { mask_secrets(json) }
    }
}
