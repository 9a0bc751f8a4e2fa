//! A finding cannot be added without a test that names its code.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// These need a PostgreSQL version that vtq does not support, so only a unit test covers them.
const WITHOUT_SERVER: [&str; 2] = ["server.too_old", "server.untested"];

/// Concatenates a file, or all files below a directory.
fn read(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| read(&entry.unwrap().path())).collect(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned(),
    }
}

/// Finds the string literals of the form `subject.problem`.
fn codes(source: &str, quote: char) -> impl Iterator<Item = &str> {
    let is_word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    source.split(quote).filter(move |text| {
        text.split_once('.').is_some_and(|(subject, problem)| {
            let schemas = ["vtq", "vtq_citus", "pgmq", "pg_catalog"];
            is_word(subject) && is_word(problem) && !schemas.contains(&subject)
        })
    })
}

#[test]
#[ignore = "long"]
fn every_finding_has_a_test_that_applies_its_fix() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let sql = read(&root.join("sql/inspect/doctor"));
    let rust = ["admin/doctor.rs", "shards/diagnose.rs"]
        .map(|file| read(&root.join("crates/vtq/src").join(file)))
        .concat();
    let tests = ["crates/vtq-cli/tests", "tests/it", "tests/chaos", "tests/citus"]
        .map(|path| read(&root.join(path)))
        .concat();
    let all: BTreeSet<&str> = codes(&sql, '\'').chain(codes(&rust, '"')).collect();

    let is_tested = |code: &&str| WITHOUT_SERVER.contains(code) || tests.contains(&format!("\"{code}\""));
    let untested: Vec<&str> = all.iter().copied().filter(|code| !is_tested(code)).collect();

    assert!(all.len() > 70, "{all:?}");
    assert_eq!(untested, [""; 0]);
    // Only vtq.doctor itself returns findings without a code.
    assert_eq!(sql.matches("RETURNS TABLE (severity text").count(), 1);
}

#[test]
fn no_fix_writes_to_a_private_table() {
    let sql = read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sql/inspect/doctor"));

    for statement in ["DELETE FROM", "UPDATE", "INSERT INTO", "TRUNCATE"] {
        assert!(!sql.contains(&format!("{statement} vtq._")), "{statement}");
    }
}
