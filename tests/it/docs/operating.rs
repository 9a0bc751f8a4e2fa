//! The manual's pages about keys, schedules and operations, the reference, and their design notes.
//!
//! A page that creates roles runs in a transaction that is rolled back, because roles belong to the whole server.

use vtq_tests::TestDb;

use super::check;
use super::psql::Session;

#[tokio::test]
async fn keys_page_is_current() {
    check(&page!("manual/keys.md"), Session::plain).await;
}

#[tokio::test]
async fn batches_page_is_current() {
    check(&page!("manual/batches.md"), Session::plain).await;
}

#[tokio::test]
async fn schedules_page_is_current() {
    check(&page!("manual/schedules.md"), Session::plain).await;
}

#[tokio::test]
async fn topics_page_is_current() {
    check(&page!("manual/topics.md"), Session::plain).await;
}

#[tokio::test]
async fn monitoring_page_is_current() {
    check(&page!("manual/monitoring.md"), Session::plain).await;
}

#[tokio::test]
async fn deployment_page_is_current() {
    check(&page!("manual/deployment.md"), Session::plain).await;
}

#[tokio::test]
async fn comparisons_page_is_current() {
    check(&page!("manual/comparisons.md"), async |db| Session::plain(with_pgmq(db).await).await).await;
}

#[tokio::test]
async fn reference_page_is_current() {
    check(&page!("manual/reference.md"), Session::plain).await;
}

#[tokio::test]
async fn options_page_is_current() {
    check(&page!("manual/options.md"), Session::plain).await;
}

#[tokio::test]
async fn backups_page_is_current() {
    check(&page!("manual/backups.md"), Session::plain).await;
}

#[tokio::test]
async fn schedule_design_notes_are_current() {
    check(&page!("internals/schedules.md"), Session::plain).await;
}

#[tokio::test]
async fn privilege_design_notes_are_current() {
    check(&page!("internals/privileges.md"), Session::rolled_back).await;
}

#[tokio::test]
async fn pgmq_design_notes_are_current() {
    check(&page!("internals/pgmq.md"), async |db| Session::rolled_back(with_pgmq(db).await).await).await;
}

async fn with_pgmq(db: TestDb) -> TestDb {
    db.client().await.batch_execute(&vtq::Vtq::pgmq_sql()).await.unwrap();
    db
}
