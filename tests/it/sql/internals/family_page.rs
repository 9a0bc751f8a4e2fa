//! The cost of the queries that the page of a job runs for its family.

use serde_json::Value;
use tokio_postgres::AsyncMessage;

use crate::sql::promises::family::{rows_read, start};
use crate::sql::session::Session;

#[tokio::test]
async fn page_reads_rows_in_proportion_to_ten_thousand_dead_children() {
    const CHILDREN: u32 = 10_000;
    let (s, mut heard) = Session::with_queue("{}").await.overheard().await;
    s.send().await;
    start(&s, 1, CHILDREN).await;
    s.run("UPDATE vtq.q SET expires_at = now() WHERE msg_id > 1; SELECT vtq.sweep('q', 10000)").await;
    s.run("SELECT vtq.batch_finish(); SELECT vtq.step_give_up('q', msg_id, read_ct, 'parts') FROM vtq.read('q')").await;
    s.run(
        "LOAD 'auto_explain';
        SET auto_explain.log_nested_statements = on; SET auto_explain.log_analyze = on;
        SET auto_explain.log_timing = off; SET auto_explain.log_format = json;
        SET auto_explain.log_level = notice; SET auto_explain.log_min_duration = 0",
    )
    .await;

    s.run(
        "SELECT vtq._error_of_job(queue_name, job_id, location) FROM vtq.family('q', 1);
        SELECT count(*) FROM vtq._awaited_family('q', 1); SET auto_explain.log_min_duration = -1",
    )
    .await;

    let mut rows = 0.0;
    while let Ok(AsyncMessage::Notice(notice)) = heard.try_recv() {
        if let Some((_, plan)) = notice.message().split_once("plan:") {
            rows += rows_read(&serde_json::from_str::<Value>(plan).unwrap()["Plan"]);
        }
    }
    let per_child = rows / f64::from(CHILDREN);
    assert!((1.0..100.0).contains(&per_child), "{per_child} rows for each child");
    assert_eq!(s.count("vtq.redrive_family('q', 1)").await, i64::from(CHILDREN) + 1);
}
