//! Runs each row of the table of crashes in `docs/internals/worker.md`.

use serde_json::Value;

use crate::sql::session::Session;

const PAGE: &str = include_str!("../../../../docs/internals/worker.md");
const COLUMNS: [&str; 6] =
    ["crash_ct", "has_crashed_alone", "is_suspect", "refunded_ct", "stopped_read_ct", "unstarted_ct"];

const EXPIRE: &str = "UPDATE vtq.q SET vt = clock_timestamp()";
const LOSE: &str = "UPDATE vtq.q SET vt = clock_timestamp(), started_read_ct = read_ct";
const STOP_AND_LOSE: &str = "SELECT vtq._record_stop('q', '{1}', '{1}', 7);
    UPDATE vtq.q SET vt = clock_timestamp(), started_read_ct = read_ct";
const CRASH: &str =
    "SELECT vtq._release_after_crash('q', '{1}', ARRAY(SELECT read_ct FROM vtq.q), 'crash', 7, false)";
const CRASH_USED: &str = "SELECT vtq._release_after_crash('q', '{1}', '{3}', 'crash', 7, true)";
const CRASH_NEW: &str =
    r#"SELECT vtq._fail_culprit('q', '[{"msg_id": 1, "read_ct": 3, "verb": "fail", "wait": 0}]', 7)"#;
const ISOLATE: &str = "SELECT vtq._release_to_isolate('q', '{1}', '{1}', 'crash', 7)";
const BLOCK: &str = "SELECT vtq._release_suspects('q', '{1}', '{1}', 'blocked', 7)";

/// Returns a row's `max_attempts`, and how each delivery ends. The last one is the row's crash.
fn history(crash: &str) -> (i32, &'static [&'static str]) {
    match crash {
        "The worker is lost" => (5, &[LOSE]),
        "The worker is lost before it has recorded the start" => (5, &[EXPIRE]),
        "A second worker in a row is lost" => (5, &[LOSE, LOSE]),
        "A third worker in a row is lost" => (5, &[LOSE, LOSE, LOSE]),
        "A lost worker leaves only the last attempt" => (2, &[LOSE]),
        "A worker command is killed during its graceful shutdown" => (2, &[STOP_AND_LOSE]),
        "A handler process crashes" => (5, &[CRASH]),
        "A second handler process crashes" => (5, &[CRASH, CRASH]),
        "A handler process crashes within a minute after another, or is killed as blocked" => (5, &[ISOLATE]),
        "A used extra process crashes" => (5, &[CRASH, CRASH, CRASH_USED]),
        "A new extra process crashes" => (5, &[CRASH, CRASH, CRASH_NEW]),
        "An embedded worker ends because a job has blocked it" => (5, &[BLOCK]),
        _ => panic!("add a history for the row \"{crash}\""),
    }
}

async fn deliver(s: &Session) -> Value {
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.read('q', '1 h', holder => 7)").await, [1]);
    s.row("SELECT *, read_ct - refunded_ct + unstarted_ct AS charged_ct FROM vtq.q").await
}

#[tokio::test]
async fn each_kind_of_crash_has_the_documented_columns_isolation_and_cost() {
    let table = PAGE.lines().skip_while(|line| !line.starts_with("| Crash |")).skip(2);
    let rows: Vec<&str> = table.take_while(|line| line.starts_with('|')).collect();
    assert_eq!(rows.len(), 12);
    for row in rows {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [crash, columns, next_run, cost] = cells[..] else { panic!("{row}") };
        let (max_attempts, endings) = history(crash);
        let s = Session::with_queue(&format!(r#"{{"max_attempts": {max_attempts}}}"#)).await;
        s.send().await;
        let mut before = Value::Null;

        for ending in endings {
            before = deliver(&s).await;
            s.run(ending).await;
        }
        let after = deliver(&s).await;

        let written: Vec<_> = COLUMNS.into_iter().filter(|column| before[column] != after[column]).collect();
        assert_eq!(written, columns.split('`').skip(1).step_by(2).collect::<Vec<_>>(), "{crash}");
        let has_extra_processes = !crash.contains("embedded");
        let isolation = format!(
            "SELECT isolation FROM vtq._describe_suspects('q', '{{1}}', false, {has_extra_processes})"
        );
        assert!(next_run.contains(&format!("`{}`", s.value::<String>(&isolation).await)), "{crash}");
        let charged_ct = after["charged_ct"].as_i64().unwrap() - before["charged_ct"].as_i64().unwrap();
        assert!(cost.starts_with(["None", "One"][charged_ct as usize]), "{crash}");
    }
}
