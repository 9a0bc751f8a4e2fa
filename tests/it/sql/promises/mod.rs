//! What users of the SQL rely on. A change that fails one of these tests breaks their programs.

#[cfg(feature = "all-tests")]
mod admin;
mod aging;
#[cfg(feature = "all-tests")]
mod auto_ddl;
#[cfg(feature = "all-tests")]
mod backlog;
mod backoff;
#[cfg(feature = "all-tests")]
mod batches;
#[cfg(feature = "all-tests")]
mod bulk;
#[cfg(feature = "all-tests")]
mod bulk_retry;
#[cfg(feature = "all-tests")]
mod by_hand;
mod cancelled_keys;
#[cfg(feature = "all-tests")]
mod causes;
mod clock_steps;
#[cfg(feature = "all-tests")]
mod combined;
mod compact;
#[cfg(feature = "all-tests")]
mod crash;
mod dead_letter;
#[cfg(feature = "all-tests")]
mod deadlines;
#[cfg(feature = "all-tests")]
mod defaults;
#[cfg(feature = "all-tests")]
mod description;
#[cfg(feature = "all-tests")]
mod doctor;
#[cfg(feature = "all-tests")]
mod doctor_changes;
#[cfg(feature = "all-tests")]
mod doctor_isolation;
#[cfg(feature = "all-tests")]
mod doctor_server;
#[cfg(feature = "all-tests")]
mod error_text;
#[cfg(feature = "all-tests")]
mod exclusive_slots;
#[cfg(feature = "all-tests")]
mod export;
mod fail;
#[cfg(feature = "all-tests")]
pub(super) mod family;
mod fence;
#[cfg(feature = "all-tests")]
mod find;
#[cfg(feature = "all-tests")]
mod grant;
mod group_position;
mod growth;
#[cfg(feature = "all-tests")]
mod health;
#[cfg(feature = "all-tests")]
mod ids;
#[cfg(feature = "all-tests")]
mod inline;
mod key_kinds;
#[cfg(feature = "all-tests")]
mod keys;
mod lanes;
#[cfg(feature = "all-tests")]
mod lanes_race;
#[cfg(feature = "all-tests")]
mod lanes_stale;
#[cfg(feature = "all-tests")]
mod lanes_stalled;
#[cfg(feature = "all-tests")]
mod late;
mod limits;
#[cfg(feature = "all-tests")]
mod lint;
#[cfg(feature = "all-tests")]
mod locks;
#[cfg(feature = "all-tests")]
mod lost_members;
#[cfg(feature = "all-tests")]
pub(super) mod maintain;
#[cfg(feature = "all-tests")]
mod metrics;
#[cfg(feature = "all-tests")]
mod moving;
mod names;
mod newest_copy;
#[cfg(feature = "all-tests")]
mod notices;
#[cfg(feature = "all-tests")]
mod outcomes;
#[cfg(feature = "all-tests")]
mod paced_redrive;
#[cfg(feature = "all-tests")]
mod patch;
#[cfg(feature = "all-tests")]
mod priority_ranges;
mod privileges;
mod races;
mod read;
mod redrive;
#[cfg(feature = "all-tests")]
mod redrive_outcomes;
#[cfg(feature = "all-tests")]
mod rejected_rows;
#[cfg(feature = "all-tests")]
mod release;
#[cfg(feature = "all-tests")]
mod rename;
#[cfg(feature = "all-tests")]
mod repeated_calls;
mod replacements;
#[cfg(feature = "all-tests")]
mod reschedule;
#[cfg(feature = "all-tests")]
mod resend;
#[cfg(feature = "all-tests")]
mod restore;
#[cfg(feature = "all-tests")]
mod results;
#[cfg(feature = "all-tests")]
mod schedule;
#[cfg(feature = "all-tests")]
mod search;
#[cfg(feature = "all-tests")]
mod search_pages;
mod send;
#[cfg(feature = "all-tests")]
mod skipped_members;
pub(super) mod steps;
pub(super) mod steps_after_failure;
mod sweep;
#[cfg(feature = "all-tests")]
mod time;
#[cfg(feature = "all-tests")]
mod topics;
#[cfg(feature = "all-tests")]
mod undo;
mod unique;
mod unique_races;
mod unique_retry;
#[cfg(feature = "all-tests")]
mod whole_queue;
#[cfg(feature = "all-tests")]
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
