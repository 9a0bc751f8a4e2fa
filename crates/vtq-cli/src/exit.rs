//! The exit codes of `vtq`.

use std::process::ExitCode;

macro_rules! exits {
    ($($(#[$about:meta])+ $exit:ident = $code:literal, $words:literal;)+) => {
        /// How a command ended.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Exit {
            $($(#[$about])+ $exit,)+
            /// The exit code of a child process.
            As(u8),
        }

        /// Every exit code and what it says, for the help.
        pub(crate) const CODES: &[(u8, &str)] = &[$(($code, $words)),+];

        impl From<Exit> for ExitCode {
            fn from(exit: Exit) -> Self {
                Self::from(match exit {
                    $(Exit::$exit => $code,)+
                    Exit::As(code) => code,
                })
            }
        }
    };
}

exits! {
    /// It did what it was asked.
    Done = 0, "done";
    /// The answer is no.
    Nothing = 1, "the answer is no: nothing matched, or a check found something";
    /// It failed.
    Failed = 2, "failed";
    /// A worker had to give back messages whose handlers were running.
    HandlersInterrupted = 3, "a worker gave back what it ran, or could not record how it ended";
    /// A signal ended it.
    Interrupted = 130, "interrupted";
}
