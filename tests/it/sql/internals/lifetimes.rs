//! No table keeps a row for each job or key that it has ever seen.

use std::collections::BTreeMap;

use crate::sql::role::Role;
use crate::sql::session::Session;

const DESCRIPTIONS: &str =
    "jsonb_to_recordset(vtq._shared_table_descriptions()) AS t (name text, lifetime text, if_emptied text)";

/// Moves every stored time into the past. The archive expires by dropping partitions, which `maintain.rs` tests.
const AGE: &str = "DO $$ DECLARE statement text; BEGIN
    FOR statement IN
        SELECT format('UPDATE %s SET %s', c.oid::regclass, string_agg(format('%1$I = %1$I - interval ''500 days''', attname), ', '))
        FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid AND atttypid = 'timestamptz'::regtype
        WHERE relnamespace = 'vtq'::regnamespace AND relkind = 'r' AND NOT relispartition AND relname <> '_queue'
        GROUP BY c.oid
    LOOP
        EXECUTE statement;
    END LOOP;
    UPDATE vtq._q_removed SET act = act - 500 * 86400e6;
    UPDATE vtq._inbox_removed SET act = act - 500 * 86400e6;
END $$";

/// Each job has its own keys, batch, result, step and worker. It moves, fails once, and then succeeds or dies.
async fn finish_jobs(s: &Session, job_ct: usize) {
    let job = "
        SELECT vtq._enqueue_once(jsonb_build_array(jsonb_build_object(
            'payload', 1, 'unique_key', gen_random_uuid(), 'unique_for', 3600, 'exclusive_key', gen_random_uuid(), 'keep_result', true
        )), '{\"queue\": \"q\"}', 'digest');
        SELECT vtq.step_save('q', msg_id, read_ct, 'one', '1'), vtq.ack_with_result('q', msg_id, read_ct, '2') FROM vtq.read('q');
        SELECT vtq.fan_out('q', '{1,2}', on_end => '{\"queue\": \"inbox\", \"payload\": 1}');
        SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q');
        SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q');
        SELECT vtq.batch_finish();
        SELECT vtq.send('q', '1', unique_key => 'taken');
        SELECT vtq.enqueue(jsonb_build_object('queue', 'q', 'payload', 1, 'unique_key', 'taken', 'batch_id', b)), vtq.batch_seal(b)
        FROM vtq.batch_create() AS b;
        SELECT vtq.signal('inbox', msg_id, 'early') FROM vtq.inbox;
        SELECT vtq.move_all('inbox', 'q', '{}'); SELECT vtq.cancel_all('q', '{}');
        SELECT vtq._announce_sleep('{q}', gen_random_uuid()::text, '1 min')";
    for _ in 0..job_ct {
        s.run(job).await;
    }
}

async fn sizes(s: &Session) -> BTreeMap<String, i64> {
    let tables =
        "SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'vtq'::regnamespace AND relkind = 'r'";
    let mut sizes = BTreeMap::new();
    for table in s.values::<String>(tables).await {
        sizes.insert(table.clone(), s.count(&table).await);
    }
    sizes
}

#[tokio::test]
async fn every_shared_table_states_its_lifetime_and_what_a_crash_loses() {
    let s = Session::new().await;

    let incomplete = format!(
        "SELECT name FROM {DESCRIPTIONS} LEFT JOIN pg_class AS c ON c.oid = to_regclass('vtq.' || name)
        WHERE coalesce(lifetime, '') = '' OR (if_emptied IS NOT NULL) <> (c.relpersistence IS NOT DISTINCT FROM 'u')"
    );

    assert_eq!(s.values::<String>(&incomplete).await, [""; 0]);
}

#[tokio::test]
async fn no_table_grows_with_finished_jobs_or_keys_once_retention_has_passed() {
    const JOB_CT: i64 = 20;
    let options =
        r#"{"on_ack": "delete", "dlq_retention": "30 days", "key_rate": {"limit": 5, "interval": "1 h"}}"#;
    let s = Session::with_queue(options).await;
    let role = Role::create(&s, "worker").await;
    let name = role.name();
    s.run(&format!(
        "SELECT vtq.create_queue('inbox');
        SELECT vtq.grant(queue, '{name}', purpose) FROM vtq._queue, unnest('{{work,batch}}'::text[]) AS purpose"
    ))
    .await;
    let before = sizes(&s).await;
    let grown = async |by: i64| -> Vec<String> {
        let sizes = sizes(&s).await.into_iter();
        sizes
            .filter(|(table, size)| size - before.get(table).unwrap_or(&0) >= by)
            .map(|(table, _)| table)
            .collect()
    };
    finish_jobs(&s, JOB_CT as usize).await;
    let filled = grown(JOB_CT).await;
    // Statistics have a row per minute, whatever the number of jobs.
    let expiring = format!(
        "SELECT 'vtq.' || name FROM {DESCRIPTIONS} WHERE lifetime ~ '^Maintenance' AND lifetime !~ 'minutes'"
    );
    for table in s.values::<String>(&expiring).await {
        assert!(filled.contains(&table), "the jobs do not fill {table}");
    }

    // The end of one retention begins another: a purged dead letter can be restored, and that keeps its batch.
    for _ in 0..3 {
        s.run(&format!("{AGE}; SET ROLE {name}")).await;
        assert_eq!(s.count("vtq._queue WHERE vtq.maintain(queue) ? 'errors'").await, 0);
        s.run("RESET ROLE").await;
    }

    assert_eq!(grown(JOB_CT / 2).await, [""; 0]);
    role.drop(&s).await;
}
