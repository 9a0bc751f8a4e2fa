//! `vtq import pgmq`, with the real PGMQ.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use vtq::admin::ImportReport;
use vtq::{ErrorKind, Vtq};
use vtq_tests::pgmq_itself;

use crate::sql::role::Role;
use crate::sql::session::Session;

const PATIENCE: Duration = Duration::from_secs(10);

/// A session in a database with vtq, and with PGMQ that has queue `q`.
async fn with_pgmq() -> Session {
    let s = Session::new().await;
    s.run(pgmq_itself()).await;
    s.run("SELECT pgmq.create('q')").await;
    s
}

async fn import(s: &Session) -> ImportReport {
    Vtq::connect(s.url()).await.unwrap().import_pgmq(PATIENCE, |_| ()).await.unwrap()
}

async fn undo(s: &Session) -> ImportReport {
    Vtq::connect(s.url()).await.unwrap().undo_import_pgmq(PATIENCE, |_| ()).await.unwrap()
}

/// What PGMQ's clients see of all queues, but for the instant at which they look.
const SEEN: &str = "
    SELECT string_agg(concat_ws(' ', m.queue_name, m.queue_length, m.queue_visible_length, m.total_messages), ', '
        ORDER BY m.queue_name COLLATE \"C\")
    FROM pgmq.metrics_all() AS m";

#[tokio::test]
async fn an_import_keeps_ids_reads_times_and_headers() {
    let s = with_pgmq().await;
    s.run(
        r#"SELECT pgmq.send('q', '{"n": 1}', '{"h": 1}'::jsonb), pgmq.send('q', '{"n": 2}', 3600), pgmq.send('q', NULL);
        SELECT pgmq.send_batch('q', '{4,5,6}'::jsonb[]);
        SELECT pgmq.read('q', 600, 1); SELECT pgmq.archive('q', 4); SELECT pgmq.delete('q', 5);
        SELECT pgmq.set_vt('q', 6, '2090-01-01'::timestamptz)"#,
    )
    .await;
    let rows = "SELECT string_agg(format('%s|%s|%s|%s|%s|%s|%s', m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, m.vt,
        coalesce(m.message, 'null'), m.headers), ';' ORDER BY m.msg_id) FROM pgmq.q_q AS m";
    let archive = "SELECT string_agg(to_jsonb(a)::text, ';') FROM pgmq.a_q AS a";
    let before: [String; 3] = [s.value(rows).await, s.value(archive).await, s.value(SEEN).await];

    let report = import(&s).await;

    let after: [String; 3] = [s.value(rows).await, s.value(archive).await, s.value(SEEN).await];
    assert_eq!(after, before);
    assert_eq!(report.remarks, Vec::<String>::new());
    assert_eq!((report.queues.len(), report.queues[0].messages), (1, 4));
    // Who held a message ends it, the next one gets the next id, and workers of vtq see them all.
    assert!(s.value::<bool>("SELECT pgmq.delete('q', 1)").await);
    assert_eq!(s.value::<i64>("SELECT vtq.send('q', '7')").await, 7);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.read('q', '30 s', 9)").await, [3, 7]);
    assert_eq!(import(&s).await, ImportReport::default());
}

#[tokio::test]
async fn queues_of_every_kind_and_name_are_imported() {
    let s = with_pgmq().await;
    s.run(
        "SELECT pgmq.create('MyQueue'), pgmq.create('my.queue'), pgmq.create('q_dlq'), pgmq.create_unlogged('loose');
        SELECT pgmq.send('MyQueue', '1'), pgmq.send('my.queue', '2'), pgmq.send('q_dlq', '3'), pgmq.send('loose', '4');
        SELECT pgmq.bind_topic('logs.*', 'MyQueue'), pgmq.enable_notify_insert('my.queue', 777);
        -- As PGMQ 1.4 has them.
        SELECT pgmq.create('old'); SELECT pgmq.send('old', '5'); SELECT pgmq.read('old', 60, 1);
        ALTER TABLE pgmq.q_old DROP COLUMN headers, DROP COLUMN last_read_at;
        ALTER TABLE pgmq.a_old DROP COLUMN headers, DROP COLUMN last_read_at",
    )
    .await;
    let seen: String = s.value(SEEN).await;

    import(&s).await;

    assert_eq!(s.value::<String>(SEEN).await, seen);
    let kinds =
        "SELECT string_agg(queue_name, ',' ORDER BY queue_name) FROM pgmq.list_queues() WHERE is_unlogged";
    assert_eq!(s.value::<String>(kinds).await, "loose");
    assert_eq!(s.value::<i32>("SELECT pgmq.send_topic('logs.new', '6')").await, 1);
    let throttles = "SELECT queue_name || throttle_interval_ms FROM pgmq.list_notify_insert_throttles()";
    assert_eq!(s.value::<String>(throttles).await, "my.queue777");
    assert!(s.value::<bool>("SELECT pgmq.archive('old', 1)").await);
}

