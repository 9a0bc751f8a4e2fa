//! A finding cannot be added without a test that names its code.

use std::path::Path;

use vtq_tests::findings::{self, read_all};

/// These need a PostgreSQL version that vtq does not support, so only a unit test covers them.
const WITHOUT_SERVER: [&str; 2] = ["server.too_old", "server.untested"];

#[test]
fn every_finding_is_named_by_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let source = findings::source();
    let tests = ["crates/vtq-cli/tests", "tests/it", "tests/chaos", "tests/citus"]
        .map(|path| read_all(&root.join(path)))
        .concat();
    let all = findings::codes(&source);

    let is_tested = |code: &&str| WITHOUT_SERVER.contains(code) || tests.contains(&format!("\"{code}\""));
    let untested: Vec<&str> = all.iter().copied().filter(|code| !is_tested(code)).collect();

    assert!(all.len() > 70, "{all:?}");
    assert_eq!(untested, [""; 0]);
    // Only vtq.doctor itself returns findings without a code.
    assert_eq!(source.matches("RETURNS TABLE (severity text").count(), 1);
}

#[test]
fn no_fix_writes_to_a_private_table() {
    let sql = read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sql/inspect/doctor"));

    for statement in ["DELETE FROM", "UPDATE", "INSERT INTO", "TRUNCATE"] {
        assert!(!sql.contains(&format!("{statement} vtq._")), "{statement}");
    }
}
