//! Findings about missing or changed objects. `tests/it/sql/promises/doctor_changes.rs` has the remaining ones.

use super::Site;

#[tokio::test(flavor = "multi_thread")]
async fn damaged_objects_are_repaired() {
    let site = Site::new("{}").await;
    for (code, harm) in [
        ("table.missing", "DROP TABLE vtq.q_dlq"),
        ("table.undo_missing", "DROP TABLE vtq._q_removed"),
        ("queue.incomplete", "DROP SEQUENCE vtq._q_front"),
        (
            "index.invalid",
            "UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'vtq._q_line'::regclass",
        ),
        ("schema.functions_changed", "ALTER FUNCTION vtq.peek SECURITY DEFINER"),
        ("schema.outdated", "UPDATE vtq._migration SET checksum = 'older' WHERE version = 0"),
        ("check.failed", "DROP TABLE vtq._schedule CASCADE"),
    ] {
        site.sql(harm).await;

        site.fix(code).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_isolation_level_is_restored() {
    let site = Site::new("{}").await;
    let database = site.world.db.name();
    site.sql(&format!("ALTER DATABASE {database} SET default_transaction_isolation = serializable")).await;

    site.fix("setting.isolation").await;
}

/// Only one program is available here, so the schema is changed back instead, until the two match again.
#[tokio::test(flavor = "multi_thread")]
async fn a_newer_schema_is_reported_until_the_program_matches_it() {
    let site = Site::new("{}").await;
    site.sql("CREATE TEMPORARY TABLE ours AS SELECT * FROM vtq._migration WHERE version = 0").await;
    for (code, oldest) in [("schema.newer", "oldest_revision"), ("schema.too_new", "revision + 1")] {
        site.sql(&format!(
            "UPDATE vtq._migration
            SET checksum = 'newer', vtq_version = '99.0.0', revision = revision + 1, oldest_revision = {oldest}
            WHERE version = 0"
        ))
        .await;
        let finding = site.finding(code).await;

        site.sql("DELETE FROM vtq._migration WHERE version = 0; INSERT INTO vtq._migration TABLE ours").await;

        site.gone(&finding).await;
    }
}
