//! Reads expressions such as `@every 90m`. `sql/schedules/intervals.sql` has the same rules, and sends the runs.

use crate::input::duration::duration;

const KEYWORD: &str = "@every";
const MAX_SECONDS: i64 = 365 * 86_400;
const RULE: &str = "an interval must be whole seconds from 1 s to 365 days, as in @every 90m";

/// Returns the seconds of an interval, or `None` for any other expression.
pub(super) fn read(expression: &str) -> Option<Result<i64, &'static str>> {
    let (keyword, given) = expression.trim().split_at_checked(KEYWORD.len())?;
    keyword.eq_ignore_ascii_case(KEYWORD).then(|| {
        let whole = duration(given.trim()).ok().filter(|length| length.subsec_nanos() == 0);
        let seconds = whole.and_then(|length| i64::try_from(length.as_secs()).ok());
        seconds.filter(|seconds| (1..=MAX_SECONDS).contains(seconds)).ok_or(RULE)
    })
}

/// Formats an expression for people. An interval gets the largest unit that divides it, as in `@every 90m`.
pub fn readable(expression: &str) -> String {
    let Some(Ok(seconds)) = read(expression) else { return expression.to_owned() };
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds % length == 0).unwrap_or((1, 's'));
    format!("{KEYWORD} {}{unit}", seconds / length)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn only_whole_seconds_within_the_limits_are_read() {
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let (days, millis): (i64, i64) =
                (random.random_range(0..500), 500 * random.random_range(0..5_i64));
            let seconds = days * 86_400 + millis / 1000;
            let is_valid = millis % 1000 == 0 && seconds > 0 && seconds <= MAX_SECONDS;
            let text = format!(" @Every {days}d {millis}ms");

            assert_eq!(read(&text).unwrap().ok(), is_valid.then_some(seconds), "seed {seed}: {text}");
            assert_eq!(read(&text.replace('y', "é")), None, "seed {seed}");
        }
    }
}
