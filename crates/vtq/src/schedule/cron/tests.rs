use super::*;
use crate::ErrorKind;

fn instant(text: &str) -> DateTime<Utc> {
    text.parse().unwrap()
}

/// The ticks between two instants, as the clock of the zone shows them, with their offset.
fn ticks(expression: &str, zone: &str, from: &str, to: &str) -> Vec<String> {
    let cron = Cron::new(expression, zone).unwrap();
    let mut found = Vec::new();
    let mut at = instant(from);
    while let Some(next) = cron.next_after(at).filter(|next| *next <= instant(to)) {
        assert!(next > at, "{expression}: {next} does not follow {at}");
        let hours = cron.zone.offset(next).num_hours();
        found.push(format!("{}{hours:+03}", cron.zone.wall(next).format("%d %H:%M")));
        at = next;
    }
    found
}

/// The night in which 02:00 is followed by 03:00, in Berlin.
fn in_spring(expression: &str) -> Vec<String> {
    ticks(expression, "Europe/Berlin", "2026-03-29T00:00:00Z", "2026-03-29T02:30:00Z")
}

/// The night in which the hour from 02:00 comes twice, in Berlin.
fn in_autumn(expression: &str) -> Vec<String> {
    ticks(expression, "Europe/Berlin", "2026-10-24T23:30:00Z", "2026-10-25T02:30:00Z")
}

#[test]
fn time_skipped_by_a_clock_change_runs_once() {
    assert_eq!(in_spring("30 2 * * *"), ["29 03:00+02"]);
    assert_eq!(in_spring("0 2,3 * * *"), ["29 03:00+02"]);
    assert_eq!(in_spring("0,30 2,3 * * *"), ["29 03:00+02", "29 03:30+02"]);
    assert_eq!(in_spring("*/10 2 * * *"), ["29 03:00+02"]);
    assert_eq!(in_spring("0 2-4 * * *"), ["29 03:00+02", "29 04:00+02"]);
}

#[test]
fn time_repeated_by_a_clock_change_runs_once() {
    assert_eq!(in_autumn("30 2 * * *"), ["25 02:30+02"]);
    assert_eq!(in_autumn("0 2,3 * * *"), ["25 02:00+02", "25 03:00+01"]);
    assert_eq!(in_autumn("*/30 2 * * *"), ["25 02:00+02", "25 02:30+02"]);
    assert_eq!(in_autumn("0 1-3 * * *"), ["25 02:00+02", "25 03:00+01"]);
}

#[test]
fn intervals_follow_elapsed_time() {
    assert_eq!(in_spring("0 * * * *"), ["29 03:00+02", "29 04:00+02"]);
    assert_eq!(in_autumn("0 * * * *"), ["25 02:00+02", "25 02:00+01", "25 03:00+01"]);
    assert_eq!(in_autumn("30 */2 * * *"), ["25 02:30+02", "25 02:30+01"]);
    assert_eq!(in_autumn("@hourly"), in_autumn("0 * * * *"));
}

#[test]
fn every_day_of_a_year_has_one_run_in_each_listed_hour() {
    for zone in ["Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "America/Sao_Paulo", "UTC"] {
        for hour in 0..24 {
            let found =
                ticks(&format!("30 {hour} * * *"), zone, "2018-01-01T12:00:00Z", "2019-01-01T12:00:00Z");
            let mut days: Vec<&str> = found.iter().map(|tick| &tick[..2]).collect();
            days.dedup();

            assert_eq!((found.len(), days.len()), (365, 365), "{zone}, {hour} h");
        }
    }
}

#[test]
fn every_minute_is_1440_runs_per_day_except_at_clock_changes() {
    let count = |from, to| ticks("* * * * *", "America/New_York", from, to).len();

    assert_eq!(count("2026-03-07T05:00:00Z", "2026-03-08T05:00:00Z"), 1440);
    assert_eq!(count("2026-03-08T05:00:00Z", "2026-03-09T04:00:00Z"), 1380);
    assert_eq!(count("2026-11-01T04:00:00Z", "2026-11-02T05:00:00Z"), 1500);
}

#[test]
fn run_on_a_day_that_a_zone_skips_still_happens() {
    // Samoa went from December 29 to December 31.
    let found = ticks("0 12 * * *", "Pacific/Apia", "2011-12-29T12:00:00Z", "2011-12-31T12:00:00Z");

    assert_eq!(found, ["29 12:00-10", "31 00:00+14", "31 12:00+14"]);
}

#[test]
fn within_a_repeated_hour_the_next_run_is_on_the_next_day() {
    let cron = Cron::new("30 2 * * *", "Europe/Berlin").unwrap();

    // 02:10 for the second time: 02:30 has been.
    let next = cron.next_after(instant("2026-10-25T01:10:00Z"));

    assert_eq!(next, Some(instant("2026-10-26T01:30:00Z")));
}

