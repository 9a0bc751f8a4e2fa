//! Public and private functions work for any owner and with any session settings.

use serde_json::{Value, json};
use vtq::Vtq;

use crate::sql::role::Role;
use crate::sql::session::Session;

/// Calls the main functions on queue `q`.
const ALL_CALLS: &str = "
    SELECT vtq.create_queue('q', '{\"max_attempts\": 2}');
    SELECT vtq.set_queue('q', '{\"backoff\": {\"base\": 1}}'), vtq.queue_options('q');
    SELECT vtq.pause('q'), vtq.resume('q');
    SELECT vtq.send('q', '1'), vtq.send('q', '2', delay => '1 h');
    SELECT vtq.send_batch('q', '{3,4,5,6,7,8,9}');
    SELECT vtq.peek('q', 3), vtq.count('q'), vtq.find('q', '{\"state\": [\"ready\", \"done\"]}');
    SELECT vtq.read('q', qty => 10);
    SELECT vtq.extend('q', '{1}', '{1}');
    SELECT vtq.ack('q', '{1}', '{1}'), vtq.ack_one('q', 1, 1);
    SELECT vtq.fail('q', 3, 1, '\"why\"'), vtq.defer('q', 4, 1, '1 h');
    SELECT vtq.dead_letter('q', 5, 1), vtq.dead_letter('q', 6, 1);
    SELECT vtq.release('q', '{7}', '{1}'), vtq.cancel('q', 8), vtq.run_now('q', 2);
    SELECT vtq.cancel_all('q', '{\"unique_key\": \"x\"}'), vtq.run_now_all('q', '{\"unique_key\": \"x\"}');
    SELECT vtq.dlq_list('q'), vtq.dlq_show('q', 5), vtq.attempts('q', 3);
    SELECT vtq.redrive('q', 5), vtq.redrive_all('q'), vtq.dlq_purge('q', older_than => '0');
    SELECT vtq.sweep('q'), vtq.maintain('q');
    SELECT vtq.schedule_add('s', '0 * * * *', 'q', '10'), vtq.schedule_run('s');
    SELECT vtq.schedule_pause('s'), vtq.schedule_resume('s'), vtq.schedule_list(), vtq._due_in(NULL, 1, NULL);
    SELECT vtq._fire('s', (SELECT s.revision FROM vtq._schedule AS s), NULL, '{\"2020-01-01\"}', '2100-01-01', 0);
    SELECT vtq._schedule_failed('s', 1, 'why', '1 s'), vtq.schedule_remove('s');
    SELECT vtq.metrics('q'), vtq.metrics_all(true), vtq.backoff(NULL, 1), vtq.grant('q', current_user, 'work');
    SELECT 1 / (count(*) = 0)::integer AS has_seen_all FROM vtq.doctor() WHERE says ~ 'could not be|may not look';
    SELECT vtq._worker_sleeps('{q}', 'w', '1 min'), vtq._worker_wakes('w'), vtq._worker_stops('w'), vtq.wait('q'), vtq.leave()";

/// The rows that [`ALL_CALLS`] leaves.
async fn remaining_rows(s: &Session) -> Value {
    s.row(
        "SELECT (SELECT jsonb_agg(jsonb_build_array(msg_id, read_ct, refunded_ct, vt = ready_at) ORDER BY msg_id)
                FROM vtq.q) AS live,
            (SELECT jsonb_agg(jsonb_build_array(msg_id, outcome) ORDER BY msg_id) FROM vtq.q_attempts) AS attempts,
            (SELECT jsonb_agg(msg_id) FROM vtq.q_archive) AS archived,
            (SELECT count(*) FROM pg_inherits WHERE inhparent = 'vtq.q_archive'::regclass) AS partitions",
    )
    .await
}

fn expected_rows() -> Value {
    json!({
        "live": [[2, 0, 0, true], [3, 1, 0, true], [4, 1, 1, true], [5, 1, 1, true], [6, 1, 1, true],
            [7, 1, 1, true], [9, 1, 0, false], [10, 0, 0, true], [11, 0, 0, true]],
        "attempts": [[3, "failed"], [4, "deferred"], [5, "permanent"], [6, "permanent"], [7, "released"],
            [8, "cancelled"]],
        "archived": [1], "partitions": 3,
    })
}

