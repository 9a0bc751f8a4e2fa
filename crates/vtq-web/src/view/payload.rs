//! The payload, the headers and the result of a message. They are sent to the browser only on request.

use maud::{Html, html};
use serde_json::value::RawValue;
use vtq::admin::mask_secrets;

use super::Visitor;
use crate::access::{Field, Reveal};
use crate::exact_json::ExactJson;
use crate::words::count;

/// How many characters of a document are shown, unless all are requested.
const MAX_CHARACTERS: usize = 20_000;

/// How a visitor has requested the contents.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mode {
    /// Whether secrets are shown unmasked.
    pub(crate) is_revealed: bool,
    /// Whether large documents are shown in full.
    pub(crate) is_whole: bool,
}

/// The JSON documents of a message, formatted for display.
#[derive(Debug)]
pub(crate) struct Contents {
    /// The label and the text of each document, and the number of characters that were cut off.
    parts: Vec<(&'static str, String, usize)>,
    has_secrets: bool,
    mode: Mode,
}

impl Contents {
    pub(crate) fn new(mode: Mode) -> Self {
        Self { parts: Vec::new(), has_secrets: false, mode }
    }

    /// Adds a document, if the visitor may see it.
    pub(crate) fn add(
        &mut self,
        label: &'static str,
        field: Field,
        json: Option<&RawValue>,
        reveal: Reveal<'_>,
    ) {
        let Some(json) = json.map(RawValue::get) else { return };
        let shown = match self.mode.is_revealed {
            true => reveal.exact(field, json).map(indented),
            false => reveal.masked(field, json).map(|masked| indented(&masked)),
        };
        let Some(mut text) = shown else { return };
        self.has_secrets |= mask_secrets(json) != json;
        let end = text.char_indices().nth(MAX_CHARACTERS).filter(|_| !self.mode.is_whole);
        let rest = end.map(|(end, _)| end).map_or(0, |end| text.split_off(end).chars().count());
        self.parts.push((label, text, rest));
    }
}

fn indented(json: &str) -> String {
    ExactJson::parse(json)
        .and_then(|value| serde_json::to_string_pretty(&value))
        .unwrap_or_else(|_| json.to_owned())
}

/// Renders the contents of the message `name`, or a link that requests them. `noun` names what it has.
pub(super) fn section(name: &str, noun: &str, contents: Option<&Contents>, visitor: &Visitor) -> Html {
    let link = |Mode { is_revealed, is_whole }, text: &str| {
        let (mode, size) =
            (if is_revealed { "reveal" } else { "show" }, if is_whole { "&size=all" } else { "" });
        html! { a href=(format!("/q/{name}?message={mode}{size}#contents")) { (text) } }
    };
    html! {
        div #contents {
            @match contents {
                Some(Contents { parts, has_secrets, mode }) => {
                    @for (label, text, rest) in parts {
                        details open[*label != "Headers"] {
                            summary { (label) }
                            pre { (text) @if *rest > 0 { "…" } }
                            @if *rest > 0 { p.ask { (count(*rest as u64)) " more characters are not shown. " (link(Mode { is_whole: true, ..*mode }, "Show all")) } }
                        }
                    }
                    @let toggled = Mode { is_revealed: !mode.is_revealed, ..*mode };
                    @if *has_secrets && mode.is_revealed { p.ask { "Secrets are visible. " (link(toggled, "Mask them")) } }
                    @else if *has_secrets { p.ask { "Values that may be secrets are masked. " (link(toggled, "Reveal them")) } }
                },
                None if visitor.rights.may_read => {
                    p.ask { (link(Mode { is_revealed: false, is_whole: false }, &format!("Show the {noun}"))) " It may contain personal data. Access is logged." }
                },
                None => { p.ask { "Viewing the " (noun) " requires read access: " (super::command("vtq serve --allow read")) } },
            }
        }
    }
}
