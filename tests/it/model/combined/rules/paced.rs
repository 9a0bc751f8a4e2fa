//! The rules of a paced redrive: which dead letters its steps retry, and when it may end.

use super::super::step::{Redrive, RedriveFunction};
use super::super::world::{Message, Paced, Span, World};
use super::{Check, Verdict};

impl Check<'_> {
    pub(super) fn start_redrive(&mut self, redrive: Redrive, is_slow: bool) -> Verdict {
        let left_ct = usize::try_from(self.rows[0].as_u64().unwrap()).unwrap();
        let matching_ct = self.before.dead(self.queue).filter(|m| redrive.filter.matches(m)).count();
        ensure!(
            left_ct == matching_ct || !self.is_alone,
            "the redrive is for {left_ct} of {matching_ct} dead letters"
        );
        let started_at = Span::at(self.now.from);
        self.after.paced[self.queue as usize] =
            Some(Paced { redrive, is_slow, started_at, is_running: true, left_ct });
        Ok(())
    }

    pub(super) fn may_reject_start(&self) -> bool {
        self.may_have_seen(|world| world.paced[self.queue as usize].is_some_and(|paced| paced.is_running))
    }

    pub(super) fn redrive_step(&mut self) -> Verdict {
        let (queue, state) = (self.queue, self.rows[0].as_str());
        let running = |world: &World| world.paced[queue as usize].filter(|paced| paced.is_running);
        // A snapshot may hide the start of the redrive.
        let is_hidden = state.is_none() && self.may_have_seen(|world| world.paced[queue as usize].is_none());
        let Some(mut paced) = running(self.before).filter(|_| !is_hidden) else {
            ensure!(
                state != Some("running") && self.changes.is_empty(),
                "a redrive has continued after its end"
            );
            return Ok(());
        };
        let retried = self.retry_removed(&paced.redrive)?;
        ensure!(retried.len() <= paced.left_ct, "the redrive has retried too many dead letters");
        if let Some(late) = retried.iter().find(|m| m.dead_at.is_some_and(|at| at.is_after(paced.started_at)))
        {
            return Err(format!("{} was retried, but was dead-lettered after the start", late.id));
        }
        paced.left_ct -= retried.len();

        let target = paced.redrive.target(queue);
        let has_work = |world: &World| {
            let is_due = |m: &&Message| {
                paced.redrive.filter.matches(m)
                    && !self.is_outdated(world, m, &paced.redrive)
                    && m.dead_at.is_some_and(|at| paced.started_at.is_after(at))
            };
            paced.left_ct > 0
                && world.dead(queue).filter(is_due).any(|m| !world.is_key_in_use(target, m.key, self.now))
        };
        match state {
            Some("running") => {
                let is_idle = retried.is_empty() && self.is_alone && !paced.is_slow;
                ensure!(!is_idle, "the redrive neither retries nor finishes");
            }
            Some("finished") => {
                ensure!(self.may_see(|world| !has_work(world)), "the redrive has finished too early");
            }
            _ => {
                let known = self.before.entry(target);
                let is_target_gone =
                    self.may_have_seen(|world| !known.exists || world.entry(target).drop_ct != known.drop_ct);
                ensure!(is_target_gone, "the redrive has stopped without a reason");
            }
        }
        paced.is_running = state == Some("running");
        self.after.paced[queue as usize] = Some(paced);
        Ok(())
    }

    /// An undo stops the redrive of its operation, if it saw that redrive when it began.
    pub(super) fn stop_undone_redrive(&mut self, undone: i64) {
        let is_undone = |world: &World| {
            world.paced[self.queue as usize].is_some_and(
                |paced| matches!(paced.redrive.function, RedriveFunction::With { operation, .. } if operation == undone),
            )
        };
        if !self.may_have_seen(|world| !is_undone(world))
            && let Some(paced) = &mut self.after.paced[self.queue as usize]
        {
            paced.is_running = false;
        }
    }
}
