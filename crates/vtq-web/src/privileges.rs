//! The actions that the server's database role cannot run. Pages omit their buttons.
//!
//! This is no access control: `access.rs` checks the visitor, and PostgreSQL checks the role.

use std::collections::{HashMap, HashSet};

use vtq::Vtq;

/// A group of buttons that need the same privileges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Pausing or resuming a queue.
    Pause,
    /// Making a queued message due.
    RunNow,
    Interrupt,
    Signal,
    Send,
    /// Also sending an archived message again, and being the destination of a move.
    SendWithKey,
    /// Returning dead letters to their queue at once.
    Retry,
    /// Cancelling, purging, moving, paced retries, and undoing an operation.
    Undoable,
    /// Changing a schedule.
    Plan,
}

/// The privileges without which an action fails. `vtq.grant` gives more, but a role with
/// hand-written grants should keep the buttons that work.
const NEEDS: [(Action, &str, &str); 13] = [
    (Action::Pause, "_%s_removed", "INSERT"),
    (Action::RunNow, "%s", "UPDATE vt"),
    (Action::Interrupt, "%s", "UPDATE vt"),
    (Action::Interrupt, "%s_attempts", "INSERT"),
    (Action::Signal, "%s", "UPDATE vt"),
    (Action::Signal, "_insertable_step", "INSERT"),
    (Action::Send, "%s", "INSERT message"),
    (Action::SendWithKey, "%s", "INSERT unique_key"),
    (Action::Retry, "%s", "INSERT msg_id"),
    (Action::Retry, "%s_dlq", "DELETE"),
    (Action::Undoable, "_%s_removed", "INSERT"),
    (Action::Undoable, "_%s_removed", "SELECT"),
    (Action::Plan, "_schedule", "UPDATE paused_until"),
];

/// The privilege of the grant `signal`, which replaces the others that a signal needs.
const SIGNAL_GRANT: (&str, &str) = ("_%s_seq", "USAGE");

/// What the role may do in each queue. An action counts as permitted unless it is known to fail.
#[derive(Debug, Default)]
pub(crate) struct Privileges {
    denied: HashMap<String, Vec<Action>>,
}

impl Privileges {
    pub(crate) async fn fetch(vtq: Vtq) -> vtq::Result<Self> {
        let mut needs = NEEDS.map(|(_, table, privilege)| (table, privilege)).to_vec();
        needs.push(SIGNAL_GRANT);
        let (missing, ungranted): (Vec<_>, Vec<_>) = vtq
            .missing_privileges(&needs)
            .await?
            .into_iter()
            .partition(|(_, position)| *position < NEEDS.len());
        let without_signal_grant: HashSet<_> = ungranted.into_iter().map(|(queue, _)| queue).collect();
        let mut denied = HashMap::<_, Vec<_>>::new();
        for (queue, position) in missing {
            let action = NEEDS[position].0;
            if action != Action::Signal || without_signal_grant.contains(&queue) {
                denied.entry(queue).or_default().push(action);
            }
        }
        Ok(Self { denied })
    }

    pub(crate) fn are_complete(&self) -> bool {
        self.denied.is_empty()
    }

    pub(crate) fn permit(&self, action: Action, queue: &str) -> bool {
        self.denied.get(queue).is_none_or(|denied| !denied.contains(&action))
    }
}
