//! The manual's pages about sending and processing messages, and their design notes.
//!
//! Their shell examples run in `crates/vtq-cli/tests/cli/manual.rs`, and their Python examples in `clients/python/tests`.

use super::check;
use super::psql::Session;

#[tokio::test]
async fn the_sql_in_concepts_returns_the_results_shown() {
    check(&page!("manual/concepts.md"), Session::plain).await;
}

#[tokio::test]
async fn the_sql_in_enqueueing_returns_the_results_shown() {
    check(&page!("manual/enqueueing.md"), Session::plain).await;
}

#[tokio::test]
async fn the_sql_in_other_languages_returns_the_results_shown() {
    check(&page!("manual/other-languages.md"), Session::plain).await;
}

#[tokio::test]
async fn the_sql_in_retries_returns_the_results_shown() {
    check(&page!("manual/retries.md"), Session::plain).await;
}

#[tokio::test]
async fn the_sql_in_dead_letters_returns_the_results_shown() {
    check(&page!("manual/dead-letters.md"), Session::plain).await;
}

#[tokio::test]
async fn the_sql_in_results_returns_the_results_shown() {
    check(&page!("manual/results.md"), Session::plain).await;
}

#[tokio::test]
async fn the_sql_in_waits_runs() {
    check(&page!("manual/waits.md"), Session::plain).await;
}

#[tokio::test]
async fn the_sql_in_message_states_returns_the_results_shown() {
    check(&page!("internals/message-states.md"), Session::plain).await;
}

#[test]
fn the_pipe_handler_in_the_manual_equals_its_file() {
    let shown = vtq_tests::code_blocks(page!("manual/workers.md").text, "python");

    assert_eq!(shown, [include_str!("../../../examples/pipe/pipe_handler.py")]);
}
