//! What users of the SQL rely on. A change that fails one of these tests breaks their programs.

mod admin;
mod aging;
mod auto_ddl;
mod backlog;
mod backoff;
mod batches;
mod bulk;
mod causes;
mod combined;
mod compact;
mod crash;
mod dead_letter;
mod deadlines;
mod defaults;
mod description;
mod doctor;
mod doctor_changes;
mod doctor_isolation;
mod doctor_server;
mod error_text;
mod exclusive_slots;
mod export;
mod fail;
pub(super) mod family;
mod fence;
mod find;
mod grant;
mod group_position;
mod growth;
mod health;
mod ids;
mod inline;
mod keys;
mod lanes;
mod lanes_race;
mod lanes_stale;
mod lanes_stalled;
mod late;
mod limits;
mod lint;
mod locks;
mod lost_members;
pub(super) mod maintain;
mod metrics;
mod moving;
mod names;
mod newest_copy;
mod notices;
mod outcomes;
mod paced_redrive;
mod patch;
mod privileges;
mod races;
mod read;
mod redrive;
mod rejected_rows;
mod release;
mod rename;
mod repeated_calls;
mod resend;
mod restore;
mod results;
mod schedule;
mod search;
mod search_pages;
mod send;
pub(super) mod steps;
pub(super) mod steps_after_failure;
mod sweep;
mod time;
mod topics;
mod undo;
mod unique;
mod unique_races;
mod unique_retry;
mod whole_queue;
mod worker;

#[test]
fn these_tests_call_no_private_function() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("it/sql/promises");
    let mut calls = Vec::new();
    for file in std::fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        for (number, line) in (1..).zip(std::fs::read_to_string(&path).unwrap().lines()) {
            let is_name = |letter: char| letter.is_ascii_lowercase() || letter == '_';
            if line.split("vtq._").skip(1).any(|rest| rest.trim_start_matches(is_name).starts_with('(')) {
                calls.push(format!("{}:{number}", path.display()));
            }
        }
    }

    assert!(calls.is_empty(), "use public functions, or move these tests to `internals`: {calls:#?}");
}
