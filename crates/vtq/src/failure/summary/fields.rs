//! Reads the fields of a JSON or XML document in an error's text. Stored errors may be truncated, so a strict parser
//! would reject them.

/// The names under which services put the text for people, in lower case.
const MESSAGE_NAMES: [&str; 10] = [
    "message",
    "msg",
    "title",
    "detail",
    "description",
    "error_description",
    "error_message",
    "errormessage",
    "error",
    "errors",
];

/// A value, with the name of the nearest key or element. The name may be empty.
pub(super) struct Field {
    name: String,
    value: String,
}

impl Field {
    fn is_message(&self) -> bool {
        MESSAGE_NAMES.iter().any(|name| self.name.eq_ignore_ascii_case(name))
    }

    /// Whether this is an ID or a link, which is long and does not describe the error.
    fn is_reference(&self) -> bool {
        let is_id = ["_id", "Id", "ID"].iter().any(|end| self.name.ends_with(end))
            && self.value.contains(|letter: char| letter.is_ascii_digit());
        // The text may end within the link's scheme.
        let is_link = self.name.ends_with("url")
            && (self.value.contains("://") || "https://".starts_with(self.value.as_str()));
        (is_id || is_link) && !self.value.contains(' ')
    }
}

/// Returns the text before the first document, and the document's fields. Returns `None` if there are no fields.
pub(super) fn find(text: &str) -> Option<(&str, Vec<Field>)> {
    let (start, fields) = text.char_indices().find_map(|(at, letter)| match letter {
        '{' | '[' if is_json(&text[at..]) => Some((at, json_fields(&text[at..]))),
        '<' if is_xml(&text[at..]) => Some((at, xml_fields(&text[at..]))),
        _ => None,
    })?;
    (!fields.is_empty()).then(|| (&text[..start], fields))
}

/// Formats fields as `message (name: value, name: value)`.
pub(super) fn describe(fields: &[Field]) -> String {
    let has_only_references = fields.iter().all(Field::is_reference);
    let shown = fields.iter().filter(|field| has_only_references || !field.is_reference());
    let (messages, others): (Vec<_>, Vec<_>) = shown.partition(|field| field.is_message());
    let mut messages: Vec<&str> = messages.iter().map(|field| field.value.as_str()).collect();
    messages.dedup();
    let mut details = Vec::new();
    let mut previous = "";
    for Field { name, value } in others.into_iter().filter(|field| !messages.contains(&field.value.as_str()))
    {
        // The elements of an array share a name.
        let is_named = !name.is_empty() && name != previous;
        details.push(if is_named { format!("{name}: {value}") } else { value.clone() });
        previous = name;
    }
    match (messages.join("; "), details.join(", ")) {
        (message, details) if message.is_empty() || details.is_empty() => message + &details,
        (message, details) => format!("{message} ({details})"),
    }
}

/// Whether a text starts with a JSON object, or with an array of objects.
fn is_json(text: &str) -> bool {
    let object = text.strip_prefix('[').unwrap_or(text).trim_start();
    object.strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with('"'))
}

fn json_fields(mut rest: &str) -> Vec<Field> {
    let mut fields = Vec::new();
    // The latest name in each open object or array.
    let mut names: Vec<String> = Vec::new();
    while let Some(letter) = rest.chars().next() {
        let mut length = letter.len_utf8();
        let name = || names.last().cloned().unwrap_or_default();
        match letter {
            '{' => names.push(String::new()),
            '[' => names.push(name()),
            '}' | ']' => drop(names.pop()),
            ',' | ':' => {}
            _ if letter.is_whitespace() => {}
            _ => {
                let value;
                (value, length) = json_scalar(rest);
                if rest[length..].trim_start().starts_with(':') {
                    names.pop();
                    names.push(value);
                } else if length < rest.len() || follows_name(&fields, &name()) {
                    fields.push(Field { name: name(), value });
                }
            }
        }
        rest = &rest[length..];
        if names.is_empty() {
            fields.push(Field { name: String::new(), value: rest.trim().to_owned() });
            break;
        }
    }
    fields.retain(|field| !field.value.is_empty() && field.value != "null");
    fields
}

/// Whether a name has no value yet. Otherwise, the string at the end of a truncated text may be the next name.
fn follows_name(fields: &[Field], name: &str) -> bool {
    !name.is_empty() && fields.last().is_none_or(|field| field.name != name)
}

/// Returns the string, number or literal at the start of a text, and its length in bytes.
fn json_scalar(text: &str) -> (String, usize) {
    let Some(inner) = text.strip_prefix('"') else {
        let length = text.find([',', '}', ']']).unwrap_or(text.len());
        return (text[..length].trim_end().to_owned(), length);
    };
    let mut is_escaped = false;
    let end = inner.find(|letter| {
        let is_end = letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_end
    });
    let written = &inner[..end.unwrap_or(inner.len())];
    let value = serde_json::from_str(&format!("\"{written}\"")).unwrap_or_else(|_| written.to_owned());
    (value, end.map_or(text.len(), |end| end + 2))
}

/// Whether a text starts with a declaration, or with a tag that another one follows.
fn is_xml(text: &str) -> bool {
    let Some(tag) = text.strip_prefix('<') else { return false };
    let after_name = tag.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
    let has_child = after_name.strip_prefix('>').is_some_and(|rest| rest.trim_start().starts_with('<'));
    has_child || ["?xml", "!DOCTYPE", "!doctype", "html"].iter().any(|start| tag.starts_with(start))
}

fn xml_fields(text: &str) -> Vec<Field> {
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    let field = |(tag, content): (&str, &str)| {
        // The text after a closing tag has no name.
        let name = tag.split([' ', '\n', '/']).next().unwrap_or_default().to_owned();
        let value =
            entities.iter().fold(content.trim().to_owned(), |text, (from, to)| text.replace(from, to));
        Field { name, value }
    };
    let fields = text.split('<').filter_map(|part| part.split_once('>')).map(field);
    fields
        .filter(|field| !field.value.is_empty() && !["style", "script"].contains(&field.name.as_str()))
        .collect()
}