/// An extension drops what belongs to it, and nobody else may drop that.
#[tokio::test]
async fn objects_of_the_extension_survive_its_removal() {
    let s = with_pgmq().await;
    s.run(
        "CREATE FUNCTION public.next() RETURNS SETOF pgmq.message_record LANGUAGE sql
            AS 'SELECT * FROM pgmq.read(''q'', 0, 1)';
        SELECT pgmq.send('q', '1'); SELECT pgmq.send('q', '2'); SELECT pgmq.archive('q', 1);
        SET allow_system_table_mods = on;
        INSERT INTO pg_extension (oid, extname, extowner, extnamespace, extrelocatable, extversion)
        VALUES (16000, 'pgmq', 10, 'pgmq'::regnamespace, false, '1.13.0');
        DO $$ DECLARE o text; BEGIN FOR o IN
            SELECT 'FUNCTION ' || p.oid::regprocedure FROM pg_proc AS p WHERE p.pronamespace = 'pgmq'::regnamespace
            UNION ALL SELECT CASE c.relkind WHEN 'c' THEN 'TYPE ' ELSE 'TABLE ' END || c.oid::regclass FROM pg_class AS c
            WHERE c.relnamespace = 'pgmq'::regnamespace AND c.relkind IN ('r', 'c')
        LOOP EXECUTE 'ALTER EXTENSION pgmq ADD ' || o; END LOOP; END $$",
    )
    .await;

    let report = import(&s).await;
    assert!(report.remarks[0].starts_with("the extension pgmq is dropped"), "{report:?}");
    assert_eq!(s.count("pg_extension WHERE extname = 'pgmq'").await, 0);
    undo(&s).await;
    assert_eq!(s.value::<i64>("SELECT msg_id FROM public.next()").await, 2);
    import(&s).await;
    s.run("DROP SCHEMA pgmq_before_vtq CASCADE").await;

    assert_eq!(s.count("pgmq.a_q").await, 1);
    assert_eq!(s.value::<i64>("SELECT msg_id FROM public.next()").await, 2);
}

#[tokio::test]
async fn grants_policies_and_triggers_apply_to_the_new_tables() {
    let s = with_pgmq().await;
    let app = Role::create(&s, "app").await;
    let name = app.name();
    s.run(&format!(
        "GRANT USAGE ON SCHEMA pgmq TO {name}; GRANT ALL ON pgmq.q_q, pgmq.a_q TO {name};
        GRANT SELECT ON ALL SEQUENCES IN SCHEMA pgmq TO {name};
        ALTER TABLE pgmq.q_q ENABLE ROW LEVEL SECURITY;
        CREATE POLICY odd ON pgmq.q_q TO {name} USING (message::integer % 2 = 1);
        SELECT pgmq.send_batch('q', '{{1,2,3}}'::jsonb[]);
        CREATE TABLE heard (msg_id bigint);
        CREATE FUNCTION hear() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
            AS 'BEGIN INSERT INTO public.heard VALUES (NEW.msg_id); RETURN NULL; END';
        CREATE TRIGGER hear AFTER INSERT ON pgmq.q_q FOR EACH ROW EXECUTE FUNCTION hear()"
    ))
    .await;

    import(&s).await;
    s.run(&format!("SET SESSION AUTHORIZATION {name}")).await;

    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.read('q', 0, 9)").await, [1, 3]);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.set_vt('q', '{2,3}'::bigint[], 60)").await, [3]);
    assert_eq!(s.code("SELECT pgmq.send('q', '4')").await, "42501");
    assert_eq!(s.value::<i64>("SELECT pgmq.send('q', '5')").await, 4);
    assert!(s.value::<bool>("SELECT pgmq.archive('q', 1)").await);
    assert_eq!(s.value::<i64>("SELECT total_messages FROM pgmq.metrics('q')").await, 4);
    s.run("RESET SESSION AUTHORIZATION").await;
    assert_eq!(s.values::<i64>("SELECT msg_id FROM heard").await, [4]);
    undo(&s).await;
    assert_eq!(s.count("heard").await, 1);
    s.run("SELECT pgmq.send('q', '7')").await;
    assert_eq!(s.count("heard").await, 2);
    app.drop(&s).await;
}

