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
        if self.stdout.is_empty() || !self.prints_only_the_body() {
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

    /// The output of any other program may be a log, a payload or an earlier response, which can contain secrets.
    fn prints_only_the_body(&self) -> bool {
        let mut words = self.command.split_whitespace();
        let is_curl = words.next().is_some_and(|program| program.rsplit('/').next() == Some("curl"));
        let has_one_curl = self.command.matches("curl ").count() == 1;
        is_curl && has_one_curl && words.any(|word| word == "--fail-with-body")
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
    fn output_of_other_commands_is_not_a_response() {
        let line = format!("{STATUS_LINE}402");

        for command in [
            "./charge",
            "curl -f $URL",
            "echo 7; curl --fail-with-body $URL",
            "curl $A && curl --fail-with-body $B",
        ] {
            assert_eq!(message(command, Some(&line), DECLINED), None, "{command}");
        }
    }
}
