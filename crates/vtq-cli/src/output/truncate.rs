//! Texts of any length, cut for a line of a list.

/// Cuts a text to what is read at a glance. --json has the whole.
pub(crate) fn truncate(text: &str) -> String {
    const SHOWN: usize = 80;
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// An error in one line, `class: message`; `None` where neither is known.
pub(crate) fn error_line(class: Option<&str>, message: Option<&str>) -> Option<String> {
    let parts: Vec<&str> = [class, message].into_iter().flatten().collect();
    (!parts.is_empty()).then(|| truncate(&parts.join(": ")))
}
