//! The family of a job as a tree, and the descendant that blocks it.

use maud::{Html, html};
use vtq::admin::{AwaitedJob, Relative, Scope};
use vtq::{MessageId, Reason};

use super::error_text::{self, cut};
use super::{Visitor, act_button, waiting};
use crate::access::Field;
use crate::privileges::Action;
use crate::words::{capitalize, count, pluralize};

/// Deeper generations are not indented further.
const MAX_INDENT: usize = 8;

/// A job and the rows of `vtq.family` for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Family<'a> {
    pub(crate) queue: &'a str,
    pub(crate) id: MessageId,
    pub(crate) jobs: &'a [Relative],
    /// The jobs that a retry of the family includes if they are dead.
    pub(crate) awaited: &'a [AwaitedJob],
}

impl<'a> Family<'a> {
    fn is_own(self, job: &Relative) -> bool {
        job.queue == self.queue && job.id == self.id
    }

    /// Returns the job and its ancestors, the job first.
    pub(crate) fn lineage(self) -> Vec<&'a Relative> {
        let mut lineage: Vec<&Relative> = Vec::new();
        for job in self.jobs.iter().rev().skip_while(|job| !self.is_own(job)) {
            if lineage.last().is_none_or(|child| job.depth < child.depth) {
                lineage.push(job);
            }
        }
        lineage
    }

    /// Renders the sentences that name the parent and the blocker.
    pub(super) fn summary(self, visitor: &Visitor) -> Html {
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

    /// Renders the button that retries all dead letters of the family, unless the job is the only one.
    pub(super) fn retry_button(self, visitor: &Visitor) -> Option<Html> {
        let dead: Vec<_> = self.awaited.iter().filter(|job| job.is_dead).collect();
        let is_alone = dead.iter().all(|job| job.queue == self.queue && job.id == self.id);
        if is_alone || visitor.rights.may_act && !may_retry(self.awaited, visitor) {
            return None;
        }
        let name = format!("{}/{}", self.queue, self.id);
        let text = format!("Retry {} of this family", pluralize(dead.len() as u64, "dead letter"));
        let command = format!("vtq dlq retry {name} --family");
        let is_offered = dead.iter().all(|job| visitor.may(Action::Retry, &job.queue));
        Some(act_button(&format!("/q/{name}/redrive?family=true"), &text, true, &command, is_offered))
    }

    pub(super) fn section(self, visitor: &Visitor) -> Html {
        html! {
            @if !self.jobs.is_empty() {
                section #family {
                    h2 { "Family" }
                    ol.tree { @for (place, job) in self.jobs.iter().enumerate() { (self.line(place, job, visitor)) } }
                }
            }
        }
    }

    /// Returns the last error of a job, or else why it was dead-lettered.
    fn error(self, job: &Relative, visitor: &Visitor) -> Option<String> {
        // The IDs make the errors of each queue one view in the audit log.
        let shown =
            self.jobs.iter().filter(|other| other.queue == job.queue && other.error_message.is_some());
        let ids: Vec<_> = shown.map(|other| other.id).collect();
        let text = visitor.access.reveal(&job.queue, &ids).text(Field::Error, job.error_message.as_deref());
        error_text::label(job.error_class.as_deref(), job.error_code.as_deref(), text)
            .or_else(|| job.reason.as_deref().map(|reason| capitalize(Reason::in_words(reason))))
    }

    fn line(self, place: usize, job: &Relative, visitor: &Visitor) -> Html {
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
                        @if let Some(error) = self.error(job, visitor) { br; bdi.why { (error) } }
                    }
                }
            }
        }
    }
}

/// Returns whether the visitor may retry a family. A job that is still queued may be a dead letter by the time of the retry.
pub(crate) fn may_retry(jobs: &[AwaitedJob], visitor: &Visitor) -> bool {
    jobs.iter().all(|job| visitor.access.allows(Scope::Operate, &job.queue))
}

fn is_dead(job: &Relative) -> bool {
    job.location == "dead_letter"
}

fn is_visible(job: &Relative, visitor: &Visitor) -> bool {
    visitor.access.allows(Scope::View, &job.queue)
}

fn link(job: &Relative, visitor: &Visitor) -> Html {
    html! {
        @if is_visible(job, visitor) { a.m href=(format!("/q/{}/{}", job.queue, job.id)) { (job.queue) "/" (job.id) } }
        @else { "a job in another queue" }
    }
}

fn status(job: &Relative, visitor: &Visitor) -> Html {
    let step = visitor.access.reveal(&job.queue, &[]).text(Field::Key, job.step.as_deref());
    waiting::status(&job.location, job.wait_reason.as_deref(), job.step_kind.as_deref(), step)
}
