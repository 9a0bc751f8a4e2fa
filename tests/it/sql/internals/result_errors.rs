//! The error that the result of a dead letter records.

use serde_json::json;

use crate::sql::session::Session;

const LAST_ERROR: &str = "SELECT last_error FROM vtq._readable_result";

#[tokio::test]
async fn result_records_the_whole_error_of_its_dead_letter() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.request_result('q', vtq.send('q', '1'))").await;
    let message = "x".repeat(3000);
    let error = json!({"class": "CartError", "code": "sold_out", "message": message});
    let recorded = json!({"error_class": "CartError", "error_code": "sold_out", "error_message": message});

    s.run(&format!("SELECT vtq.fail('q', msg_id, read_ct, '{error}'::jsonb) FROM vtq.read('q')")).await;
    assert_eq!(s.value::<serde_json::Value>(LAST_ERROR).await, recorded);

    // Release 0.5.0 has stored no error.
    s.run("UPDATE vtq._result SET last_error = NULL; SELECT vtq._repair_queue('q', true)").await;
    s.run("SELECT vtq.dlq_purge_all('q', '{}'); TRUNCATE vtq.q_attempts").await;
    assert_eq!(s.value::<serde_json::Value>(LAST_ERROR).await, recorded);
}
