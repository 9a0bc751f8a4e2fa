//! The page "Inspect queues with psql".

use vtq_tests::{TestDb, code_blocks};

use super::psql::Session;
use super::{Page, check};

const PAGE: Page = page!("manual/psql.md");

#[tokio::test]
async fn psql_page_is_current_and_its_results_fit_in_100_columns() {
    check(&PAGE, Session::plain).await;

    let results =
        code_blocks(PAGE.text, "text").concat().replace("<timestamp>", "2026-01-31 10:00:00.123456+00");
    assert_eq!(results.lines().find(|line| line.chars().count() > 100), None);
}

#[tokio::test]
async fn mistakes_get_the_errors_that_the_psql_page_lists() {
    let db = TestDb::with_queue().await;
    let client = db.client().await;

    for arguments in ["json_build_object('to', 'gus')", "'{}'::varchar", "'{}', delay => 5"] {
        let error = client.batch_execute(&format!("SELECT vtq.send('q', {arguments})")).await.unwrap_err();

        let message = error.as_db_error().unwrap().message();
        assert!(PAGE.text.contains(message), "{message}");
    }
}
