//! The codes of doctor's findings, from its source files.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Concatenates a file, or all files below a directory.
///
/// # Panics
/// If one cannot be read.
pub fn read_all(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| read_all(&entry.expect("an entry").path())).collect(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).expect("a source file")).into_owned(),
    }
}

/// Returns the SQL and the Rust code of doctor.
pub fn source() -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let paths = ["sql/inspect/doctor", "crates/vtq/src/admin/doctor.rs", "crates/vtq/src/shards/diagnose.rs"];
    paths.map(|path| read_all(&root.join(path))).concat()
}

/// Finds the string literals of the form `subject.problem`.
pub fn codes(source: &str) -> BTreeSet<&str> {
    let is_word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    let is_code = |text: &&str| {
        text.split_once('.').is_some_and(|(subject, problem)| {
            let schemas = ["vtq", "vtq_citus", "pgmq", "pg_catalog"];
            is_word(subject) && is_word(problem) && !schemas.contains(&subject)
        })
    };
    source.split(['\'', '"']).filter(is_code).collect()
}
