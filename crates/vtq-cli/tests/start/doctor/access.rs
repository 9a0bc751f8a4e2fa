//! Findings about privileges and locks, and about checks that they prevent.

use vtq_tests::connect;

use super::Site;

#[tokio::test(flavor = "multi_thread")]
async fn a_role_is_granted_what_the_checks_need() {
    let site = Site::new("{}").await;
    let (role, url) = site.role().await;
    for (code, harm) in [
        ("role.no_access", String::new()),
        ("role.cannot_list_queues", format!("REVOKE ALL ON vtq._queue FROM {role}")),
        ("queue.unreadable", format!("REVOKE ALL ON vtq.q_attempts FROM {role}")),
        ("check.failed", format!("REVOKE ALL ON vtq._q_seq FROM {role}")),
    ] {
        site.sql(&harm).await;

        let finding = site.finding_at(&url, code).await;
        site.apply(&finding.fix.replace("QUEUE", "q")).await;

        assert_ne!(finding.severity, "note", "{finding:?}");
        site.wait(&url, code, false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn skipped_check_is_a_warning_that_a_monitoring_role_never_gets() {
    let site = Site::new("{}").await;
    let (role, _) = site.role().await;
    site.sql("SELECT vtq.schedule_add('nightly', '0 0 * * *', 'q', '1'), vtq.fan_out('q', '{1}')").await;
    let failed = "vtq._diagnose(NULL) WHERE code = 'check.failed'";

    site.sql(&format!("SELECT vtq.grant('q', '{role}', 'work'); SET ROLE {role}")).await;
    site.until(&format!("SELECT bool_and(severity = 'warning') FROM {failed}")).await;

    site.sql(&format!(
        "RESET ROLE; DROP OWNED BY {role}; SELECT vtq.grant('q', '{role}', 'read'); SET ROLE {role}"
    ))
    .await;
    site.until(&format!("SELECT count(*) = 0 FROM {failed}")).await;
    site.sql("RESET ROLE").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_grants_of_a_worker_are_restored() {
    let site = Site::new("{}").await;
    let (role, _) = site.role().await;
    site.sql(&format!("SELECT vtq.grant('q', '{role}', 'work')")).await;
    for (code, object) in
        [("role.missing_schema_grants", "SCHEMA vtq"), ("role.missing_queue_grants", "vtq.q_dlq")]
    {
        site.sql(&format!("REVOKE ALL ON {object} FROM {role}")).await;

        site.fix(code).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sender_with_privileges_on_all_tables_is_not_taken_for_a_worker() {
    let site = Site::new("{}").await;
    let (role, _) = site.role().await;

    site.sql(&format!(
        "SELECT vtq.grant('q', '{role}', 'send_unique'); GRANT ALL ON ALL TABLES IN SCHEMA vtq TO {role}"
    ))
    .await;

    site.wait(&site.url, "role.missing_queue_grants", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_a_policy_hides_are_not_reported_as_fine() {
    let site = Site::new("{}").await;
    let (role, url) = site.role().await;
    site.sql(&format!("SELECT vtq.grant('q', '{role}', 'read')")).await;
    site.sql("ALTER TABLE vtq.q ENABLE ROW LEVEL SECURITY; CREATE POLICY none ON vtq.q USING (false)").await;

    let finding = site.finding_at(&url, "check.rows_hidden").await;
    site.sql(&format!("ALTER ROLE {role} BYPASSRLS")).await;

    site.wait(&url, &finding.code, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn terminating_the_session_with_the_lock_makes_the_queues_readable() {
    let site = Site::new("{}").await;
    for (code, table) in [("queue.unreadable", "vtq.q"), ("catalog.locked", "vtq._queue")] {
        let holder = connect(&site.url).await;
        holder.batch_execute(&format!("BEGIN; LOCK TABLE {table}")).await.unwrap();
        let finding = site.finding(code).await;

        site.fix("lock.session").await;

        site.gone(&finding).await;
    }
}
