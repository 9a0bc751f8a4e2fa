//! Whether jobs share a handler process.

use crate::args::start::StartArgs;

/// How many jobs a normal process gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    Many,
    /// The worker has a process for each of its slots.
    OneAtATime {
        slots: usize,
    },
    /// `--max-jobs 1`.
    OnlyOne {
        slots: usize,
    },
}

impl Sharing {
    pub(super) fn of(args: &StartArgs) -> Self {
        let slots = args.queues.iter().flat_map(|queues| &queues.0).map(|pool| pool.slots).sum();
        if args.max_jobs == Some(1) {
            Self::OnlyOne { slots }
        } else if usize::from(args.processes.unwrap_or(1)) >= slots {
            Self::OneAtATime { slots }
        } else {
            Self::Many
        }
    }
}
