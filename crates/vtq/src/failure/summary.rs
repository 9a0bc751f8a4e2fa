//! The short form of an error's text, which the CLI and the web UI show in lists.

mod fields;
mod shorten;

pub use self::shorten::shorten_errors;

/// Returns an error's text on one line, with its most informative part first.
///
/// A JSON or XML document becomes its message, followed by its other fields. It may be truncated, and follow a prefix
/// such as a class. A stack trace loses its frames.
pub fn error_summary(text: &str) -> String {
    let summary = match fields::find(text) {
        Some((prefix, fields)) => format!("{} {}", joined(prefix), fields::describe(&fields)),
        None => joined(text),
    };
    summary.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Joins the lines of a text, up to the first frame of a stack trace.
fn joined(text: &str) -> String {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let mut joined = lines.next().unwrap_or_default().trim().to_owned();
    // Python prints the error below its frames.
    if joined.contains("Traceback (most recent call last)") {
        let mut error: Vec<&str> = lines.rev().take_while(|line| !line.starts_with("  ")).collect();
        error.reverse();
        return if error.is_empty() { joined } else { error.join("; ") };
    }
    let is_frame = |line: &str| line.starts_with([' ', '\t']) && line.trim_start().starts_with("at ");
    for line in lines.take_while(|line| !is_frame(line)) {
        joined += if joined.ends_with([':', ',', '.', ';']) { " " } else { "; " };
        joined += line.trim();
    }
    joined
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};
    use serde_json::json;

    use super::*;

    fn random_text(random: &mut StdRng) -> String {
        let parts =
            ["{", "}", "[", "]", "\"", "\\", ":", ",", "<", ">", "<a>", "{\"", "\n", " ", "a", "7", "語"];
        (0..random.random_range(0..40)).map(|_| *parts.choose(random).unwrap()).collect()
    }

    #[test]
    fn any_text_has_a_summary_on_one_line_that_can_be_shortened() {
        for seed in 0..2000 {
            let random = &mut StdRng::seed_from_u64(seed);
            let summaries = [(); 3].map(|()| error_summary(&random_text(random)));
            let room = random.random_range(1..30);

            for line in shorten_errors(&summaries, room) {
                assert!(!line.contains('\n') && line.chars().count() <= room, "seed {seed}: {line}");
            }
        }
    }

    #[test]
    fn summary_of_any_json_error_starts_with_its_message() {
        for seed in 0..2000 {
            let random = &mut StdRng::seed_from_u64(seed);
            let message = format!("No {}", random_text(random));
            let error = json!({"error": {"context": [random_text(random), 7], "message": message}});
            let expected = message.split_whitespace().collect::<Vec<_>>().join(" ");

            for text in [error.to_string(), format!("{error:#}")] {
                assert!(error_summary(&text).starts_with(&expected), "seed {seed}: {text}");
            }
        }
    }

    #[test]
    fn lines_are_joined_without_the_frames_of_a_stack_trace() {
        for (text, summary) in [
            ("\n timed out\n at main.rs:1", "timed out"),
            ("Traceback (most recent call last):\n  File x\nKeyError: 7\n", "KeyError: 7"),
            ("Traceback (most recent call last):\n  File x\nTaken: key\nDETAIL: 7", "Taken: key; DETAIL: 7"),
            ("\nInvalid `update()` invocation:\n\n\nNot found.", "Invalid `update()` invocation: Not found."),
            (
                "1 validation error\ncurrency\n  Field required",
                "1 validation error; currency; Field required",
            ),
        ] {
            assert_eq!(error_summary(text), summary);
        }
    }

    #[test]
    fn document_starts_with_its_message_and_omits_request_ids_and_links() {
        for (text, summary) in [
            (
                r#"{"error": {"code": "missing", "doc_url": "https://a.example", "message": "No \"x\"\n\u00e4"}}"#,
                "No \"x\" ä (code: missing)",
            ),
            (
                r#"HTTP 400: {"traceId": "00-4b", "errors": {"Email": ["is required"]}}"#,
                "HTTP 400: Email: is required",
            ),
            (r#"{"id": "not_found", "user_id": ["is required"]}"#, "id: not_found, user_id: is required"),
            (r#"{"request_id": "req_7"}"#, "request_id: req_7"),
            (r#"[{"path": ["a", 0], "message": "Required"}]"#, "Required (path: a, 0)"),
            (r#"{"status": 400, "message": "The text was trunc"#, "The text was trunc (status: 400)"),
            (r#"{"message": "No"} after 3 tries"#, "No (after 3 tries)"),
            ("{\n  \"message\": \"No\",\n  \"requ", "No"),
            (
                "<?xml version=\"1.0\"?>\n<Error><Code>Denied</Code><Message>A &amp; B</Message><HostId>Zm9</HostId></Error>",
                "A & B (Code: Denied)",
            ),
            (
                "<!DOCTYPE html><html><head><style>p { margin: 0 }</style><title>502 Bad Gateway</title></head>\n\
                 <body><h1>502 Bad Gateway</h1><p class=\"a\">nginx</p></body></html>",
                "502 Bad Gateway (p: nginx)",
            ),
        ] {
            assert_eq!(error_summary(text), summary);
        }
    }

    #[test]
    fn text_that_only_resembles_a_document_is_kept() {
        for text in
            ["{}", "{", "{'ann': (550, b'unknown')}", "expected Vec<u8>", "<nil> is no user", "got [\"a\"]"]
        {
            assert_eq!(error_summary(text), text);
        }
    }

    #[test]
    fn any_start_of_a_document_has_a_summary() {
        for text in [r#"{"é": ["ü\u00e4\"", {"message": "語"}], "n": 1}"#, "<?xml?><é a='語'>ü</é><b/>"]
        {
            for (end, _) in text.char_indices().skip(1) {
                assert_ne!(error_summary(&text[..end]), "", "{}", &text[..end]);
            }
        }
    }
}