/// Each message is worked off once: by whom does not matter, and neither does when.
#[tokio::test]
async fn producers_and_consumers_keep_working_through_import_and_undo() {
    let s = with_pgmq().await;
    s.run("CREATE TABLE done (n integer)").await;
    let is_over = AtomicBool::new(false);
    let producing = AtomicU8::new(2);
    let produce = async |first: i32| {
        let client = s.another().await;
        let mut n = first;
        while !is_over.load(Ordering::Relaxed) {
            // On the way back a call that waits may find its table gone, and says so.
            if client.client.query("SELECT pgmq.send('q', to_jsonb($1::integer))", &[&n]).await.is_ok() {
                n += 2;
            }
        }
        producing.fetch_sub(1, Ordering::Relaxed);
        n - first
    };
    let consume = async || {
        let client = s.another().await;
        let work = "WITH taken AS (SELECT msg_id, message FROM pgmq.read('q', 600, 5))
            SELECT array_agg(msg_id), array_agg(message::integer) FROM taken";
        loop {
            let was_over = producing.load(Ordering::Relaxed) == 0;
            let Ok(row) = client.client.query_one(work, &[]).await else { continue };
            let (ids, numbers): (Option<Vec<i64>>, Option<Vec<i32>>) = (row.get(0), row.get(1));
            let (Some(ids), Some(numbers)) = (ids, numbers) else {
                if was_over {
                    return;
                }
                continue;
            };
            let end = "WITH ended AS (SELECT count(*) FROM pgmq.archive('q', $1::bigint[]))
                INSERT INTO done SELECT n FROM unnest($2::integer[]) AS n, ended";
            while client.client.execute(end, &[&ids, &numbers]).await.is_err() {}
        }
    };
    let change = async || {
        let some = async |at_least: i64| while s.count("done").await < at_least {};
        some(50).await;
        import(&s).await;
        some(s.count("done").await + 50).await;
        undo(&s).await;
        some(s.count("done").await + 50).await;
        is_over.store(true, Ordering::Relaxed);
    };

    let (odd, even, ..) = tokio::join!(produce(1), produce(2), consume(), consume(), change());

    let sent = i64::from((odd + even) / 2);
    assert_eq!(
        s.value::<Vec<i64>>("SELECT ARRAY[count(*), count(DISTINCT n)] FROM done").await,
        [sent, sent]
    );
    assert_eq!(s.count("pgmq.a_q").await, sent);
    assert_eq!(s.count("pgmq.q_q").await, 0);
}

#[tokio::test]
async fn import_yields_to_a_client_with_a_long_lock() {
    let s = with_pgmq().await;
    let client = s.another().await;
    client.run("BEGIN; SELECT pgmq.send('q', '1'); SELECT pgmq.create('late')").await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let go_on = async {
        while s.count("pg_locks WHERE NOT granted AND relation = 'pgmq.meta'::regclass").await == 0 {}
        client.run("SELECT pgmq.send('late', '2'); COMMIT").await;
    };

    let (report, ()) = tokio::join!(vtq.import_pgmq(Duration::from_millis(100), |_| ()), go_on);

    let messages: Vec<u64> = report.unwrap().queues.iter().map(|queue| queue.messages).collect();
    assert_eq!(messages, [1, 1]);
    // What PGMQ was creating when the import ended is listed, and no more.
    s.run("INSERT INTO pgmq.meta VALUES ('later', false, false); SELECT pgmq.create('later')").await;
    assert_eq!(s.value::<i64>("SELECT pgmq.send('later', '1')").await, 1);
}

