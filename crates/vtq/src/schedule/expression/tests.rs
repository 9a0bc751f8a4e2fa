use chrono::{DateTime, Datelike, NaiveDateTime, TimeDelta, Timelike, Utc};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::schedule::Cron;

/// A Thursday.
const START: &str = "2026-01-01T00:00:00Z";

/// The first three ticks of 2026, without its year, and without seconds that are 0.
fn ticks(expression: &str) -> String {
    let cron = Cron::new(expression, "UTC").unwrap_or_else(|error| panic!("{error}"));
    let mut at: DateTime<Utc> = START.parse().unwrap();
    let mut found = Vec::new();
    while let Some(next) = cron.next_after(at).filter(|_| found.len() < 3) {
        let text = next.format("%Y-%m-%d %H:%M:%S").to_string();
        found.push(text.trim_start_matches("2026-").trim_end_matches(":00").to_owned());
        at = next;
    }
    // A time at the full hour has lost its minutes as well.
    found
        .iter()
        .map(|tick| if tick.contains(':') { tick.clone() } else { format!("{tick}:00") })
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn expressions_follow_crontab_5() {
    for (expression, expected) in [
        // Plain.
        ("* * * * *", "01-01 00:01, 01-01 00:02, 01-01 00:03"),
        ("30 2 * * *", "01-01 02:30, 01-02 02:30, 01-03 02:30"),
        ("0-59/5 * * * *", "01-01 00:05, 01-01 00:10, 01-01 00:15"),
        ("*/20 3 * * *", "01-01 03:00, 01-01 03:20, 01-01 03:40"),
        ("0 22-23,0-2 * * *", "01-01 01:00, 01-01 02:00, 01-01 22:00"),
        ("0 12 1,15 * *", "01-01 12:00, 01-15 12:00, 02-01 12:00"),
        ("0\t12\t1 * *", "01-01 12:00, 02-01 12:00, 03-01 12:00"),
        ("  0 12 * * *  ", "01-01 12:00, 01-02 12:00, 01-03 12:00"),
        // Lists and ranges with blanks in them.
        ("5, 10 * * * *", "01-01 00:05, 01-01 00:10, 01-01 01:05"),
        ("5 , 10 * * * *", "01-01 00:05, 01-01 00:10, 01-01 01:05"),
        ("0 9 * * MON, WED, FRI", "01-02 09:00, 01-05 09:00, 01-07 09:00"),
        ("0 9 * * MON - FRI", "01-01 09:00, 01-02 09:00, 01-05 09:00"),
        ("*/ 30 * * * *", "01-01 00:30, 01-01 01:00, 01-01 01:30"),
        ("5,,10, * * * *", "01-01 00:05, 01-01 00:10, 01-01 01:05"),
        ("0 9 * * 1–5", "01-01 09:00, 01-02 09:00, 01-05 09:00"),
        ("0\u{a0}9\u{2003}* * *", "01-01 09:00, 01-02 09:00, 01-03 09:00"),
        ("\u{feff}0 9 * * *", "01-01 09:00, 01-02 09:00, 01-03 09:00"),
        // Days of the week.
        ("0 9 * * 0", "01-04 09:00, 01-11 09:00, 01-18 09:00"),
        ("0 9 * * 7", "01-04 09:00, 01-11 09:00, 01-18 09:00"),
        ("0 9 * * SUN-FRI", "01-01 09:00, 01-02 09:00, 01-04 09:00"),
        ("0 9 * * FRI-MON", "01-02 09:00, 01-03 09:00, 01-04 09:00"),
        ("0 9 * * sat-sun", "01-03 09:00, 01-04 09:00, 01-10 09:00"),
        ("0 9 * * 6-7", "01-03 09:00, 01-04 09:00, 01-10 09:00"),
        ("0 9 * * 6-0", "01-03 09:00, 01-04 09:00, 01-10 09:00"),
        ("0 9 * * Monday", "01-05 09:00, 01-12 09:00, 01-19 09:00"),
        ("0 9 * * tues,Thurs", "01-01 09:00, 01-06 09:00, 01-08 09:00"),
        ("0 9 * * */2", "01-01 09:00, 01-03 09:00, 01-04 09:00"),
        // Months.
        ("0 0 1 March *", "03-01 00:00, 2027-03-01 00:00, 2028-03-01 00:00"),
        ("0 0 1 NOV-FEB *", "02-01 00:00, 11-01 00:00, 12-01 00:00"),
        ("0 0 1 */3 *", "04-01 00:00, 07-01 00:00, 10-01 00:00"),
        ("0 0 29 2 *", "2028-02-29 00:00, 2032-02-29 00:00, 2036-02-29 00:00"),
        // Both fields for days: either, but both where one begins with a star.
        ("0 12 13 * FRI", "01-02 12:00, 01-09 12:00, 01-13 12:00"),
        ("0 1 */2 * MON", "01-05 01:00, 01-19 01:00, 02-09 01:00"),
        ("0 1 13 * */7", "09-13 01:00, 12-13 01:00, 2027-06-13 01:00"),
        ("0 1 1-7 * +MON", "01-05 01:00, 02-02 01:00, 03-02 01:00"),
        ("0 1 ? * MON", "01-05 01:00, 01-12 01:00, 01-19 01:00"),
        ("0 12 ? * 2-6", "01-01 12:00, 01-02 12:00, 01-03 12:00"),
        // Nicknames.
        ("@daily", "01-02 00:00, 01-03 00:00, 01-04 00:00"),
        ("@Daily", "01-02 00:00, 01-03 00:00, 01-04 00:00"),
        ("@midnight", "01-02 00:00, 01-03 00:00, 01-04 00:00"),
        ("@HOURLY", "01-01 01:00, 01-01 02:00, 01-01 03:00"),
        ("@weekly", "01-04 00:00, 01-11 00:00, 01-18 00:00"),
        ("@annually", "2027-01-01 00:00, 2028-01-01 00:00, 2029-01-01 00:00"),
        // Steps.
        ("*/60 * * * *", "01-01 01:00, 01-01 02:00, 01-01 03:00"),
        ("0 */24 * * *", "01-02 00:00, 01-03 00:00, 01-04 00:00"),
        ("5/15 * * * *", "01-01 00:05, 01-01 00:20, 01-01 00:35"),
        ("*/45 * * * *", "01-01 00:45, 01-01 01:00, 01-01 01:45"),
        // Seconds and years, and what Quartz has beyond cron.
        ("*/30 * * * * *", "01-01 00:00:30, 01-01 00:01, 01-01 00:01:30"),
        ("0 0 12 ? * MON-FRI", "01-01 12:00, 01-02 12:00, 01-05 12:00"),
        ("0 0 12 ? * MON-FRI *", "01-01 12:00, 01-02 12:00, 01-05 12:00"),
        ("0 0/5 14 * * ?", "01-01 14:00, 01-01 14:05, 01-01 14:10"),
        ("0 0 0 1 1 * 2027-2028", "2027-01-01 00:00, 2028-01-01 00:00"),
        ("0 0 0 1 1 ? 2030/5", "2030-01-01 00:00, 2035-01-01 00:00, 2040-01-01 00:00"),
        ("0 0 L * *", "01-31 00:00, 02-28 00:00, 03-31 00:00"),
        ("0 0 LW * *", "01-30 00:00, 02-27 00:00, 03-31 00:00"),
        ("0 0 15W * *", "01-15 00:00, 02-16 00:00, 03-16 00:00"),
        ("0 0 * * FRI#2", "01-09 00:00, 02-13 00:00, 03-13 00:00"),
        ("0 0 * * 5L", "01-30 00:00, 02-27 00:00, 03-27 00:00"),
        ("0 0 * * SUNL", "01-25 00:00, 02-22 00:00, 03-29 00:00"),
        ("0 0 * * MON-TUE#1", "01-05 00:00, 01-06 00:00, 02-02 00:00"),
    ] {
        assert_eq!(ticks(expression), expected, "{expression}");
    }
}

#[test]
fn ambiguous_or_meaningless_expression_is_rejected_with_a_suggestion() {
    for (expression, why) in [
        (
            "0 0 12 ? * 2-6",
            "day of the week \"2-6\" is MON-FRI in Quartz, where Sunday is 1, and TUE-SAT in cron: write the names",
        ),
        ("0 0 12 ? * 6#3", "is FRI#3 in Quartz"),
        ("0 0 12 ? * 6L 2030", "is FRIL in Quartz"),
        ("0 12 * * ? *", "AWS syntax is not supported"),
        ("0 12 ? * MON-FRI *", "AWS syntax is not supported"),
        ("cron(0 12 * * ? *)", "Remove `cron( )` and the year"),
        ("rate(5 minutes)", "every 5 minutes is */5 * * * *"),
        ("*/90 * * * *", "minute \"*/90\" steps past the end of the hour"),
        ("0 */48 * * *", "hour \"*/48\" steps past the end of the day"),
        ("0 0 */60 * *", "steps past the end of the month"),
        ("*/0 * * * *", "minute \"*/0\" must be 0 to 59"),
        ("30 2 30 2 *", "it never occurs"),
        ("0 0 31 4,6 *", "it never occurs"),
        (
            "0 24 * * *",
            "hour \"24\" must be 0 to 23, or a list, a range or a step of such values, or *; midnight is 0",
        ),
        ("0 22-6 * * *", "hour \"22-6\" ends before it begins: write 22-23,0-6 if that is meant"),
        ("0 0 * MON *", "month \"MON\" must be 1 to 12"),
        ("0 0 * * JAN", "day of the week \"JAN\" must be 0 to 7"),
        ("0 0 * * L", "day of the week \"L\" must be"),
        ("H 2 * * *", "the Jenkins H syntax is not supported"),
        ("H/15 * * * *", "the Jenkins H syntax is not supported"),
        ("@reboot", "schedules are stored in the database"),
        ("@every 5ms", "whole seconds from 1 s to 365 days"),
        ("@fortnightly", "it must be @hourly, "),
        ("CRON_TZ=Asia/Tokyo 0 9 * * *", "set the time zone separately"),
        ("TZ=UTC 0 9 * * *", "set the time zone separately"),
        ("0 9 * * * /usr/bin/backup", "extra text after its five fields"),
        ("0 9 * * * root /usr/bin/backup -v", "extra text after its five fields"),
        ("0 9 * * * # at nine", "extra text after its five fields"),
        ("٥ * * * *", "minute \"٥\" must be 0 to 59"),
        ("1e1 * * * *", "minute \"1E1\" must be 0 to 59"),
        ("Mon..Fri 10:00", "it has 2 fields"),
        ("5 * * *", "it has 4 fields"),
    ] {
        let error = Cron::new(expression, "UTC").expect_err(expression).to_string();
        assert!(error.contains(why), "{expression}: {error}");
    }
}

#[test]
fn no_error_quotes_a_command() {
    for expression in [
        "0 3 * * * mysqldump -pS3CRET db",
        "0 3 * * * dump -pS3CRET",
        "0 3 * * * PGPASSWORD=S3CRET pg_dump",
        "postgres://app:S3CRET@db/app",
        "* * * curl https://S3CRET@example.com",
    ] {
        let error = Cron::new(expression, "UTC").expect_err(expression).to_string();
        assert!(!error.contains("S3CRET"), "{error}");
    }
}

/// What crontab(5) says of five numbers or stars: whether the minute that begins here is a tick.
fn is_tick(fields: &[String; 5], at: NaiveDateTime) -> bool {
    let fits = |field: &str, value: u32| {
        field.split(',').any(|item| {
            let (range, step) = item.split_once('/').unwrap_or((item, "1"));
            let (first, last) = match range.split_once('-') {
                Some((first, last)) => (first.parse().unwrap(), last.parse().unwrap()),
                None if range == "*" => (0, 99),
                None => (range.parse().unwrap(), range.parse().unwrap()),
            };
            (first..=last).contains(&value) && (value - first).is_multiple_of(step.parse().unwrap())
        })
    };
    let [minute, hour, day, month, weekday] = fields;
    let (by_month, by_week) = (fits(day, at.day()), fits(weekday, at.weekday().num_days_from_sunday()));
    let fits_day = match day.starts_with('*') || weekday.starts_with('*') {
        true => by_month && by_week,
        false => by_month || by_week,
    };
    fits(minute, at.minute()) && fits(hour, at.hour()) && fits(month, at.month()) && fits_day
}

#[test]
fn generated_expressions_follow_crontab_5() {
    let seed = 47;
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..50 {
        let mut field = |lowest: u32, highest: u32| match random.random_range(0..5) {
            0 | 1 => "*".to_owned(),
            // From 1 on, steps begin elsewhere.
            2 if lowest == 0 => format!("*/{}", random.random_range(1..=highest)),
            2 | 3 => random.random_range(lowest..=highest).to_string(),
            _ => {
                let first = random.random_range(lowest..=highest);
                format!("{first}-{},{lowest}", random.random_range(first..=highest))
            }
        };
        let fields = [field(0, 59), field(0, 23), field(1, 28), field(1, 12), field(0, 6)];
        let cron = Cron::new(&fields.join(" "), "UTC").unwrap();

        let mut at: DateTime<Utc> = START.parse().unwrap();
        for _ in 0..5 {
            let next = cron.next_after(at).unwrap();
            assert!(is_tick(&fields, next.naive_utc()), "seed {seed}, {cron:?}: {next} is no tick");
            let mut between = at + TimeDelta::minutes(1);
            while between < next.min(at + TimeDelta::days(1)) {
                assert!(
                    !is_tick(&fields, between.naive_utc()),
                    "seed {seed}, {cron:?}: {between} is left out"
                );
                between += TimeDelta::minutes(1);
            }
            at = next;
        }
    }
}

#[test]
fn no_text_makes_the_reader_panic() {
    let pieces = [
        "*",
        "/",
        "-",
        ",",
        "?",
        "#",
        "L",
        "W",
        "0",
        "5",
        "59",
        "99999999999",
        "MON",
        "jan",
        "@",
        "+",
        " ",
        "\t",
        "é",
        "–",
        "\u{feff}",
        "=",
        "(",
        "H",
        "7",
    ];
    let seed = 48;
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..5000 {
        let length = random.random_range(0..24);
        let text: String = (0..length).map(|_| pieces[random.random_range(0..pieces.len())]).collect();
        if let Ok(read) = super::read(&text) {
            assert_eq!(
                super::read(&read.plain).map(|again| again.plain),
                Ok(read.plain),
                "seed {seed}: {text:?}"
            );
        }
        super::redacted(&text);
    }
}
