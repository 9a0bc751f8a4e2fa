//! The audit entries that an operation completes.

use serde_json::json;

use crate::sql::promises::steps::parent;
use crate::sql::promises::steps_after_failure::dead_parent;

#[tokio::test]
async fn audit_log_names_the_children_that_an_operation_has_cancelled() {
    for (action, call) in [
        ("cancel", "cancel_all('q', '{}', act => ACT)"),
        ("dlq_purge", "dlq_purge_all('q', '{}', act => ACT)"),
        ("dlq_retry", "redrive_from_start('q', '{}', act => ACT)"),
    ] {
        let s = if action == "cancel" { parent().await } else { dead_parent().await };
        let act: i64 = s.value("SELECT vtq._new_operation_id()").await;
        let entry = json!({
            "actor": "ann", "actor_type": "user", "action": action, "queue": "q", "msg_ids": [1],
            "details": {"act": act}, "retention": 3600,
        });
        s.run(&format!(
            "SELECT vtq._audit_write('[{entry}]'), vtq.{}",
            call.replace("ACT", &act.to_string())
        ))
        .await;

        s.run(&format!("SELECT vtq._audit_complete('{entry}', '{{}}') FROM generate_series(1, 2)")).await;

        assert_eq!(
            s.rows("SELECT actor_name, action_name, msg_ids FROM vtq.audit_log(queue => 'kids')").await,
            json!([{"actor_name": "ann", "action_name": "cancel", "msg_ids": [1, 2]}]),
            "{action}"
        );
    }
}
