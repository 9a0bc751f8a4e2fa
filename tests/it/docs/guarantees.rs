//! Checks that every test named in `docs/internals/guarantees.md` exists, and that `cargo test` runs one for each guarantee.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use super::repository;

/// The root file of each suite, with its prefix on the page.
const CORE_SUITES: [(&str, &str); 5] = [
    ("it", "tests/it/main.rs"),
    ("chaos", "tests/chaos/main.rs"),
    ("cli", "crates/vtq-cli/tests/cli/main.rs"),
    ("cli", "crates/vtq-cli/tests/http/main.rs"),
    ("cli", "crates/vtq-cli/tests/start/main.rs"),
];
const OTHER_FILES: [(&str, &str); 2] = [
    ("cli", "crates/vtq-cli/tests/conformance/main.rs"),
    ("cli", "crates/vtq-cli/tests/http_clients/nginx.rs"),
];

/// `cargo test` cannot install PgBouncer. The gate runs this test.
const NEEDS_PGBOUNCER: &str = "cli::jobs_run_through_pgbouncer";

/// Whether `cargo test` compiles each function, by its name on the page.
type Functions = HashMap<String, bool>;

#[test]
fn every_guarantee_names_tests_that_exist_and_one_in_the_core() {
    let mut functions = Functions::new();
    for (files, is_core) in [(&OTHER_FILES[..], false), (&CORE_SUITES[..], true)] {
        for (prefix, file) in files {
            collect(&repository().join(file), prefix, is_core, &mut functions);
        }
    }
    let mut named = 0;

    for row in page!("internals/guarantees.md").text.lines() {
        let tests = row.split('`').skip(1).step_by(2).filter(|name| name.contains("::"));
        let in_core: Vec<bool> = tests
            .map(|test| *functions.get(test).unwrap_or_else(|| panic!("no such test: {test}")))
            .collect();
        named += in_core.len();
        assert!(
            in_core.is_empty() || in_core.contains(&true) || row.contains(NEEDS_PGBOUNCER),
            "`cargo test` runs no test of: {row}"
        );
    }

    assert!(named > 30, "only {named} tests are named: is the page read?");
}

/// Adds the functions of a module and its submodules.
fn collect(file: &Path, prefix: &str, is_core: bool, functions: &mut Functions) {
    let is_root = file.ends_with("main.rs") || file.ends_with("mod.rs");
    let folder = if is_root { file.with_file_name("") } else { file.with_extension("") };
    let mut needs_feature = false;
    for line in fs::read_to_string(file).unwrap().lines() {
        if line.starts_with("#[") {
            needs_feature |= line.starts_with("#[cfg(feature");
            continue;
        }
        let is_core = !std::mem::take(&mut needs_feature) && is_core;
        let name_between = |keyword, end| Some(line.split_once(keyword)?.1.split_once(end)?.0);
        if let Some(name) = name_between("fn ", '(') {
            *functions.entry(format!("{prefix}::{name}")).or_default() |= is_core;
        } else if let Some(name) = name_between("mod ", ';') {
            let files = [folder.join(format!("{name}.rs")), folder.join(name).join("mod.rs")];
            for file in files.iter().filter(|file| file.exists()) {
                collect(file, prefix, is_core, functions);
            }
        }
    }
}