#[tokio::test]
async fn interrupted_import_resumes() {
    let s = with_pgmq().await;
    s.run("SELECT pgmq.send_batch('q', ARRAY(SELECT to_jsonb(n) FROM generate_series(1, 30000) AS n))").await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let (copied, mut is_copied) = tokio::sync::mpsc::unbounded_channel();
    let first = vtq.import_pgmq(PATIENCE, |_| copied.send(()).unwrap());
    tokio::select! {
        biased;
        _ = is_copied.recv() => {}
        _ = first => panic!("it was not cut short"),
    }
    // PGMQ's clients have noticed nothing, and vtq's get nothing.
    s.run("SELECT pgmq.delete('q', 1); SELECT pgmq.send('q', '30001')").await;
    assert_eq!(s.count("vtq.read('q', '30 s', 9)").await, 0);
    let refusal = s.refusal("SELECT vtq.send('q', '0')").await;
    assert!(
        refusal.starts_with(r#"VT005 queue "q" does not accept messages yet: vtq import pgmq"#),
        "{refusal}"
    );

    let report = import(&s).await;

    assert_eq!(report.queues[0].messages, 30000);
    assert_eq!(s.value::<Vec<i64>>("SELECT ARRAY[min(msg_id), max(msg_id)] FROM vtq.q").await, [2, 30001]);
    assert_eq!(s.count("vtq.read('q', '30 s', 9)").await, 9);
    assert_eq!(s.send().await, 30002);
}

#[tokio::test]
async fn import_does_not_merge_into_an_existing_vtq_queue() {
    let s = with_pgmq().await;
    s.run("SELECT pgmq.send('q', '1'); SELECT vtq.create_queue('q'); SELECT vtq.send('q', '2')").await;
    let vtq = Vtq::connect(s.url()).await.unwrap();

    let error = vtq.import_pgmq(PATIENCE, |_| ()).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::Refused);
    assert!(error.to_string().contains("vtq already has a queue \"q\""), "{error}");
    assert_eq!(s.values::<i32>("SELECT message::integer FROM pgmq.read('q', 0, 9)").await, [1]);
    assert_eq!(s.values::<i32>("SELECT message::integer FROM vtq.read('q', '1 s', 9)").await, [2]);
}

#[tokio::test]
async fn undo_includes_messages_sent_since_the_import() {
    let s = with_pgmq().await;
    s.run(
        "SELECT pgmq.create('gone'); SELECT pgmq.send_batch('q', '{1,2,3}'::jsonb[]); SELECT pgmq.enable_notify_insert('q', 5)",
    )
    .await;
    let functions = "SELECT count(*) FROM pg_proc WHERE pronamespace = 'pgmq'::regnamespace";
    let before: i64 = s.value(functions).await;
    import(&s).await;
    s.run(
        "SELECT pgmq.archive('q', 1), pgmq.drop_queue('gone'), pgmq.create('new'), pgmq.send('q', '4');
        SELECT pgmq.send('new', '1'), pgmq.bind_topic('a', 'new'); SELECT pgmq.archive('new', 1);
        SELECT vtq.ack('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('q', '30 s', 1)",
    )
    .await;
    let seen: String = s.value(SEEN).await;

    undo(&s).await;

    assert_eq!(s.value::<String>(SEEN).await, seen);
    assert_eq!(s.value::<i64>(functions).await, before);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.read('q', 0, 9)").await, [3, 4]);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM pgmq.a_q ORDER BY 1").await, [1, 2]);
    assert_eq!(s.value::<i32>("SELECT pgmq.send_topic('a', '2')").await, 1);
    assert_eq!(s.count("vtq._queue").await, 0);
    assert_eq!(s.count("pg_namespace WHERE nspname LIKE 'pgmq_%'").await, 0);
    assert_eq!(import(&s).await.queues.len(), 2);
}

#[tokio::test]
async fn undo_is_rejected_while_there_are_dead_letters() {
    let s = with_pgmq().await;
    import(&s).await;
    s.run("SELECT pgmq.send('q', '1'); SELECT vtq.dead_letter('q', 1, r.read_ct) FROM vtq.read('q', '30 s', 1) AS r").await;
    let vtq = Vtq::connect(s.url()).await.unwrap();

    let error = vtq.undo_import_pgmq(PATIENCE, |_| ()).await.unwrap_err();

    assert!(error.to_string().contains("queue \"q\" has 1 dead letters"), "{error}");
    s.run("SELECT vtq.redrive('q', 1)").await;
    undo(&s).await;
    assert_eq!(s.count("pgmq.q_q").await, 1);
}

