//! Reads the output of curl, which reports an HTTP error in two places: the status on standard error, and the body of
//! the response on standard output.

use super::html::title;
use super::run_result::{ErrorInfo, short};

/// The exit code of `--fail` and `--fail-with-body` for a status of 400 or higher.
pub(super) const HTTP_ERROR: i32 = 22;

const STATUS_LINE: &str = "curl: (22) The requested URL returned error: ";

/// Removes the progress meter from a line of standard error.
pub(super) fn without_meter(line: &str) -> &str {
    let words = line.split_whitespace();
    if words.clone().take(4).eq(["%", "Total", "%", "Received"]) || words.take(2).eq(["Dload", "Upload"]) {
        return "";
    }
    // Each update begins with a carriage return, and an error may follow the last one on the same line.
    let Some((_, update)) = line.rsplit_once('\r') else { return line };
    let (figures, error) = update.split_at(update.find("curl: (").unwrap_or(update.len()));
    let is_meter = figures.split_whitespace().count() >= 8
        && figures.chars().all(|letter| letter.is_ascii_digit() || " .:-kMGTPdhm".contains(letter));
    if is_meter { error } else { line }
}

/// The text of a command that has exited with [`HTTP_ERROR`].
#[derive(Debug)]
pub(super) struct Failed<'a> {
    pub(super) command: &'a str,
    pub(super) stdout: &'a str,
    /// The error that was found on standard error.
    pub(super) error: &'a ErrorInfo,
}

impl Failed<'_> {
    /// Returns the response as an error's message and detail, or `None` if the output is not a response.
    pub(super) fn response(&self) -> Option<ErrorInfo> {
        // With `--silent`, curl does not print the status.
        let status = match &self.error.message {
            Some(line) => Some(line.strip_prefix(STATUS_LINE)?.split(' ').next()?),
            None => None,
        };
        if self.stdout.is_empty() || !self.has_printed_body(status) {
            return None;
        }
        let body = title(self.stdout).unwrap_or(self.stdout);
        let message =
            short(&status.map_or_else(|| body.to_owned(), |status| format!("HTTP {status}: {body}")));
        let stderr = self.error.detail.as_deref().or(self.error.message.as_deref());
        let detail = stderr.into_iter().chain([self.stdout]).collect::<Vec<_>>().join("\n");
        let detail = Some(detail).filter(|detail| *detail != message);
        Some(ErrorInfo { message: Some(message), detail, ..ErrorInfo::default() })
    }

    /// A script hides its options, and with `--fail` its output is a log or an earlier response. So that output must be
    /// one document that mentions an error.
    fn has_printed_body(&self, status: Option<&str>) -> bool {
        if self.command.contains("--fail-with-body") {
            return true;
        }
        let text = self.stdout;
        let is_json =
            text.starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        let is_markup = text.starts_with('<') && text.ends_with('>');
        let has_status =
            |status| text.split(|letter: char| !letter.is_alphanumeric()).any(|word| word == status);
        (is_json || is_markup)
            && (text.to_ascii_lowercase().contains("error") || status.is_some_and(has_status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UPDATE: &str = "\r  0     0    0     0    0     0      0      0 --:--:-- --:--:-- --:--:--     0";
    const DECLINED: &str = "{\n  \"error\": {\n    \"code\": \"card_declined\"\n  }\n}";

    fn message(command: &str, stderr: Option<&str>, stdout: &str) -> Option<String> {
        let error = ErrorInfo { message: stderr.map(str::to_owned), ..ErrorInfo::default() };
        Failed { command, stdout, error: &error }.response()?.message
    }

    #[test]
    fn progress_meter_is_removed_and_other_text_is_kept() {
        let heading = "  % Total    % Received % Xferd  Average Speed   Time    Time     Time  Current";
        let subheading = "                                 Dload  Upload   Total   Spent    Left  Speed";
        let last = "\r100 12.5M  100 12.5M  100     2  1121k     91  0:00:11  0:00:11 --:--:-- 1166k";
        let error = "curl: (6) Could not resolve host: bank.example";

        for line in [heading, subheading, UPDATE, &format!("{UPDATE}{last}")] {
            assert_eq!(without_meter(line), "", "{line}");
        }
        assert_eq!(without_meter(&format!("{UPDATE}{error}")), error);
        for line in [error, "copying\rdisk full", "\r404", "1 2 3 4 5 6 7 8 9"] {
            assert_eq!(without_meter(line), line);
        }
    }

    #[test]
    fn message_has_the_status_and_the_body() {
        let (command, line) = ("curl --fail-with-body $URL", format!("{STATUS_LINE}402 Payment Required"));

        assert_eq!(message(command, Some(&line), DECLINED), Some(format!("HTTP 402: {DECLINED}")));
        assert_eq!(message(command, Some(&line), "<title>Pay</title>").as_deref(), Some("HTTP 402: Pay"));
        assert_eq!(message(command, None, "no funds\nat all").as_deref(), Some("no funds\nat all"));
        assert_eq!(message(command, Some(&line), ""), None);
        assert_eq!(message(command, Some("cannot charge order 7"), DECLINED), None);
    }

    #[test]
    fn output_of_a_script_is_a_response_only_if_it_is_an_error_document() {
        let line = format!("{STATUS_LINE}402");
        let message = |stdout| message("./charge", Some(&line), stdout);

        for body in [DECLINED, r#"{"status": 402}"#, "<Error><Code>Declined</Code></Error>"] {
            assert_eq!(message(body), Some(format!("HTTP 402: {body}")));
        }
        for other in ["charging order 7", "[INFO] no error so far", r#"{"token": "a402b"}"#] {
            assert_eq!(message(other), None, "{other}");
        }
    }
}
