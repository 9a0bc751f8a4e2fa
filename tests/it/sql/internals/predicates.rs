//! The planner inlines the predicates of `sql/core/row.sql`, and matches them to the indexes.

use crate::sql::session::Session;

async fn plan(s: &Session, query: &str) -> String {
    s.values::<String>(&format!("EXPLAIN (VERBOSE, COSTS OFF) {query}")).await.join("\n")
}

#[tokio::test]
async fn the_state_is_computed_without_reading_whole_rows() {
    let s = Session::with_queue("{}").await;
    for (expression, call) in [
        ("vtq._state(m, 'q', 5, now(), '{1,2,3}')", "vtq._superseder("),
        ("vtq._is_deliverable(m, 'q', 5, now())", "vtq._is_ready("),
    ] {
        let plan = plan(&s, &format!("SELECT {expression} FROM vtq.q AS m")).await;

        let inlined =
            plan.replace(call, "").replace("vtq._max_unstarted(", "").replace("vtq._unfinished_copy(", "");
        assert!(!inlined.contains("vtq._") && !plan.contains("m.*"), "{plan}");
    }
}

#[tokio::test]
async fn predicates_use_the_partial_and_expression_indexes() {
    let s = Session::with_queue("{}").await;
    s.run("SET enable_seqscan = off; SET enable_bitmapscan = off").await;
    for (index, rest) in [
        ("_q_held", "m.unique_key = 'k' AND vtq._holds_key(m)"),
        ("_q_arrivals", "vtq._is_arriving(m) ORDER BY m.arrives_at, m.msg_id LIMIT 1"),
        (
            "_q_lanes",
            "m.lane = 'g:g' AND vtq._is_waiting(m) ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1",
        ),
        (
            "_q_line",
            "vtq._is_next_in_line(m, 0::smallint, now(), NULL, NULL, now()) ORDER BY m.ready_at, m.msg_id LIMIT 1",
        ),
    ] {
        let plan = plan(&s, &format!("SELECT m.msg_id FROM vtq.q AS m WHERE {rest}")).await;

        assert!(
            plan.contains(&format!("using {index} ")) && !plan.contains("Sort") && !plan.contains("vtq._"),
            "{plan}"
        );
    }
}
