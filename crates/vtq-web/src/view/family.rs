//! The family of a job as a tree, and the descendant that blocks it.

use maud::{Markup, html};
use vtq::MessageId;
use vtq::admin::{Relative, Scope};

use super::error_text::cut;
use super::{Visitor, act_button, waiting};
use crate::access::Field;
use crate::words::count;

/// Deeper generations are not indented further.
const MAX_INDENT: usize = 8;

/// A job and the rows of `vtq.family` for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Family<'a> {
    pub(crate) queue: &'a str,
    pub(crate) id: MessageId,
    pub(crate) jobs: &'a [Relative],
}

impl<'a> Family<'a> {
    fn is_own(self, job: &Relative) -> bool {
        job.queue == self.queue && job.id == self.id
    }

    /// Returns the job and its ancestors, the job first.
    pub(crate) fn lineage(self) -> Vec<&'a Relative> {
        self.lineage_of(|job| self.is_own(job))
    }

    fn lineage_of(self, is_wanted: impl Fn(&Relative) -> bool) -> Vec<&'a Relative> {
        let mut lineage: Vec<&Relative> = Vec::new();
        for job in self.jobs.iter().rev().skip_while(|job| !is_wanted(job)) {
            if lineage.last().is_none_or(|child| job.depth < child.depth) {
                lineage.push(job);
            }
        }
        lineage
    }

    /// Returns the dead letter to retry first, and how many dead ancestors wait for it. It is the blocker, or else the job.
    fn first_to_retry(self) -> Option<(&'a Relative, usize)> {
        let has_dead_blocker = self.jobs.iter().any(|job| job.is_blocker && is_dead(job));
        let lineage = if has_dead_blocker { self.lineage_of(|job| job.is_blocker) } else { self.lineage() };
        let first = lineage.first()?;
        let waiting = lineage.windows(2).take_while(|pair| pair[0].is_awaited);
        let dead_ct = waiting.filter(|pair| is_dead(pair[1])).count();
        (has_dead_blocker || is_dead(first) && dead_ct > 0).then_some((*first, dead_ct))
    }

    /// Renders the sentences that name the parent and the blocker.
    pub(super) fn summary(self, visitor: &Visitor) -> Markup {
        html! {
            @if let [job, parent, ..] = self.lineage()[..] {
                " Its parent is " (link(parent, visitor)) "."
                @if is_dead(job) && !job.is_awaited { " The parent has continued without it, and may have compensated for the failure." }
            }
            @if let Some(blocker) = self.jobs.iter().find(|job| job.is_blocker) {
                " It is blocked by " (link(blocker, visitor))
                @if is_visible(blocker, visitor) { ", which is " (status(blocker, visitor)) }
                "."
            }
        }
    }

    /// Renders the button that retries a dead descendant, or the job itself, together with the dead ancestors.
    pub(super) fn retry_button(self, visitor: &Visitor) -> Option<Markup> {
        let (job, dead_ct) = self.first_to_retry().filter(|(job, _)| is_visible(job, visitor))?;
        let name = format!("{}/{}", job.queue, job.id);
        let text = format!("Retry {name}{}", if dead_ct > 0 { " and its dead ancestors" } else { "" });
        let command = format!("vtq dlq retry {name} --with-ancestors");
        Some(act_button(&format!("/q/{name}/redrive?with_ancestors=true"), &text, true, &command, visitor))
    }

    pub(super) fn section(self, visitor: &Visitor) -> Markup {
        html! {
            @if !self.jobs.is_empty() {
                section #family {
                    h2 { "Family" }
                    ol.tree { @for (place, job) in self.jobs.iter().enumerate() { (self.line(place, job, visitor)) } }
                }
            }
        }
    }

    fn line(self, place: usize, job: &Relative, visitor: &Visitor) -> Markup {
        let descendants = self.jobs[place + 1..].iter().take_while(|other| other.depth > job.depth);
        let listed = descendants.filter(|other| other.depth == job.depth + 1).count();
        html! {
            li aria-current=[self.is_own(job).then_some("true")] {
                @for _ in 0..job.depth.min(MAX_INDENT) { i aria-hidden="true" {} }
                p {
                    span.sr { "Generation " (job.depth + 1) ": " }
                    (link(job, visitor))
                    @if is_visible(job, visitor) {
                        @if let Some(kind) = &job.kind { " " bdi { (cut(kind, 60)) } }
                        " " span.why { (status(job, visitor)) }
                        @if listed < job.child_ct { span.why { " · " (listed) " of " (count(job.child_ct as u64)) " children are shown" } }
                    }
                }
            }
        }
    }
}

fn is_dead(job: &Relative) -> bool {
    job.location == "dead_letter"
}

fn is_visible(job: &Relative, visitor: &Visitor) -> bool {
    visitor.access.allows(Scope::View, &job.queue)
}

fn link(job: &Relative, visitor: &Visitor) -> Markup {
    html! {
        @if is_visible(job, visitor) { a.m href=(format!("/q/{}/{}", job.queue, job.id)) { (job.queue) "/" (job.id) } }
        @else { "a job in another queue" }
    }
}

fn status(job: &Relative, visitor: &Visitor) -> Markup {
    let step = visitor.access.reveal(&job.queue, &[]).text(Field::Key, job.step.as_deref());
    waiting::status(&job.location, job.wait_reason.as_deref(), job.step_kind.as_deref(), step)
}
