//! Searches skip the unused levels of a range of priorities.

use crate::sql::history::after;
use crate::sql::session::buffers;

#[tokio::test]
async fn unused_levels_at_most_double_the_buffers_of_a_read_and_an_idle_check() {
    let send = |arguments: &str| {
        format!(
            "SELECT vtq.send_batch('q', array_fill('1'::jsonb, ARRAY[1000]), priority => p, {arguments})
            FROM unnest('{{7,0,-15}}'::int[]) AS p"
        )
    };
    let statements = [
        // Without a holder, a full read would sometimes also tidy the queue.
        "SELECT * FROM vtq.read('q', qty => 10, holder => 1)",
        r#"SELECT * FROM vtq."_q.claim_quickly"('30 s', 10, '{}', '{}', 1, NULL, NULL, NULL, NULL, NULL)"#,
        "SELECT * FROM vtq._check_queues('{q}', NULL, '{}')",
        "SELECT * FROM vtq.sweep('q')",
    ];
    for arguments in
        ["delay => '1 h'", "delay => '0'", "delay => '1 h', group_keys => array_fill('g'::text, ARRAY[1000])"]
    {
        let list = after(r#"{"priorities": [7, 0, -15]}"#, &[&send(arguments)]).await;
        let range = after(r#"{"priorities": "100..-100"}"#, &[&send(arguments)]).await;
        for statement in statements {
            let (few, many) = (buffers(&list, statement).await, buffers(&range, statement).await);

            assert!(many <= 2 * few, "{arguments}: {statement}: {many} against {few}");
        }
    }
}