#[test]
fn seconds_and_fractions_of_them() {
    let cron = Cron::new("*/5 * * * * *", "UTC").unwrap();

    assert_eq!(
        cron.next_after(instant("2026-01-01T00:00:04.999999Z")),
        Some(instant("2026-01-01T00:00:05Z"))
    );
    assert_eq!(cron.next_after(instant("2026-01-01T00:00:05Z")), Some(instant("2026-01-01T00:00:10Z")));
    let named = Cron::new("30 0 3 * * *", "Europe/Berlin").unwrap();
    assert_eq!(named.next_after(instant("2026-01-01T02:00:30.5Z")), Some(instant("2026-01-02T02:00:30Z")));
}

#[test]
fn days_of_the_month_and_of_the_week_are_alternatives() {
    let found = ticks("0 12 13 * FRI", "UTC", "2026-01-01T00:00:00Z", "2026-01-20T00:00:00Z");

    assert_eq!(found, ["02 12:00+00", "09 12:00+00", "13 12:00+00", "16 12:00+00"]);
}

#[test]
fn expression_with_a_year_has_a_last_run() {
    let cron = Cron::new("0 0 0 1 1 * 2020", "UTC").unwrap();

    assert_eq!(cron.next_after(instant("2026-01-01T00:00:00Z")), None);
}

#[test]
fn invalid_expression_is_rejected_with_an_explanation() {
    let refusal = |expression: &str, zone: &str| {
        let error = Cron::new(expression, zone).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument);
        error.to_string()
    };

    for expression in ["", "* * * *", "60 * * * *", "@reboot", "*/0 * * * *", "a b c d e", "5-2 * * * *"] {
        let text = refusal(expression, "UTC");
        assert!(text.starts_with(&format!("cron {expression:?} is not allowed: ")), "{text}");
    }
    for (expression, why) in [
        ("61 * * * *", "minute \"61\" must be 0 to 59"),
        ("0 0,24 * * *", "hour \"0,24\" must be 0 to 23"),
        ("0 0 0 * *", "day of the month \"0\" must be 1 to 31"),
        ("0 0 * FOO *", "month \"FOO\" must be 1 to 12 or JAN to DEC"),
        ("* * * * 8", "day of the week \"8\" must be 0 to 7"),
        ("60 * * * * *", "second \"60\" must be 0 to 59"),
        ("0 0 0 1 1 * 0", "year \"0\" must be 1 to 5000"),
        ("@reboot", "it must be @hourly, "),
        ("* * * *", "it has 4 fields and must have 5: minute, hour, "),
    ] {
        let text = refusal(expression, "UTC");
        assert!(text.starts_with(&format!("cron {expression:?} is not allowed: {why}")), "{text}");
    }
    assert_eq!(refusal("0 0 30 2 *", "UTC"), "cron \"0 0 30 2 *\" is not allowed: it never occurs");
    assert!(
        refusal("* * * * *", "Berlin")
            .ends_with("timezone \"Berlin\" is not known: did you mean Europe/Berlin?")
    );
    assert!(
        refusal("* * * * *", "PDT").contains("timezone \"PDT\" is not known: use an IANA time zone name")
    );
    assert!(refusal(&"* ".repeat(1000), "UTC").len() < 400);
}

#[test]
fn stored_expression_keeps_its_meaning() {
    let start = instant("2026-01-01T00:00:00Z");

    for (expression, tick) in
        [("*/90 * * * *", "2026-01-01T01:00:00Z"), ("0 0 12 ? * 2-6", "2026-01-01T12:00:00Z")]
    {
        assert!(Cron::new(expression, "UTC").is_err());
        assert_eq!(Cron::in_use(expression, "UTC").unwrap().next_after(start), Some(instant(tick)));
    }
    assert!(Cron::in_use("a b c d e", "UTC").is_err());
}

#[test]
fn step_of_years_counts_from_the_year_1() {
    let start = instant("2025-06-01T00:00:00Z");

    for expression in ["0 0 0 1 1 * */2", "0 */90 0 1 1 * */2"] {
        let cron = Cron::in_use(expression, "UTC").unwrap();

        assert_eq!(cron.next_after(start), Some(instant("2027-01-01T00:00:00Z")), "{expression}");
    }
}

#[test]
fn list_of_the_last_day_and_the_last_weekday_has_both() {
    let cron = Cron::new("0 0 L,LW * *", "UTC").unwrap();

    let friday = cron.next_after(instant("2027-01-01T00:00:00Z")).unwrap();

    assert_eq!(friday, instant("2027-01-29T00:00:00Z"));
    assert_eq!(cron.next_after(friday), Some(instant("2027-01-31T00:00:00Z")));
}