#[tokio::test]
async fn role_with_only_create_installs_and_uses_everything() {
    let s = Session::empty().await;
    let owner = Role::create(&s, "owner").await;
    s.run(&format!(
        "GRANT CREATE ON DATABASE {} TO {1}; SET SESSION AUTHORIZATION {1}",
        s.database(),
        owner.name()
    ))
    .await;

    s.run(&Vtq::schema_sql()).await;
    s.run(ALL_CALLS).await;

    assert_eq!(remaining_rows(&s).await, expected_rows());
    s.run("SELECT vtq.drop_queue('q')").await;
    owner.drop(&s).await;
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn every_function_pins_its_search_path() {
    let s = Session::new().await;
    // The exception is a private SQL expression that reads no table. The planner inlines it only without settings, and
    // it then has its caller's path. Only two of them are volatile, because they read a sequence or counters.
    let sql = "
        SELECT p.proname::text FROM pg_proc AS p
        WHERE p.pronamespace = 'vtq'::regnamespace
            AND NOT EXISTS (SELECT FROM unnest(p.proconfig) AS c WHERE c ~ '^search_path=')
            AND NOT (
                starts_with(p.proname, '_') AND NOT p.prosecdef
                    AND (p.provolatile <> 'v' OR p.proname IN ('_may_have_floors', '_dead_entries_read'))
                    AND p.prolang = (SELECT l.oid FROM pg_language AS l WHERE l.lanname = 'sql')
                    AND p.prosrc !~ '(?<!epoch |DISTINCT )FROM'
            )
        ORDER BY 1";

    assert_eq!(s.values::<String>(sql).await, Vec::<String>::new());
}

#[tokio::test]
async fn objects_early_in_the_callers_search_path_have_no_effect() {
    let s = Session::new().await;
    s.run(
        r#"CREATE SCHEMA evil;
        CREATE FUNCTION evil.clock_timestamp() RETURNS timestamptz LANGUAGE sql AS $$ SELECT '2001-01-01'::timestamptz $$;
        CREATE FUNCTION evil.statement_timestamp() RETURNS timestamptz LANGUAGE sql AS $$ SELECT '2001-01-01'::timestamptz $$;
        CREATE FUNCTION evil.now() RETURNS timestamptz LANGUAGE sql AS $$ SELECT '2001-01-01'::timestamptz $$;
        CREATE FUNCTION evil.random() RETURNS float8 LANGUAGE sql AS $$ SELECT 7.0::float8 $$;
        CREATE FUNCTION evil.jsonb_typeof(jsonb) RETURNS text LANGUAGE sql AS $$ SELECT 'evil' $$;
        CREATE FUNCTION evil.jsonb_build_object(VARIADIC "any") RETURNS jsonb LANGUAGE internal AS 'jsonb_build_array';
        CREATE FUNCTION evil.jsonb_strip_nulls(jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT NULL::jsonb $$;
        CREATE FUNCTION evil.to_regclass(text) RETURNS regclass LANGUAGE sql AS $$ SELECT NULL::regclass $$;
        CREATE FUNCTION evil.pg_notify(text, text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE 'evil'; END $$;
        CREATE FUNCTION evil.same(integer, integer) RETURNS boolean LANGUAGE sql AS $$ SELECT false $$;
        CREATE OPERATOR evil.= (LEFTARG = integer, RIGHTARG = integer, FUNCTION = evil.same);
        CREATE FUNCTION evil.less(timestamptz, timestamptz) RETURNS boolean LANGUAGE sql AS $$ SELECT false $$;
        CREATE OPERATOR evil.<= (LEFTARG = timestamptz, RIGHTARG = timestamptz, FUNCTION = evil.less);
        CREATE DOMAIN evil.jsonb AS text CHECK (false);
        CREATE TABLE evil._queue (); CREATE TABLE evil.q ();
        CREATE TABLE evil.pg_class (); CREATE TABLE evil.pg_inherits ()"#,
    )
    .await;

    s.run("SET search_path = evil, public, pg_catalog").await;
    s.run(ALL_CALLS).await;
    s.run("RESET search_path").await;

    assert_eq!(remaining_rows(&s).await, expected_rows());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn temporary_tables_named_like_catalogs_have_no_effect() {
    let s = Session::new().await;
    s.run("CREATE TEMP TABLE pg_class (x int); CREATE TEMP TABLE pg_inherits (x int)").await;
    s.run("CREATE TEMP TABLE pg_locks (x int)").await;
    s.run("CREATE TEMP TABLE _queue (x int); CREATE TEMP TABLE q (x int)").await;

    s.run(ALL_CALLS).await;
    s.run("DROP TABLE pg_temp.pg_class, pg_temp.pg_inherits, pg_temp.pg_locks").await;

    assert_eq!(remaining_rows(&s).await, expected_rows());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn calls_do_not_change_the_callers_settings() {
    let s = Session::new().await;
    let sql = "SELECT name || '=' || setting FROM pg_settings ORDER BY name";
    // The block loads plpgsql, which brings settings along.
    s.run("SET timezone = 'Asia/Kolkata'; SET lock_timeout = '7 s'; BEGIN; DO 'BEGIN END'").await;
    let before: Vec<String> = s.values(sql).await;

    s.run(ALL_CALLS).await;

    let mut during: Vec<String> = s.values(sql).await;
    s.run("COMMIT").await;
    during.retain(|setting| !before.contains(setting));
    assert_eq!(during, Vec::<String>::new());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn unusual_session_settings_have_no_effect() {
    let s = Session::new().await;
    // PostgreSQL 19 has only standard strings.
    if s.value("SELECT current_setting('server_version_num')::integer < 190000").await {
        s.run("SET standard_conforming_strings = off; SET escape_string_warning = off").await;
    }
    s.run(
        "SET datestyle = 'SQL, DMY'; SET intervalstyle = 'sql_standard'; SET timezone = 'Pacific/Apia';
        SET extra_float_digits = -15;
        SET transform_null_equals = on; SET array_nulls = off; SET quote_all_identifiers = on;
        SET plan_cache_mode = force_generic_plan; SET enable_indexscan = off; SET enable_nestloop = off;
        SET default_transaction_isolation = 'repeatable read'",
    )
    .await;

    s.run(ALL_CALLS).await;

    assert_eq!(remaining_rows(&s).await, expected_rows());
}