#[tokio::test]
async fn additions_are_listed_and_kept_through_import_and_undo() {
    let s = with_pgmq().await;
    s.run(
        "CREATE TABLE pgmq.heard (id serial, what text);
        CREATE TYPE pgmq.shop AS ENUM ('north');
        CREATE FUNCTION pgmq.is_open(pgmq.shop) RETURNS boolean LANGUAGE sql AS 'SELECT true';
        CREATE FUNCTION pgmq.hear() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO pgmq.heard (what) VALUES (TG_NAME); RETURN NULL; END';
        SELECT pgmq.send('q', '1');
        CREATE TRIGGER active AFTER INSERT ON pgmq.q_q FOR EACH ROW EXECUTE FUNCTION pgmq.hear();
        CREATE TRIGGER retired AFTER INSERT ON pgmq.q_q FOR EACH ROW EXECUTE FUNCTION pgmq.hear();
        ALTER TABLE pgmq.q_q DISABLE TRIGGER retired, ADD CONSTRAINT positive CHECK (message > '0');
        CREATE UNIQUE INDEX once ON pgmq.q_q (message);
        GRANT UPDATE (headers) ON pgmq.q_q TO pg_monitor",
    )
    .await;
    let check = async |next: i64| {
        s.run(&format!("TRUNCATE pgmq.heard; SELECT pgmq.send('q', '{next}')")).await;
        assert_eq!(s.values::<String>("SELECT what FROM pgmq.heard").await, ["active"]);
        assert_eq!(s.code("SELECT pgmq.send('q', '1')").await, "23505");
        assert_eq!(s.code("SELECT pgmq.send('q', '0')").await, "23514");
        assert!(s.value::<bool>("SELECT pgmq.is_open('north')").await);
        assert!(
            s.value::<bool>("SELECT has_column_privilege('pg_monitor', 'pgmq.q_q', 'headers', 'UPDATE')")
                .await
        );
    };
    let listed = Vtq::connect(s.url()).await.unwrap().review_pgmq_import().await.unwrap();

    assert_eq!(import(&s).await.remarks, listed);
    assert_eq!(listed.len(), 8, "{listed:#?}");
    assert_eq!(s.count("pgmq.heard").await, 0);
    check(2).await;
    s.run("CREATE TABLE pgmq.later (); ALTER TABLE pgmq.q_q ADD CONSTRAINT small CHECK (message < '9')")
        .await;
    undo(&s).await;
    check(3).await;
    assert_eq!(s.count("pgmq.later").await, 0);
    assert_eq!(s.code("SELECT pgmq.send('q', '9')").await, "23514");
    import(&s).await;
    s.run("DROP SCHEMA pgmq_before_vtq CASCADE").await;
    check(4).await;
}

#[tokio::test]
async fn import_changes_nothing_and_names_all_that_it_cannot_keep() {
    let s = with_pgmq().await;
    s.run(
        "ALTER TABLE pgmq.q_q ADD shop text, ALTER headers SET DEFAULT '{}';
        CREATE TABLE notes (id bigint CONSTRAINT of_message REFERENCES pgmq.q_q);
        CREATE RULE kept AS ON DELETE TO pgmq.q_q DO INSTEAD NOTHING;
        CREATE PUBLICATION feed FOR TABLE pgmq.q_q",
    )
    .await;

    let error = Vtq::connect(s.url()).await.unwrap().import_pgmq(PATIENCE, |_| ()).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::Refused);
    for item in
        ["column shop", "changed column headers", "foreign key of_message", "rule kept", "publication feed"]
    {
        assert!(error.to_string().contains(item), "{error}");
    }
    assert_eq!(s.count("vtq._queue").await, 0);
}

#[tokio::test]
async fn undo_keeps_an_index_that_an_earlier_release_has_left_on_the_old_table() {
    let s = with_pgmq().await;
    import(&s).await;
    s.run("CREATE UNIQUE INDEX once ON pgmq_before_vtq.q_q (message); SELECT pgmq.send('q', '1')").await;

    undo(&s).await;

    assert_eq!(s.code("SELECT pgmq.send('q', '1')").await, "23505");
}

#[tokio::test]
async fn undo_does_not_drop_an_added_column() {
    let s = with_pgmq().await;
    import(&s).await;
    s.run("ALTER TABLE pgmq.q_q ADD shop text").await;

    let error = Vtq::connect(s.url()).await.unwrap().undo_import_pgmq(PATIENCE, |_| ()).await.unwrap_err();

    assert!(error.to_string().contains("the undo cannot keep column shop of pgmq.q_q"), "{error}");
}
