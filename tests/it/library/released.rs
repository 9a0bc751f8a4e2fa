//! What users have stored under a release opens whole under this one.

use std::collections::BTreeSet;

use tokio_postgres::Client;
use vtq::Vtq;
use vtq::admin::MigrateReport;
use vtq_tests::TestDb;

use super::dumps::{
    Dump, FORMAT_1, FORMAT_2, FORMAT_3, FORMAT_4, FORMAT_5, FORMAT_8, FORMAT_9, FORMAT_10, FORMAT_11,
    FORMAT_12, FORMAT_13, FORMAT_14, FORMATS, RELEASE_0_2_0, restore,
};

/// A query for each table except the record of migrations, which returns the columns that the table has now, one line per
/// row. `archive_until` is omitted, because a migration creates the partitions of the next days. So are the rows and earlier IDs that it moves to
/// other tables, and those that it adds to `vtq._batch_count`, which change no count. [`opened_from`] checks each queue's `max_attempts`.
const ROW_QUERIES: &str = "\
SELECT format('SELECT %L || ROW(%s)::text FROM %s AS t WHERE %s ORDER BY 1', c.relname,
    string_agg(quote_ident(a.attname) || CASE WHEN (c.relname, a.attname) = ('_queue', 'options') THEN ' - ''max_attempts''' ELSE '' END, ', '),
    c.oid::regclass,
    CASE
        WHEN c.relname IN ('_taken', '_sleeper') THEN 'queue NOT IN ('''', ''_pgmq'')'
        WHEN c.relname = '_batch_count' THEN '(added_ct, dropped_ct, is_pending) <> (0, 0, false)'
        ELSE 'true'
    END)
FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
WHERE c.relnamespace IN ('vtq'::regnamespace, to_regnamespace('pgmq')) AND c.relkind = 'r' AND c.relname <> '_migration'
    AND a.attname NOT IN ('archive_until', 'moved_from') AND (c.relname, a.attname) <> ('_queue', 'max_attempts')
GROUP BY c.oid ORDER BY c.relname";

async fn rows(client: &Client, queries: &[String]) -> Vec<String> {
    let mut rows = Vec::new();
    for query in queries {
        rows.extend(values(client, query).await);
    }
    rows
}

/// A database that holds what the first release has stored, after this one's migration.
async fn opened() -> (TestDb, Client, MigrateReport) {
    opened_from(FORMAT_1).await
}

async fn opened_from(dump: Dump) -> (TestDb, Client, MigrateReport) {
    let db = TestDb::empty().await;
    restore(&db.client().await, dump).await;
    let client = db.client().await;
    let queries = values(&client, ROW_QUERIES).await;
    let before = rows(&client, &queries).await;
    let attempts = "SELECT queue || ' ' || max_attempts FROM vtq._queue";
    let attempts_before = values(&client, attempts).await;

    let report = Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    let defaulted = "SELECT q.queue FROM vtq._queue AS q, vtq.settings(q.queue) AS s
        WHERE s.option = 'max_attempts' AND s.source = 'built-in'";
    let defaulted = values(&client, defaulted).await;
    let with_new_default = attempts_before.into_iter().map(|line| match line.split_once(' ') {
        Some((queue, "5")) if defaulted.iter().any(|name| name == queue) => format!("{queue} 10"),
        _ => line,
    });
    assert_eq!(
        with_new_default.collect::<BTreeSet<_>>(),
        values(&client, attempts).await.into_iter().collect()
    );
    assert_eq!(before, rows(&client, &queries).await);
    assert!(before.len() > 25, "{before:#?}");
    (db, client, report)
}

async fn values(client: &Client, sql: &str) -> Vec<String> {
    let rows = client.query(sql, &[]).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}"));
    rows.iter().map(|row| row.get(0)).collect()
}

#[tokio::test]
async fn stored_rows_and_their_keys_are_intact_after_the_migration() {
    for dump in FORMATS {
        let (_db, client, report) = opened_from(dump).await;

        assert!(report.recorded.is_empty(), "{report:?}");
        assert_eq!(report.remarks, Vec::<String>::new());
        check_keys_of_orders(&client).await;
    }
}

#[tokio::test]
async fn data_of_format_2_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_2).await;

    let settings =
        "SELECT concat_ws(' ', value, source) FROM vtq.settings('parcels') WHERE option = 'max_attempts'";
    assert_eq!(values(&client, settings).await, ["7 all queues"]);
    let renamed = client.query("SELECT vtq.send('letters', '1')", &[]).await.unwrap_err();
    assert!(format!("{renamed:?}").contains("parcels"), "{renamed:?}");
    let counted = "SELECT done_ct::text FROM vtq._totals() WHERE queue = 'parcels'";
    assert_eq!(values(&client, counted).await, ["3"]);

    // A day has passed since the dump, at the end of which both acts were to be forgotten.
    client
        .batch_execute(
            "UPDATE vtq._parcels_removed SET act = (extract(epoch FROM now()) * 1000000)::bigint + msg_id",
        )
        .await
        .unwrap();
    let undone = "SELECT (vtq.undo('parcels', a.act)).restored::text FROM vtq.acts('parcels') AS a";
    assert_eq!(values(&client, undone).await, ["1", "1"]);
    let bodies = "SELECT message::text FROM vtq.parcels UNION ALL SELECT message::text FROM vtq.parcels_dlq";
    assert_eq!(values(&client, bodies).await, [r#"{"cancelled": true}"#, r#"{"zip": "1O115"}"#]);
}

#[tokio::test]
async fn data_of_format_3_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_3).await;

    let finish_batch = "SELECT vtq.redrive('photos', 2);
        SELECT vtq.ack_one('photos', r.msg_id, r.read_ct) FROM vtq.read('photos', qty => 9) AS r; SELECT vtq.read('photos')";
    client.batch_execute(finish_batch).await.unwrap();
    let follow_ups = "SELECT message::text FROM vtq.albums ORDER BY 1";
    assert_eq!(values(&client, follow_ups).await, [r#""ended""#, r#""succeeded""#]);
    // The stored result expires in December 2027.
    client
        .batch_execute("UPDATE vtq._result SET expires_at = 'infinity' WHERE expires_at IS NOT NULL")
        .await
        .unwrap();
    assert_eq!(values(&client, "SELECT result::text FROM vtq.results('squares', '{1}')").await, ["144"]);
    assert_eq!(values(&client, "SELECT queue FROM vtq.publish('photo.new', '1')").await, ["albums"]);
    assert_eq!(values(&client, "SELECT name FROM vtq.tokens()").await, ["hooks"]);
    assert_eq!(values(&client, "SELECT started_by FROM vtq.redrive_status('billing')").await, ["ops"]);
}

#[tokio::test]
async fn data_of_format_5_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_5).await;

    let resume =
        "SELECT vtq.signal('inbox', 1, 'paid'), vtq.redrive('cartons', 1); SELECT vtq.maintain('cartons')";
    client.batch_execute(resume).await.unwrap();

    let steps = "SELECT concat_ws(' ', id, s.name, s.state) FROM unnest('{1,3}'::int[]) AS id, vtq.steps('returns', id) AS s";
    assert_eq!(values(&client, steps).await, ["1 ship failed", "1 pause open", "3 paid done"]);
    assert_eq!(
        values(&client, "SELECT count(*)::text FROM vtq.cartons").await,
        ["0"],
        "the orphan is cancelled"
    );
}

#[tokio::test]
async fn data_of_format_14_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_14).await;
    let next = "SELECT message::text FROM vtq.read('kinds') AS r, vtq.ack_one('kinds', r.msg_id, r.read_ct)";
    let signal = "SELECT outcome FROM vtq.signal_by_key('kinds', '7', 'paid', kind => 'invoice')";

    assert_eq!(values(&client, next).await, ["3"]);
    client.batch_execute("SELECT vtq.batch_finish()").await.unwrap();
    assert_eq!(values(&client, "SELECT state FROM vtq._batch WHERE name = 'waits'").await, ["succeeded"]);
    assert_eq!(values(&client, signal).await, ["stored"]);
    assert_eq!([values(&client, next).await, values(&client, next).await], [["1"], ["2"]]);
}

#[tokio::test]
async fn data_of_format_13_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_13).await;
    let next =
        "SELECT message::text FROM vtq.read('ranked') AS r, vtq.ack_one('ranked', r.msg_id, r.read_ct)";

    for expected in ["1", "2", "3"] {
        assert_eq!(values(&client, next).await, [expected]);
    }
}

#[tokio::test]
async fn stored_keys_apply_to_every_kind_and_a_view_on_a_send_keeps_working() {
    let db = TestDb::empty().await;
    restore(&db.client().await, FORMAT_13).await;
    let client = db.client().await;
    let before = r#"SELECT vtq.create_queue('keyed');
        SELECT vtq.send('keyed', '1', '{"vtq_kind": "invoice"}', unique_key => 'reserved', unique_for => '1 day');
        SELECT vtq.ack_one('keyed', msg_id, read_ct) FROM vtq.read('keyed');
        SELECT vtq.send('keyed', '2', unique_key => 'price', unique_until => 'started');
        SELECT vtq.dead_letter('keyed', msg_id, read_ct) FROM vtq.read('keyed');
        SELECT vtq.send('keyed', '3', '{"vtq_kind": "invoice"}', unique_key => 'queued', delay => '1 day');
        CREATE VIEW public.sender AS SELECT outcome FROM vtq.send_report('keyed', '4', unique_key => 'price')"#;
    client.batch_execute(before).await.unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    let send = "SELECT s.outcome FROM (VALUES ('reserved', 'digest'), ('queued', 'digest'), ('new', 'digest'), ('new', 'invoice')) AS m (key, kind),
        vtq.send_report('keyed', '5', jsonb_build_object('vtq_kind', m.kind), unique_key => m.key, delay => '1 day') AS s";
    assert_eq!(values(&client, send).await, ["skipped", "skipped", "sent", "sent"]);
    assert_eq!(values(&client, "TABLE public.sender").await, ["sent"]);
    client
        .batch_execute("SELECT vtq.ack_one('keyed', msg_id, read_ct) FROM vtq.read('keyed')")
        .await
        .unwrap();
    assert_eq!(values(&client, "SELECT vtq.redrive_all('keyed')::text").await, ["0"]);
}

#[tokio::test]
async fn queues_get_ten_attempts_unless_they_set_or_declare_their_own() {
    let (_db, client, _) = opened_from(FORMAT_13).await;
    let attempts = "SELECT concat_ws(' ', q.queue, q.max_attempts, s.value, s.source)
        FROM vtq._queue AS q, vtq.settings(q.queue) AS s
        WHERE s.option = 'max_attempts' AND q.queue IN ('ranked', 'tenants') ORDER BY q.queue";

    assert_eq!(values(&client, attempts).await, ["ranked 10 10 built-in", "tenants 5 5 queue"]);
}

#[tokio::test]
async fn data_of_format_12_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_12).await;
    let stored = "SELECT d.value::text FROM vtq._declaration AS d, vtq._worker AS w
        WHERE d.type = 'option' AND vtq._stored_values(w.declared) = w.declared";

    assert_eq!(values(&client, stored).await, [r#"{"max_attempts": 5}"#]);
}

#[tokio::test]
async fn data_of_format_11_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_11).await;
    let stored = "SELECT concat_ws(' ', r.last_error ->> 'error_class', w.lease_duration, c.scan)
        FROM vtq._result AS r JOIN vtq._cursor AS c USING (queue), vtq._worker AS w WHERE w.worker_id = 'laravel'";
    assert_eq!(values(&client, stored).await, ["Declined 01:00:00 lanes"]);

    client.batch_execute(&"SELECT vtq.read('tenants', '1 hour', 250);".repeat(7)).await.unwrap();

    assert_eq!(values(&client, "SELECT count(*)::text FROM vtq.tenants WHERE read_ct > 0").await, ["249"]);
}

#[tokio::test]
async fn data_of_format_10_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_10).await;

    client
        .batch_execute("SELECT vtq.ack_one('syncs', msg_id, read_ct) FROM vtq.read('syncs')")
        .await
        .unwrap();

    assert_eq!(
        values(&client, "SELECT outcome FROM vtq.schedule_runs('sync')").await,
        ["done", "dead", "done", "missed"]
    );
}

#[tokio::test]
async fn data_of_format_9_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_9).await;

    client.batch_execute("UPDATE vtq._worker SET heartbeat_at = now()").await.unwrap();

    assert_eq!(values(&client, "SELECT last_error FROM vtq.health('texts')").await, ["app.jar is missing"]);
}

#[tokio::test]
async fn data_of_format_4_is_usable() {
    let (_db, client, _) = opened_from(FORMAT_4).await;

    let resume = r#"SELECT vtq.ack_with_result('labels', msg_id, read_ct, '"second"') FROM vtq.read('labels');
        SELECT vtq.batch_finish(), vtq.signal('shipments', 2, 'no'), vtq.redrive('shipments', 3)"#;
    client.batch_execute(resume).await.unwrap();

    let steps = "SELECT concat_ws(' ', q, r.msg_id, s.key, s.value -> 'value')
        FROM unnest('{shipments,quotes}'::text[]) AS q, vtq.read(q, qty => 9) AS r, jsonb_each(vtq.step_load(q, r.msg_id, r.read_ct)) AS s
        WHERE s.value ->> 'state' = 'done'";
    let mut steps = values(&client, steps).await;
    steps.sort();
    assert_eq!(
        steps,
        [
            r#"quotes 1 answer "no""#,
            "quotes 1 no null",
            r#"shipments 1 approved {"by": "Zoë"}"#,
            r#"shipments 1 charge {"cents": 12345678901234567890}"#,
            r#"shipments 1 labels ["first", "second"]"#,
            r#"shipments 3 charge "new""#,
        ]
    );
}

#[tokio::test]
async fn data_of_release_0_2_0_is_usable() {
    let (_db, client, report) = opened_from(RELEASE_0_2_0).await;

    assert_eq!(report.remarks, [""; 0]);
    let finish = r#"SELECT vtq.ack_with_result('bookings', msg_id, read_ct, '"seat 9"') FROM vtq.read('bookings');
        SELECT vtq.batch_finish(), vtq.create_queue('drafts')"#;
    client.batch_execute(finish).await.unwrap();
    let results = "SELECT value::text FROM vtq.steps('trips', 1) WHERE name = 'book'";
    assert_eq!(values(&client, results).await, [r#"["room 7", "seat 9"]"#]);
    assert_eq!(values(&client, "SELECT vtq.send('drafts', '1')::text").await, ["4"]);
}

#[tokio::test]
async fn jobs_that_release_0_2_0_has_suspended_continue() {
    let db = TestDb::empty().await;
    restore(&db.client().await, RELEASE_0_2_0).await;
    let client = db.client().await;
    // The dump has jobs that wait for children, a signal and a time. The old functions add a choice, and move it.
    let choice = "SELECT vtq.create_queue('polls'), vtq.create_queue('votes'); SELECT vtq.send('polls', '1');
        SELECT vtq.step_save('polls', msg_id, read_ct, 'asked', '1'), vtq.step_load('polls', 1, 1) FROM vtq.read('polls');
        SELECT vtq.move_all('polls', 'votes', '{}') FROM vtq.suspend('polls', 1, 1, 'first', 'any', among => '{yes,no}');
        SELECT vtq.suspend('votes', msg_id, read_ct, 'first', 'any', among => '{yes,no}') FROM vtq.read('votes')";
    client.batch_execute(choice).await.unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    let resumed = async |queue: &str| {
        let sql = format!(
            "SELECT concat_ws(' ', r.msg_id, s.key, s.value ->> 'state', s.value -> 'value')
            FROM vtq.read('{queue}', qty => 10) AS r, jsonb_each(vtq.step_load('{queue}', r.msg_id, r.read_ct)) AS s
            ORDER BY r.msg_id, s.key"
        );
        values(&client, &sql).await
    };
    assert_eq!([resumed("trips").await, resumed("votes").await], [[""; 0]; 2]);
    let wake = r#"SELECT vtq.ack_with_result('bookings', msg_id, read_ct, '"seat 9"') FROM vtq.read('bookings');
        SELECT vtq.batch_finish();
        SELECT vtq.signal('trips', 2, 'approved', 'true'), vtq.run_now('trips', 3), vtq.signal('polls', 1, 'no', '2')"#;
    client.batch_execute(wake).await.unwrap();
    assert_eq!(
        resumed("trips").await,
        [
            r#"1 book done ["room 7", "seat 9"]"#,
            r#"1 paid done {"cents": 12345678901234567890}"#,
            r#"1 quote done "€ 70""#,
            "2 approved done true",
            "3 nap done null",
        ]
    );
    assert_eq!(
        resumed("votes").await,
        ["1 asked done 1", r#"1 first done "no""#, "1 no done 2", "1 yes open null"]
    );
}

#[tokio::test]
async fn rows_that_shared_a_table_with_others_move_to_their_own() {
    let db = TestDb::empty().await;
    restore(&db.client().await, RELEASE_0_2_0).await;
    let client = db.client().await;
    let old_rows = "SELECT vtq.request_result('letters', 3), vtq.rename_queue('letters', 'sent'); SELECT pgmq.read('polled', 30, 1);
        INSERT INTO vtq._step (queue, msg_id, run, name, kind, state, value) VALUES ('trips', 0, 0, '', 'position', 'open', '7')";
    client.batch_execute(old_rows).await.unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    let left = "SELECT unique_key FROM vtq._taken WHERE queue = '' UNION ALL SELECT worker_id FROM vtq._sleeper WHERE queue = '_pgmq'
        UNION ALL SELECT queue FROM vtq._step WHERE msg_id = 0";
    assert_eq!(values(&client, left).await, [""; 0]);
    let names = "SELECT concat_ws(' ', name, last_id, last_awaited_id) FROM vtq._released_name ORDER BY name";
    assert_eq!(values(&client, names).await, ["drafts 3", "letters 3 3"]);
    let others = "SELECT concat_ws(' ', vtq._has_pgmq_reader('polled'), c) FROM vtq._step_cursor AS c";
    assert_eq!(values(&client, others).await, ["t (trips,7)"]);
}

#[tokio::test]
async fn lease_from_before_the_migration_can_be_completed() {
    let (_db, client, _) = opened().await;

    assert_eq!(values(&client, "SELECT vtq.ack('mails', '{1}', '{1}')::text").await, ["1"]);
}

#[tokio::test]
async fn dead_letter_from_before_the_migration_is_redriven_with_its_headers() {
    let (_db, client, _) = opened().await;

    assert_eq!(values(&client, "SELECT vtq.redrive('orders', 5)::text").await, ["true"]);

    let headers = "SELECT headers::text FROM vtq.orders WHERE msg_id = 5";
    assert_eq!(values(&client, headers).await, [r#"{"vtq_redrives": 1, "x-request-id": "r5"}"#]);
}

/// Ready ones at once, groups and exclusive keys in their turns, and in the end those that are delayed for ten years.
#[tokio::test]
async fn all_queued_messages_are_processed_after_the_migration() {
    let (_db, client, _) = opened().await;
    // A worker holds it; its lease was to last for twelve hours from the day of the dump.
    let held = "UPDATE vtq.mails SET vt = now() + interval '1 hour' WHERE msg_id = 1";
    client.batch_execute(&format!("SELECT vtq.resume('paused'); {held}")).await.unwrap();
    let mut done = Vec::new();

    for queue in ["orders", "mails", "paused"] {
        let work = format!(
            "SELECT format('%s/%s', '{queue}', a) FROM vtq.read('{queue}', qty => 1) AS r,
                LATERAL vtq.ack('{queue}', ARRAY[r.msg_id], ARRAY[r.read_ct]) AS a"
        );
        for is_due in [false, true] {
            if is_due {
                let due = format!(
                    "UPDATE vtq.{queue} SET ready_at = now(), vt = now() WHERE ready_at > now() AND ready_at < 'infinity'"
                );
                client.batch_execute(&due).await.unwrap();
            }
            loop {
                match values(&client, &work).await {
                    one if one.is_empty() => break,
                    one => done.extend(one),
                }
            }
        }
    }

    let orders =
        ["10", "11", "12", "13", "14", "2", "4", "6", "7", "8", "9"].map(|id| format!("orders/{id}"));
    let others = ["mails/2", "mails/3", "paused/1"].map(str::to_owned);
    let of_a_group = |id: &str| done.iter().position(|one| one == &format!("orders/{id}"));
    assert!(of_a_group("10") < of_a_group("11"), "{done:?}");
    done.sort();
    let mut expected: Vec<String> = orders.into_iter().chain(others).collect();
    expected.sort();
    assert_eq!(done, expected);
}

#[tokio::test]
async fn options_and_schedules_survive_the_migration() {
    let (_db, client, _) = opened().await;

    let paused = "SELECT pause_reason FROM vtq.metrics('paused')";
    assert_eq!(values(&client, paused).await, ["the bank is closed"]);
    let options = "SELECT vtq.queue_options('mails') ->> 'priorities'";
    assert_eq!(values(&client, options).await, ["[10, 0, -10]"]);
    let schedules = "SELECT concat_ws(' ', name, timezone, state) FROM vtq.schedule_list() ORDER BY name";
    assert_eq!(values(&client, schedules).await, ["nightly Europe/Berlin new", "off UTC paused"]);
    let taken = "SELECT outcome FROM vtq.send_report('orders', '1', unique_key => 'u1')";
    assert_eq!(values(&client, taken).await, ["skipped"]);
    assert_eq!(values(&client, "SELECT vtq.send('orders', '1')::text").await, ["15"]);
}

/// All tables, indexes and sequences of the schema with their columns and conditions; not the archive's days, which depend on
/// the date.
pub(super) const TABLES: &str = "\
SELECT line FROM (
    SELECT format('%s %s %s %s', c.relkind, c.relname, c.reloptions, obj_description(c.oid, 'pg_class')) AS line
    FROM pg_class AS c WHERE c.relnamespace = 'vtq'::regnamespace AND NOT c.relispartition AND c.relname NOT LIKE '%.%'
    UNION ALL
    SELECT format(
        '%s.%s %s %s %s %s', c.relname, a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attidentity,
        pg_get_expr(d.adbin, d.adrelid)
    )
    FROM pg_class AS c
    JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
    LEFT JOIN pg_attrdef AS d ON d.adrelid = c.oid AND d.adnum = a.attnum
    WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'p') AND NOT c.relispartition
    UNION ALL
    SELECT pg_get_indexdef(i.indexrelid)
    FROM pg_index AS i JOIN pg_class AS c ON c.oid = i.indrelid
    WHERE c.relnamespace = 'vtq'::regnamespace AND NOT c.relispartition
    UNION ALL
    SELECT format('%s %s %s', c.relname, k.conname, pg_get_constraintdef(k.oid))
    FROM pg_constraint AS k JOIN pg_class AS c ON c.oid = k.conrelid
    -- PostgreSQL 18 names NOT NULL constraints, differently after a restore. attnotnull is compared above.
    WHERE c.relnamespace = 'vtq'::regnamespace AND NOT c.relispartition AND k.contype <> 'n'
) AS whole ORDER BY line";

/// The order and the comments of the columns of the catalogue, and the record of migrations.
pub(super) const CATALOGUE: &str = "\
SELECT format('%s %s %s %s', c.relname, a.attnum, a.attname, col_description(c.oid, a.attnum))
FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0
WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind = 'r' AND c.relname ~ '^_[^.]*$' AND c.relname !~ '_removed$'
UNION ALL
SELECT format('%s %s %s', version, name, checksum) FROM vtq._migration
UNION ALL
SELECT obj_description('vtq'::regnamespace, 'pg_namespace')
ORDER BY 1";

/// The functions of schema vtq, without the per-queue ones and those that the next release drops.
const FUNCTIONS: &str = "\
SELECT oid::regprocedure::text FROM pg_proc WHERE pronamespace = 'vtq'::regnamespace AND proname !~ '[.]'
    AND obj_description(oid, 'pg_proc') IS DISTINCT FROM 'Private: retired by vtq ' || (SELECT vtq_version FROM vtq._migration WHERE version = 0) || '.'
ORDER BY 1";

/// The dumps are of databases that ran their migrations one by one. A new one gets the baseline in their place.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn migrated_tables_equal_those_of_a_new_database() {
    assert!(
        !Vtq::schema_sql().contains("-- 0003 admit_by_lane"),
        "a new database runs the steps of an upgrade"
    );
    for dump in FORMATS {
        let (_db, client, _) = opened_from(dump).await;
        let new = TestDb::new().await;
        let new = new.client().await;
        if values(&client, "SELECT nspname::text FROM pg_namespace").await.contains(&"pgmq".to_owned()) {
            new.batch_execute(&Vtq::pgmq_sql()).await.unwrap();
            for queue in values(&client, "SELECT queue_name FROM pgmq.meta").await {
                new.batch_execute(&format!("SELECT pgmq.create('{queue}')")).await.unwrap();
            }
        }

        for queue in values(&client, "SELECT queue FROM vtq._queue").await {
            new.batch_execute(&format!("SELECT vtq.create_queue('{queue}')")).await.unwrap();
        }

        assert_eq!(values(&client, TABLES).await, values(&new, TABLES).await);
        let current = values(&new, FUNCTIONS).await;
        let left_over: Vec<_> =
            values(&client, FUNCTIONS).await.into_iter().filter(|old| !current.contains(old)).collect();
        assert_eq!(left_over, Vec::<String>::new(), "see sql/migrations/0008_mark_private_functions.sql");
        assert_eq!(values(&client, CATALOGUE).await, values(&new, CATALOGUE).await);
    }
}

/// A call that began before the upgrade finds the functions that it needs. A driver infers the same types as before.
#[tokio::test]
async fn functions_of_earlier_releases_are_neither_dropped_nor_overloaded() {
    for dump in [FORMAT_3, RELEASE_0_2_0, FORMAT_8] {
        check_functions_of(dump).await;
    }
}

async fn check_functions_of(dump: Dump) {
    let db = TestDb::empty().await;
    restore(&db.client().await, dump).await;
    let client = db.client().await;
    let ours = "FROM pg_proc WHERE pronamespace IN ('vtq'::regnamespace, 'pgmq'::regnamespace)";
    client
        .batch_execute(&format!("CREATE TABLE public.before AS SELECT oid, proname, pronamespace {ours}"))
        .await
        .unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    let dropped = format!("SELECT proname::text FROM before WHERE oid NOT IN (SELECT oid {ours})");
    let overloads = format!(
        "SELECT oid::regprocedure::text {ours} AND oid NOT IN (SELECT oid FROM before)
            AND (proname, pronamespace) IN (SELECT proname, pronamespace {ours} AND oid IN (SELECT oid FROM before))"
    );
    assert_eq!((values(&client, &dropped).await, values(&client, &overloads).await), (vec![], vec![]));
}

/// Sends to the group and the unique key that the dumps contain, and processes the queue `orders`.
async fn check_keys_of_orders(client: &Client) {
    let send = |arguments: &str| {
        format!("SELECT outcome FROM vtq.send_report('orders', '{{\"g\": 3}}', {arguments})")
    };
    assert_eq!(values(client, &send("unique_key => 'u1'")).await, ["skipped"]);
    assert_eq!(values(client, &send("group_key => 'customer 7'")).await, ["sent"]);
    let undo = r#"
        SELECT vtq.cancel_all('orders', '{"message": {"g": 2}}');
        SELECT vtq.undo('orders', (SELECT max(act) FROM vtq.acts('orders')))"#;
    client.batch_execute(undo).await.unwrap();

    let work = "SELECT r.message ->> 'g' FROM vtq.read('orders', qty => 99) AS r, vtq.ack_one('orders', r.msg_id, r.read_ct) AS a
        WHERE a AND r.message ? 'g'";
    for expected in ["1", "2", "3"] {
        assert_eq!(values(client, work).await, [expected]);
    }
}

#[tokio::test]
async fn a_queue_of_another_role_works_with_its_old_functions() {
    let db = TestDb::empty().await;
    let client = db.client().await;
    let role = format!("{}_migrator", db.name());
    let create =
        format!("CREATE ROLE {role}; GRANT CREATE ON DATABASE {} TO {role}; SET ROLE {role}", db.name());
    client.batch_execute(&create).await.unwrap();
    restore(&client, FORMAT_2).await;
    let client = db.client().await;
    let take_over = "DO $$ DECLARE statement text; BEGIN
        FOR statement IN
            SELECT format('ALTER FUNCTION %s', p.oid::regprocedure) FROM pg_proc AS p WHERE starts_with(p.proname, '_orders.')
            UNION ALL
            SELECT format('ALTER TABLE %s', c.oid::regclass) FROM pg_class AS c
            WHERE c.relkind IN ('r', 'p') AND c.relname ~ '^_?orders'
        LOOP
            EXECUTE statement || ' OWNER TO CURRENT_USER';
        END LOOP;
    END $$";
    client.batch_execute(take_over).await.unwrap();
    let ack = r#"SELECT prosrc FROM pg_proc WHERE proname = '_orders.ack'"#;
    let old_ack = values(&client, ack).await;
    let options =
        vtq::ConnectOptions::from_url(db.url()).unwrap().param("options", &format!("-c role={role}"));

    let vtq = options.unwrap().connect().await.unwrap();

    // The upgrade adds columns, which only the owner of a table may do.
    let error = format!("{:?}", vtq.migrate().await.unwrap_err());
    assert!(error.contains("orders") && error.contains("needs new columns"), "{error}");
    assert_eq!(values(&client, "SELECT (to_regclass('vtq._batch') IS NULL)::text").await, ["true"]);
    let give_back = format!(
        "ALTER TABLE vtq.orders OWNER TO {role}; ALTER TABLE vtq.orders_dlq OWNER TO {role};
        DO $$ DECLARE part regclass; BEGIN
            FOR part IN SELECT relid FROM pg_partition_tree('vtq.orders_archive') LOOP
                EXECUTE format('ALTER TABLE %s OWNER TO {role}', part);
            END LOOP;
        END $$"
    );
    client.batch_execute(&give_back).await.unwrap();
    vtq.migrate().await.unwrap();

    assert_eq!(values(&client, ack).await, old_ack);
    check_keys_of_orders(&client).await;
    client.batch_execute(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}")).await.unwrap();
}

/// The IDs of this shard are higher than any time in microseconds, which positions now are.
#[tokio::test]
async fn groups_of_a_high_shard_keep_their_order() {
    let db = TestDb::empty().await;
    restore(&db.client().await, FORMAT_2).await;
    let client = db.client().await;
    let before = "
        SELECT vtq.create_queue('high'), vtq.create_queue('target');
        SELECT setval('vtq._high_seq', 200::bigint << 45);
        SELECT vtq.send_batch('high', '{1,2}', group_keys => '{g,g}');
        SELECT vtq.release('high', ARRAY[msg_id], ARRAY[read_ct]) FROM vtq.read('high')";
    client.batch_execute(before).await.unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    let after = "SELECT vtq.send('high', '3', group_key => 'g'); SELECT vtq.move_all('high', 'target', '{}')";
    client.batch_execute(after).await.unwrap();
    assert_eq!(
        values(&client, "SELECT message::text FROM vtq.target ORDER BY msg_id").await,
        ["1", "2", "3"]
    );
}

/// Without this privilege, a message that the operator restores would stay behind the mark.
#[tokio::test]
async fn operator_from_before_the_migration_may_lower_the_low_water_mark() {
    let db = TestDb::empty().await;
    restore(&db.client().await, FORMAT_2).await;
    let (client, role) = (db.client().await, format!("{}_operator", db.name()));
    client
        .batch_execute(&format!("CREATE ROLE {role}; SELECT vtq.grant('orders', '{role}', 'operate')"))
        .await
        .unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    let privileges = format!(
        "SELECT has_table_privilege('{role}', 'vtq._low_water', p)::text FROM unnest('{{SELECT,INSERT}}'::text[]) AS p"
    );
    assert_eq!(values(&client, &privileges).await, ["true", "true"]);
    client.batch_execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
}

#[tokio::test]
async fn deleted_dead_member_from_before_the_migration_is_no_success() {
    let (_db, client, _) = opened_from(FORMAT_5).await;
    // A restore replaces the files of the tables, which would leave the decision to the operator.
    let unrestored =
        "UPDATE vtq._batch_count SET storage = vtq._member_storage(queue) WHERE queue = 'photos'";
    client.batch_execute(unrestored).await.unwrap();

    let finish_batch = "DELETE FROM vtq.photos_dlq;
        SELECT vtq.ack_one('photos', r.msg_id, r.read_ct) FROM vtq.read('photos', qty => 9) AS r; SELECT vtq.batch_finish()";
    client.batch_execute(finish_batch).await.unwrap();

    assert_eq!(values(&client, "SELECT message::text FROM vtq.albums").await, [r#""ended""#]);
}

#[tokio::test]
async fn backup_role_and_used_rate_limit_survive_the_migration() {
    let db = TestDb::empty().await;
    restore(&db.client().await, super::dumps::FORMAT_6).await;
    let (client, role) = (db.client().await, format!("{}_backup", db.name()));
    let before = format!(
        r#"SELECT vtq.create_queue('daily', '{{"rate": {{"limit": 1, "interval": "24 h"}}}}');
        SELECT vtq.send_batch('daily', '{{1,2}}'); SELECT vtq.read('daily');
        CREATE ROLE {role}; GRANT SELECT ON ALL TABLES IN SCHEMA vtq TO {role}"#
    );
    client.batch_execute(&before).await.unwrap();

    Vtq::connect(db.url()).await.unwrap().migrate().await.unwrap();

    client.batch_execute("TRUNCATE vtq._rate").await.unwrap();
    assert_eq!(values(&client, "SELECT count(*)::text FROM vtq.read('daily')").await, ["0"]);
    let may_read = format!("SELECT has_table_privilege('{role}', 'vtq._durable_rate', 'SELECT')::text");
    assert_eq!(values(&client, &may_read).await, ["true"]);
    client.batch_execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
}
