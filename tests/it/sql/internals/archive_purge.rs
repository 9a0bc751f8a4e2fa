//! Erasing completed jobs.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::Session;

const COMPLETE: &str =
    "SELECT vtq.ack_with_result('q', msg_id, read_ct, message) FROM vtq.read('q', qty => 9)";
const PURGE: &str = r#"SELECT purged FROM vtq.archive_purge('q', '{"message": {"who": "ann"}}')"#;

/// Each of the two customers has a job that has died, was retried and has moved, and has a step and a result.
const HISTORY: &str = r#"
    SELECT vtq.create_queue('first');
    SELECT vtq.request_result('first', vtq.send('first', jsonb_build_object('who', who))) FROM unnest('{ann,bob}'::text[]) AS who;
    SELECT vtq.dead_letter('first', msg_id, read_ct, 'permanent_failure', jsonb_build_object('message', message ->> 'who'))
    FROM vtq.read('first', qty => 2);
    SELECT vtq.redrive_with('first', '{}', to_queue => 'q');
    SELECT vtq.signal('q', msg_id, 'go', message) FROM vtq.q ORDER BY msg_id;
    SELECT vtq.dead_letter('q', msg_id, read_ct, 'permanent_failure', jsonb_build_object('message', message ->> 'who'))
    FROM vtq.read('q', qty => 2);
    SELECT vtq.redrive_with('q', '{}', patch => '{"fixed": true}')"#;

async fn tables_with(s: &Session, word: &str) -> Vec<String> {
    s.values(&format!(
        r"SELECT relname::text FROM pg_class
        WHERE CASE WHEN relnamespace = 'vtq'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
            THEN query_to_xml('TABLE ' || oid::regclass, true, false, '')::text ~ '\m{word}\M' END
        ORDER BY 1"
    ))
    .await
}

#[tokio::test]
async fn operator_erases_every_copy_of_the_matching_jobs_and_nothing_else() {
    let s = Session::with_queue("{}").await;
    s.run(HISTORY).await;
    s.run(
        r#"SELECT vtq._enqueue_idempotently(jsonb_build_array(jsonb_build_object('payload', m)), '{"queue": "q"}', 't', md5(who), who, who)
        FROM unnest('{ann,bob}'::text[]) AS who, jsonb_build_object('who', who) AS m;
        SELECT vtq.batch_seal(vtq.batch_create(on_end => jsonb_build_object('queue', 'q', 'payload', m)))
        FROM unnest('{ann,bob}'::text[]) AS who, jsonb_build_object('who', who) AS m"#,
    )
    .await;
    s.run(COMPLETE).await;
    let copies = tables_with(&s, "ann").await;
    for table in "_first_removed _follow_up _idempotency_key _q_removed _result _step first_attempts q_archive q_attempts".split(' ') {
        assert!(copies.contains(&table.to_owned()), "{table}: {copies:?}");
    }
    let role = Role::create(&s, "operator").await;
    let name = role.name();
    s.run(&format!("SELECT vtq.grant('q', '{name}', 'read'); SET SESSION AUTHORIZATION {name}")).await;
    assert!(s.refusal(PURGE).await.contains("lacks the grant operate"));
    s.run(&format!(
        "RESET SESSION AUTHORIZATION; SELECT vtq.grant(q, '{name}', 'operate') FROM unnest('{{q,first}}'::text[]) AS q;
        SET SESSION AUTHORIZATION {name}"
    ))
    .await;

    assert_eq!(s.value::<i64>(PURGE).await, 3);

    s.run("RESET SESSION AUTHORIZATION").await;
    assert_eq!(tables_with(&s, "ann").await, [""; 0]);
    assert_eq!(tables_with(&s, "bob").await, copies);
    assert_eq!(
        s.rows(
            "SELECT actor_name, cardinality(msg_ids), details FROM vtq.audit_log(action => 'archive_purge')"
        )
        .await,
        json!([{"actor_name": name, "cardinality": 3, "details": {"changed": 3}}])
    );
    let repeat =
        r#"vtq._enqueue_idempotently('[{"payload": 1}]', '{"queue": "q"}', 't', md5('ann'), 'ann', 'ann')"#;
    assert_eq!(s.count(repeat).await, 0);
    role.drop(&s).await;
}

#[tokio::test]
async fn purge_continues_at_its_cursor_and_leaves_queued_messages() {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "SELECT vtq.send('q', '1') FROM generate_series(1, 3); {COMPLETE}; SELECT vtq.send('q', '1')"
    ))
    .await;

    assert_eq!(s.value::<String>("SELECT vtq.archive_purge('q', '{}', 2)::text").await, "(2,2)");
    assert_eq!(s.value::<String>("SELECT vtq.archive_purge('q', '{}', 2, 2)::text").await, "(1,)");

    assert_eq!((s.count("vtq.q_archive").await, s.count("vtq.q").await), (0, 1));
    for arguments in ["NULL", r#"'{"state": "ready"}'"#, r#"'{"mesage": 1}'"#, "'{}', 0"] {
        assert_eq!(s.code(&format!("SELECT vtq.archive_purge('q', {arguments})")).await, "22023");
    }
}

#[tokio::test]
async fn parent_still_gets_the_result_of_a_purged_child() {
    let s = Session::with_queue("{}").await;
    let complete_one = "SELECT vtq.ack_with_result('q', msg_id, read_ct, message) FROM vtq.read('q')";
    s.run(
        r#"SELECT vtq.send('q', '0'); SELECT vtq.read('q');
        SELECT vtq.step_start('q', 1, 1, 'parts', '[{"queue": "q", "payload": 1}, {"queue": "q", "payload": 2}]')"#,
    )
    .await;
    s.run(complete_one).await;

    assert_eq!(s.value::<i64>("SELECT purged FROM vtq.archive_purge('q', '{}')").await, 1);

    s.run(complete_one).await;
    s.run("SELECT vtq.batch_finish()").await;
    assert_eq!(s.value::<String>("SELECT value::text FROM vtq.steps('q', 1)").await, "[1, 2]");
}
