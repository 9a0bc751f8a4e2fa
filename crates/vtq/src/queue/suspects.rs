//! What a worker's reads know about suspects. `sql/core/recovery.sql` has the rule.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::message::{Isolation, Message, MessageId};
use crate::name::QueueName;
use crate::sql;
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;

/// Which suspects a worker pool can take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SuspectTerms {
    /// Reads pass over the suspects that need more isolation.
    pub(crate) max_isolation: Isolation,
    pub(crate) has_extra_processes: bool,
}

const NAMES: [(Isolation, &str); 4] = [
    (Isolation::None, "none"),
    (Isolation::Process, "process"),
    (Isolation::OnlySuspect, "only_suspect"),
    (Isolation::Worker, "worker"),
];

impl SuspectTerms {
    /// Returns the argument `skipped_isolations` of a claim.
    pub(crate) fn skipped(self) -> Vec<&'static str> {
        NAMES.iter().filter(|(isolation, _)| *isolation > self.max_isolation).map(|(_, name)| *name).collect()
    }
}

/// Adds how each of these leased suspects is isolated.
pub(crate) async fn look_up<C: Caller>(
    client: &C,
    queue: &QueueName,
    terms: SuspectTerms,
    mut suspects: HashMap<MessageId, &mut Message>,
) -> Result<()> {
    // After an error, each counts as a last attempt that has crashed a process.
    for message in suspects.values_mut() {
        message.isolation = if terms.has_extra_processes { Isolation::Process } else { Isolation::Worker };
        message.unstarted_ct = message.max_attempts;
    }
    let what = format!("look up suspects in queue `{queue}`");
    let ids: Vec<MessageId> = suspects.keys().copied().collect();
    let params: Params<'_> = &[&queue.as_str(), &ids, &terms.has_extra_processes];
    for row in call::rows(client, &what, sql::DESCRIBE_SUSPECTS, params).await? {
        let Some(message) = suspects.get_mut(&call::column(&row, "msg_id", &what)?) else { continue };
        let name: String = call::column(&row, "isolation", &what)?;
        if let Some((isolation, _)) = NAMES.iter().find(|(_, known)| *known == name) {
            message.isolation = *isolation;
        }
        message.unstarted_ct = call::column(&row, "unstarted_ct", &what)?;
        message.has_crashed_alone = call::column(&row, "has_crashed_alone", &what)?;
        let seconds: Option<f64> = call::column(&row, "expires_in", &what)?;
        let expires_in = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        message.expires_at = expires_in.and_then(|time| Instant::now().checked_add(time));
    }
    Ok(())
}
