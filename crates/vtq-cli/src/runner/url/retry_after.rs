//! Parses the `Retry-After` header.

use std::time::{Duration, SystemTime};

use chrono::DateTime;
use reqwest::header::{DATE, HeaderMap, HeaderName, RETRY_AFTER};

/// The cap on `Retry-After`. A daily retry is cheap, while a message delayed for a year is as good as lost.
const LONGEST: Duration = Duration::from_secs(86_400);

/// Parses the header, which contains seconds or a date. An invalid value is ignored. So are zero and past dates, which
/// ask for no delay.
pub(super) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let wait = match seconds(headers.get(RETRY_AFTER)?.to_str().ok()?.trim()) {
        Some(wait) => wait,
        // A date refers to the server's clock, so compare it with the `Date` header if there is one.
        None => {
            let now = date(headers, DATE).unwrap_or_else(SystemTime::now);
            date(headers, RETRY_AFTER)?.duration_since(now).ok()?
        }
    };
    Some(wait.min(LONGEST)).filter(|wait| !wait.is_zero())
}

/// Parses a number of seconds. Some servers send a fraction. A value that overflows becomes the maximum duration.
fn seconds(text: &str) -> Option<Duration> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(fraction) {
        return None;
    }
    let seconds = text.parse().ok()?;
    Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
}

/// Parses an HTTP date, or an RFC 2822 or RFC 3339 date, which some servers send.
fn date(headers: &HeaderMap, name: HeaderName) -> Option<SystemTime> {
    let text = headers.get(name)?.to_str().ok()?.trim();
    let other = || DateTime::parse_from_rfc2822(text).or_else(|_| DateTime::parse_from_rfc3339(text));
    httpdate::parse_http_date(text).ok().or_else(|| other().ok().map(SystemTime::from))
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderValue;

    use super::*;

    /// Returns the delay in seconds for this header value, when the server's time is 07:27:30.
    fn read(value: &str) -> Option<f64> {
        let headers = HeaderMap::from_iter([
            (RETRY_AFTER, HeaderValue::from_str(value).unwrap()),
            (DATE, HeaderValue::from_static("Wed, 21 Oct 2015 07:27:30 GMT")),
        ]);
        retry_after(&headers).map(|wait| wait.as_secs_f64())
    }

    #[test]
    fn seconds_and_dates_are_read() {
        for (value, seconds) in [
            (" 120 ", 120.0),
            ("007", 7.0),
            ("1.5", 1.5),
            ("Wed, 21 Oct 2015 07:28:00 GMT", 30.0),
            ("Wednesday, 21-Oct-15 07:28:00 GMT", 30.0),
            ("Wed Oct 21 07:28:00 2015", 30.0),
            ("Wed, 21 Oct 2015 09:28:00 +0200", 30.0),
            ("2015-10-21T07:28:00Z", 30.0),
        ] {
            assert_eq!(read(value), Some(seconds), "{value}");
        }
    }

    #[test]
    fn without_a_date_header_the_local_clock_is_used() {
        let date = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(90));
        let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_str(&date).unwrap())]);

        let wait = retry_after(&headers).unwrap();

        assert!((1..=90).contains(&wait.as_secs()), "{wait:?}");
    }

    #[test]
    fn value_without_a_delay_leaves_the_backoff_in_effect() {
        for value in [
            "",
            "0",
            "0.0",
            "-1",
            "+5",
            "soon",
            "1e3",
            "inf",
            "NaN",
            ".5",
            "5.",
            "0x10",
            "Wed, 21 Oct 2015 07:27:30 GMT",
            "Wed, 21 Oct 2015 07:00:00 GMT",
            "Thu, 01 Jan 1970 00:00:00 GMT",
        ] {
            assert_eq!(read(value), None, "{value}");
        }
    }

    #[test]
    fn delay_is_capped_at_a_day() {
        let endless = "9".repeat(400);
        for value in
            ["86401", "4294967296", "99999999999999999999999", &endless, "Fri, 31 Dec 9999 23:59:59 GMT"]
        {
            assert_eq!(read(value), Some(86_400.0), "{value}");
        }
    }
}
