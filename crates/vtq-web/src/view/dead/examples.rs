//! Sample dead letters of a cause, and what they have in common.

use maud::{Html, html};
use vtq::admin::Cause;

use crate::access::Field;
use crate::view::{Visitor, error_text};
use crate::watch::Example;
use crate::words::pluralize;

/// Renders links to the samples.
pub(super) fn links(name: &str, cause: &Cause, example: &Example) -> Html {
    html! {
        @for (position, letter) in example.letters.iter().enumerate() {
            @if position > 0 { ", " }
            a.m href=(format!("/q/{name}/{}", letter.id)) { (letter.id) }
        }
        @if cause.letters > example.letters.len() as u64 {
            " " a.why href=(format!("/q/{name}/letters?cause={}", cause.cause)) { "view all" }
        }
    }
}

/// Renders the field that distinguishes these dead letters from successful messages.
pub(super) fn common(queue: &str, example: &Example, visitor: &Visitor) -> Html {
    let Some(common) = example.common.first() else { return html! { "No common field found." } };
    let field = serde_json::json!({ &common.key: &common.value }).to_string();
    let kind = if common.part == "headers" { Field::Headers } else { Field::Payload };
    let key = html! { span.m { (error_text::cut(&common.key, 60)) } };
    html! {
        @match visitor.access.reveal(queue, &[]).masked(kind, &field) {
            Some(masked) if masked == field => {
                (key) " is " span.m { (error_text::cut(common.value.get(), 60)) }
                @if common.dead == common.dead_of { " in all" } @else { " in " (common.dead) " of " (common.dead_of) }
                " sampled dead letters, and in " (common.done) " of " (pluralize(common.done_of, "successful message")) "."
            }
            masked => {
                @if masked.is_some() { (key) } @else { "One field" }
                " has the same value in nearly all of these dead letters, unlike in successful messages."
            }
        }
    }
}
