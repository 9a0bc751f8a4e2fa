//! Roles that share a database: a grant suffices for its own queue, and reaches no other team's.

use crate::sql::role::Role;
use crate::sql::session::Session;

/// Creates a role with these purposes on `q`, and returns a session that acts as it.
async fn granted(s: &Session, purposes: &str) -> (Session, Role) {
    let role = Role::create(s, &purposes.replace(',', "_")).await;
    for purpose in purposes.split(',') {
        s.run(&match purpose {
            "publish" => format!("SELECT vtq.grant_topic('q.#', '{}')", role.name()),
            _ => format!("SELECT vtq.grant('q', '{}', '{purpose}')", role.name()),
        })
        .await;
    }
    let session = s.another().await;
    session.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    (session, role)
}

/// The other team's queue has a message in each state, a step, a result, an operation that can be undone, and a
/// batch. It has a schedule and a subscription, which are both named `theirs`.
const THEIRS: &str = r#"
    SELECT vtq.create_queue('alerts'), vtq.create_queue('theirs', '{"on_dead": "alerts"}'), vtq.set_queue('q', '{"on_dead": "alerts"}');
    SELECT vtq.request_result('theirs', vtq.send('theirs', '"S3CRET"', unique_key => n::text)) FROM generate_series(1, 5) AS n;
    SELECT vtq.read('theirs', '1 h', 3);
    SELECT vtq.signal('theirs', 1, 'earlier', '"S3CRET"'), vtq.ack_with_result('theirs', 2, 1, '"S3CRET"'), vtq.cancel_with_undo('theirs', 5);
    SELECT vtq.dead_letter('theirs', 3, 1, 'permanent_failure', '{"message": "S3CRET"}'::jsonb);
    SELECT vtq.schedule_add('theirs', '@yearly', 'theirs', '"S3CRET"'), vtq.subscribe('theirs', 'theirs'), vtq.batch_create();
    SELECT vtq.schedule_run('theirs'), vtq.send('theirs', '"S3CRET"', '{"vtq_batch_id": 1}')"#;

/// Calls each function that takes a queue, a schedule, a batch or a topic, for those of the other team, and then reads every table.
/// Returns the statements that have shown a secret or changed that team's data.
const TRY_EVERYTHING: &str = r#"
    CREATE FUNCTION public.their_data() RETURNS text LANGUAGE sql SECURITY DEFINER AS $$
        SELECT concat(
            ARRAY(SELECT t FROM vtq.theirs AS t), ARRAY(SELECT t FROM vtq.theirs_dlq AS t), ARRAY(SELECT t FROM vtq.theirs_archive AS t),
            ARRAY(SELECT t FROM vtq._theirs_removed AS t), ARRAY(SELECT t FROM vtq.alerts AS t), ARRAY(SELECT t FROM vtq._step AS t),
            ARRAY(SELECT t FROM vtq._result AS t), ARRAY(SELECT (options, paused_until) FROM vtq._queue WHERE queue <> 'q' ORDER BY queue),
            ARRAY(SELECT t FROM vtq._schedule AS t), ARRAY(SELECT t FROM vtq._tick AS t), ARRAY(SELECT t FROM vtq._subscription AS t),
            ARRAY(SELECT t FROM vtq._batch AS t WHERE batch_id = 1), ARRAY(SELECT t FROM vtq._role_grant AS t WHERE queue <> 'q')
        )
    $$;
    CREATE TABLE public.statement AS
    SELECT DISTINCT format('SELECT string_agg(f::text, '' '') FROM (SELECT vtq.%I(%s)) AS f', p.proname, (
        SELECT string_agg(format('%L::%s', CASE
            WHEN a.name ~ 'queues$' THEN '{theirs}'
            WHEN a.name ~ 'queue$|^(topic|pattern)$' OR a.name = 'name' AND p.proname ~ 'schedule|manual_run' THEN 'theirs'
            WHEN a.name = 'action' THEN ('{remove,pause,resume,run}'::text[])[id]
            WHEN a.name = 'cron' THEN '@daily'
            WHEN a.name ~ '^(msg_id|unique_key)$' THEN id::text
            WHEN a.name = 'msg_ids' THEN format('{%s}', id)
            WHEN a.type::text ~ '[]]$' THEN '{1}'
            WHEN a.type::text = 'jsonb' THEN '{}'
            WHEN a.type::text = 'timestamp with time zone' THEN '2100-01-01'
            ELSE '1'
        END, a.type), ', ' ORDER BY a.place)
        FROM unnest(p.proargnames, p.proargtypes::regtype[]) WITH ORDINALITY AS a (name, type, place)
        WHERE a.place <= greatest(p.pronargs - p.pronargdefaults, 1)
    )) AS sql
    FROM pg_proc AS p, generate_series(1, 4) AS id
    WHERE p.pronamespace = 'vtq'::regnamespace AND (p.proname !~ '^_' OR p.prosecdef) AND p.proname <> 'wait'
        AND (p.proargnames[1:p.pronargs] && '{queue,queues,from_queue,batch_id,batch_ids,topic}' OR p.proname ~ 'schedule|manual_run')
    UNION ALL
    SELECT format('SELECT string_agg(t::text, '' '') FROM %s AS t', c.oid::regclass)
    FROM pg_class AS c WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'p', 'v')
    UNION ALL
    SELECT 'UPDATE vtq._queue SET paused_until = ''infinity'' RETURNING queue';
    GRANT SELECT ON public.statement TO PUBLIC;
    CREATE FUNCTION public.violations() RETURNS SETOF text LANGUAGE plpgsql AS $$
    DECLARE
        before text := public.their_data();
        statement text;
        shown text;
    BEGIN
        FOR statement IN SELECT s.sql FROM public.statement AS s ORDER BY 1 LOOP
            BEGIN
                EXECUTE statement INTO shown;
                RAISE '%', CASE WHEN public.their_data() = before THEN shown ELSE 'CHANGED' END;
            EXCEPTION WHEN OTHERS THEN
                IF SQLERRM ~ 'S3CRET|CHANGED' THEN
                    RETURN NEXT statement;
                END IF;
            END;
        END LOOP;
    END
    $$"#;

