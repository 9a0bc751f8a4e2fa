//! Rules that cover the fixes of all findings.

use std::path::Path;

use vtq_tests::findings::read_all;

#[test]
fn no_fix_writes_to_a_private_table() {
    let sql = read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sql/inspect/doctor"));

    for statement in ["DELETE FROM", "UPDATE", "INSERT INTO", "TRUNCATE"] {
        assert!(!sql.contains(&format!("{statement} vtq._")), "{statement}");
    }
}
