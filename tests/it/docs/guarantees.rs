//! Checks that every test named in `docs/internals/guarantees.md` exists, and that no guarantee has only long tests.

use std::fs;
use std::path::{Path, PathBuf};

/// The directory of each test suite, by its prefix.
const FOLDERS: [(&str, &str); 4] = [
    ("it", "tests/it"),
    ("chaos", "tests/chaos"),
    ("secrets", "tests/secrets"),
    ("cli", "crates/vtq-cli/tests"),
];

#[test]
fn every_guarantee_names_tests_that_exist_and_one_that_is_not_long() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("docs/internals/guarantees.md")).unwrap();
    let sources = FOLDERS.map(|(prefix, folder)| {
        let texts = files(&root.join(folder)).into_iter().map(|file| fs::read_to_string(file).unwrap());
        (prefix, texts.collect::<String>())
    });
    let mut named = 0;

    for row in page.lines() {
        let tests: Vec<_> =
            row.split('`').skip(1).step_by(2).filter_map(|name| name.split_once("::")).collect();
        let is_long = |(prefix, test): &&(&str, &str)| {
            let source = sources.iter().find(|(of, _)| of == prefix).map_or("", |(_, source)| source);
            let found = source.split_once(&format!("fn {test}("));
            let (before, _) = found.unwrap_or_else(|| panic!("no such test: {prefix}::{test}"));
            before.trim_end_matches("async ").ends_with("#[ignore = \"long\"]\n")
        };
        named += tests.len();
        assert!(
            tests.is_empty() || tests.iter().filter(is_long).count() < tests.len(),
            "only long tests: {row}"
        );
    }

    assert!(named > 30, "only {named} tests are named: is the page read?");
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false if path.extension().is_some_and(|ending| ending == "rs") => found.push(path),
            false => {}
        }
    }
    found
}