#[tokio::test]
async fn no_grant_reads_or_changes_the_queues_of_another_team() {
    let s = Session::with_queue("{}").await;
    s.run(THEIRS).await;
    s.run(TRY_EVERYTHING).await;
    assert!(s.count("public.violations()").await > 50, "the statements have no effect even for the owner");

    // The grants fire, operate and batch use tables that all queues share. The manual states what that permits.
    for (purpose, permitted) in [
        ("send", "^$"),
        ("send_unique", "^$"),
        ("work", "^$"),
        ("fire", "schedule_(pause|resume)|_schedule AS"),
        ("plan", "^$"),
        ("operate", "batch_seal"),
        ("read", "^$"),
        ("batch", "batch_seal"),
        ("serve", "^$"),
        ("signal", "^$"),
        ("publish", "^$"),
    ] {
        let (session, role) = granted(&s, purpose).await;

        let violations = format!("SELECT v FROM public.violations() AS v WHERE v !~ '{permitted}'");
        assert_eq!(session.values::<String>(&violations).await, [""; 0], "{purpose}");
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn operator_pauses_only_its_queue_even_with_the_privileges_of_the_previous_release() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('theirs')").await;
    let (operator, role) = granted(&s, "operate").await;

    for extra in ["SELECT", "UPDATE"] {
        s.run(&format!("GRANT {extra} ON vtq._queue TO {}", role.name())).await;

        assert_eq!(
            operator.values::<bool>("SELECT vtq.pause('q') UNION ALL SELECT vtq.resume('q')").await,
            [true; 2]
        );
        for call in ["pause", "resume"] {
            let refusal = operator.refusal(&format!("SELECT vtq.{call}('theirs')")).await;
            assert!(refusal.ends_with("lacks the grant operate on queue \"theirs\""), "{refusal}");
        }
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn notices_need_no_grant_and_go_only_to_the_queue_of_the_option() {
    let s = Session::with_queue("{}").await;
    let (session, role) = granted(&s, "work,operate").await;
    s.run(
        r#"SELECT vtq.create_queue('alerts'), vtq.create_queue('theirs'), vtq.send('q', '1');
        SELECT vtq.set_queue('q', '{"on_dead": {"queue": "alerts", "every": "1 h"}, "on_redrive": "alerts"}')"#,
    )
    .await;

    session.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')").await;
    session.run(r#"SELECT vtq._notices_as_owner('q', '{1}', '"theirs"'); SELECT vtq.redrive('q', 1)"#).await;

    let notices =
        "SELECT concat_ws(' ', message ->> 'queue', message ->> 'retry') FROM vtq.alerts ORDER BY msg_id";
    assert_eq!(s.values::<String>(notices).await, ["q", "q plain"]);
    assert_eq!(s.count("vtq.theirs").await, 0);
    role.drop(&s).await;
}

#[tokio::test]
async fn grant_signal_resumes_jobs_but_exposes_no_payload() {
    let s = Session::with_queue("{}").await;
    let (hook, role) = granted(&s, "signal").await;
    s.run(
        "SELECT vtq.send('q', '1'), vtq.send('q', '2', unique_key => 'k');
        SELECT vtq.suspend('q', msg_id, read_ct, 'paid', 'signal', '1 h') FROM vtq.read('q', qty => 2)",
    )
    .await;

    assert_eq!(hook.value::<String>("SELECT vtq.signal('q', 1, 'paid')").await, "stored");
    assert_eq!(hook.value::<String>("SELECT vtq.signal_by_key('q', 'k', 'paid')::text").await, "(stored,2)");

    assert_eq!(s.read(2).await, [1, 2]);
    for sql in [
        "SELECT message FROM vtq.q",
        "UPDATE vtq.q SET message = '0'",
        "TABLE vtq.q_dlq",
        "TABLE vtq._readable_step",
        "TABLE vtq._step_totals",
    ] {
        assert_eq!(hook.code(sql).await, "42501", "{sql}");
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn sender_finds_its_ended_job_by_key() {
    let s = Session::with_queue("{}").await;
    let (sender, role) = granted(&s, "send_unique").await;
    sender
        .run("SELECT vtq.send('q', '1', unique_key => 'done'), vtq.send('q', '2', unique_key => 'dead')")
        .await;

    s.run("SELECT vtq.read('q', qty => 2); SELECT vtq.ack_one('q', 1, 1), vtq.dead_letter('q', 2, 1)").await;

    let found = "SELECT vtq.lookup_by_key('q', key) FROM unnest('{done,dead,none}'::text[]) AS key";
    assert_eq!(sender.values::<Option<i64>>(found).await, [Some(1), Some(2), None]);
    role.drop(&s).await;
}

const FAN_OUT: &str = r#"SELECT vtq.fan_out('q', '{1,2}', on_end => '{"queue": "theirs", "payload": 1}')"#;
const WORK: &str = "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 2)";

#[tokio::test]
async fn worker_of_the_members_sends_the_follow_up_and_no_other_role_does() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('theirs')").await;
    let ((worker, worker_role), (sender, sender_role)) =
        (granted(&s, "work").await, granted(&s, "send").await);

    for (count, finish) in (0..).zip(["vtq.batch_finish()", "vtq.sweep('q')", "vtq.read('q')"]) {
        s.run(FAN_OUT).await;
        worker.run(WORK).await;
        sender.run("SELECT vtq.batch_finish()").await;
        assert_eq!(s.count("vtq.theirs").await, count, "{finish}");

        worker.run(&format!("SELECT {finish}")).await;

        assert_eq!(s.count("vtq.theirs").await, count + 1, "{finish}");
    }
    worker_role.drop(&s).await;
    sender_role.drop(&s).await;
}

#[tokio::test]
async fn grant_batch_cancels_a_batch_only_if_it_covers_all_members() {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        r#"SELECT vtq.create_queue('theirs'); {FAN_OUT}; SELECT vtq.batch_create();
        SELECT vtq.send(queue, '1', '{{"vtq_batch_id": 2}}') FROM unnest('{{q,theirs}}'::text[]) AS queue"#
    ))
    .await;
    let (session, role) = granted(&s, "batch").await;

    assert_eq!(session.value::<i64>("SELECT vtq.batch_cancel(1)").await, 2);

    for call in ["batch_cancel(2)", "_cancel_batch_as_owner(2, NULL, NULL)"] {
        assert_eq!(session.code(&format!("SELECT vtq.{call}")).await, "42501", "{call}");
    }
    assert_eq!((s.count("vtq.q").await, s.count("vtq.theirs").await), (1, 2));
    role.drop(&s).await;
}

#[tokio::test]
async fn custom_trigger_never_runs_as_the_owner() {
    let s = Session::with_queue("{}").await;
    let (session, role) = granted(&s, "work,batch").await;
    s.run(&format!(
        r#"SELECT vtq.create_queue('theirs'); SELECT vtq.set_queue('q', '{{"on_dead": "theirs"}}'), vtq.send('theirs', '1'), vtq.grant('theirs', '{}', 'signal');
        {FAN_OUT}; {WORK}; {FAN_OUT}; CREATE SEQUENCE public.runs;
        CREATE FUNCTION public.count() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.runs'); RETURN NULL; END $$;
        CREATE TRIGGER count BEFORE INSERT OR UPDATE ON vtq.theirs EXECUTE FUNCTION public.count()"#,
        role.name()
    ))
    .await;

    session
        .run("SELECT vtq.batch_finish(); SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')")
        .await;
    for call in ["signal('theirs', 1, 'paid')", "batch_cancel(2)"] {
        assert!(session.refusal(&format!("SELECT vtq.{call}")).await.contains("has trigger count"), "{call}");
    }

    assert!(!s.value::<bool>("SELECT is_called FROM public.runs").await);
    role.drop(&s).await;
}
