//! The manual's procedures for logical replication: an upgrade of both sides, and a cutover.

use std::time::Duration;

use tokio_postgres::Client;
use vtq::Vtq;
use vtq::admin::Severity;
use vtq_dev::Cluster;
use vtq_tests::{connect, own_cluster, wait_until};

use super::backup::shell;
use super::dumps::{FORMAT_3, FORMAT_4, restore};
use crate::sql::internals::shared_tables;

const MANUAL: &str = include_str!("../../../docs/manual/backups.md");

/// The databases `old` and `new` on one server.
struct Pair {
    cluster: Cluster,
    old: Client,
    new: Client,
}

impl Pair {
    async fn start() -> Self {
        let cluster = own_cluster(|builder| {
            builder.setting("wal_level", "logical").setting("wal_retrieve_retry_interval", "100ms")
        });
        let admin = connect(&cluster.url()).await;
        for name in ["old", "new"] {
            run(&admin, &format!("CREATE DATABASE {name}")).await;
        }
        Self {
            old: connect(&cluster.url_for("old")).await,
            new: connect(&cluster.url_for("new")).await,
            cluster,
        }
    }

    async fn vtq(&self, name: &str) -> Vtq {
        Vtq::connect(&self.cluster.url_for(name)).await.unwrap()
    }

    async fn subscribe(&self) {
        for client in [&self.old, &self.new] {
            run(client, "CREATE TABLE public.purchase (id serial PRIMARY KEY)").await;
        }
        run(&self.old, "CREATE PUBLICATION everything FOR ALL TABLES").await;
        run(&self.old, "SELECT pg_create_logical_replication_slot('copy', 'pgoutput')").await;
        let (url, options) = (self.cluster.url_for("old"), "create_slot = false, copy_data = false");
        run(
            &self.new,
            &format!("CREATE SUBSCRIPTION copy CONNECTION '{url}' PUBLICATION everything WITH ({options})"),
        )
        .await;
    }

    /// Waits until a new row of the application has arrived.
    async fn catch_up(&self) {
        let id = number(&self.old, "INSERT INTO public.purchase DEFAULT VALUES RETURNING id::bigint").await;
        let arrived = format!("SELECT count(*) FROM public.purchase WHERE id = {id}");
        wait_until(Duration::from_secs(60), "the subscriber", async || {
            number(&self.new, &arrived).await == 1
        })
        .await;
    }

    /// Runs a command line with the server's programs, and with the URLs in `OLD_URL` and `NEW_URL`.
    fn shell(&self, line: &str) {
        let urls = [("OLD_URL", self.cluster.url_for("old")), ("NEW_URL", self.cluster.url_for("new"))];
        shell(&self.cluster, &urls, line);
    }
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}"));
}

async fn number(client: &Client, sql: &str) -> i64 {
    client.query_one(sql, &[]).await.unwrap_or_else(|error| panic!("{sql}\n{error:?}")).get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_continues_after_both_sides_are_upgraded() {
    for order in [["new", "old"], ["old", "new"]] {
        let pair = Pair::start().await;
        for name in order {
            restore(&connect(&pair.cluster.url_for(name)).await, FORMAT_3).await;
        }
        pair.subscribe().await;

        for name in order {
            pair.vtq(name).await.migrate().await.unwrap();
        }

        run(&pair.old, "SELECT vtq.send('orders', '4711'); SELECT vtq._worker_heartbeat('w', 'h', 1, '0.2.0', '{orders}', '0', 0)").await;
        pair.catch_up().await;
        assert_eq!(number(&pair.new, "SELECT count(*) FROM vtq.orders WHERE message = '4711'").await, 1);
        assert_eq!(pair.vtq("new").await.schema_state().await.unwrap(), vtq::admin::SchemaState::Current);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn migrating_a_subscriber_does_not_take_an_empty_table_for_a_loss() {
    let pair = Pair::start().await;
    for (name, client) in [("old", &pair.old), ("new", &pair.new)] {
        pair.vtq(name).await.migrate().await.unwrap();
        run(client, "SELECT vtq.create_queue('q')").await;
    }
    // The initial copy has the count of an acknowledged member, but not its row.
    run(&pair.new, "INSERT INTO vtq._batch_count (batch_id, queue, added_ct, dropped_ct, is_pending) VALUES (vtq.batch_create(), 'q', 1, 0, true)").await;
    pair.subscribe().await;

    pair.vtq("new").await.migrate().await.unwrap();

    assert_eq!(number(&pair.new, "SELECT succeeded FROM vtq.batch_status(1)").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_survives_maintenance_on_both_sides_and_later_days() {
    let pair = Pair::start().await;
    pair.vtq("old").await.migrate().await.unwrap();
    run(&pair.old, "SELECT vtq.create_queue('q')").await;
    pair.shell(r#"pg_dump "$OLD_URL" | psql -Xq "$NEW_URL""#);
    pair.subscribe().await;
    let archive = "INSERT INTO vtq.q_archive (msg_id, archived_at, enqueued_at, read_ct, refunded_ct, priority, message)
        SELECT n, now() + n * interval '1 day', now(), 1, 0, 0, '1' FROM unnest('{-400,0,1,30}'::integer[]) AS n";

    for client in [&pair.new, &pair.old] {
        run(client, "SELECT vtq.maintain('q')").await;
    }
    run(&pair.old, &format!("{archive}; SELECT vtq.maintain('q')")).await;

    pair.catch_up().await;
    assert_eq!(number(&pair.new, "SELECT count(*) FROM vtq.q_archive").await, 3);
}

/// The rows of all tables that a subscriber may not write.
const REPLICATED_ROWS: &str = "
    SELECT string_agg(query_to_xml(format('SELECT xmin::text, t::text FROM %s AS t', c.oid::regclass), false, true, '')::text, '' ORDER BY c.relname)
    FROM pg_class AS c
    WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind = 'r'
        AND c.relname NOT IN (SELECT name FROM vtq._shared_tables() WHERE on_subscriber = 'write')";

#[tokio::test(flavor = "multi_thread")]
async fn maintenance_and_migration_of_a_subscriber_write_no_replicated_row() {
    let pair = Pair::start().await;
    for name in ["old", "new"] {
        restore(&connect(&pair.cluster.url_for(name)).await, FORMAT_4).await;
    }
    run(
        &pair.new,
        "SELECT vtq.create_queue('drafts'), vtq.send('drafts', '1'); SELECT vtq.rename_queue('drafts', 'q')",
    )
    .await;
    pair.subscribe().await;
    let vtq = pair.vtq("new").await;
    vtq.migrate().await.unwrap();
    // The publisher's upgrade moves this row. Its own copy would stop the first synchronization of the new table.
    assert_eq!(number(&pair.new, "SELECT count(*) FROM vtq._released_name").await, 0);
    run(&pair.new, &shared_tables::fill()).await;
    run(&pair.new, r#"SELECT vtq.set_queue(queue, '{"dlq_retention": "1 s", "attempts_retention": "1 s"}') FROM vtq._queue"#).await;
    let rows = async || pair.new.query_one(REPLICATED_ROWS, &[]).await.unwrap().get::<_, String>(0);
    let (before, partitions) =
        (rows().await, "SELECT count(*) FROM pg_inherits WHERE inhparent = 'vtq.q_archive'::regclass");
    let maintain = "SELECT count(*) FROM vtq._queue WHERE vtq.maintain(queue) ? 'errors'";

    assert_eq!(number(&pair.new, maintain).await, 0);
    vtq.migrate().await.unwrap();

    assert_eq!(rows().await, before);
    assert!(number(&pair.new, partitions).await >= 2);

    // A disabled subscription can continue, so only dropping it completes a cutover.
    run(&pair.new, "ALTER SUBSCRIPTION copy DISABLE; UPDATE vtq._queue SET maintained_at = '2020-01-01'")
        .await;
    run(&pair.new, maintain).await;
    let finding =
        async || vtq.doctor(&[]).await.unwrap().into_iter().find(|one| one.code == "maintenance.subscribed");
    let remedy = finding().await.unwrap().remedy.unwrap();
    run(&pair.new, "ALTER SUBSCRIPTION copy SET (slot_name = NONE)").await;
    run(&pair.new, remedy.split_once(": ").unwrap().1).await;
    vtq.migrate().await.unwrap();
    run(&pair.new, maintain).await;
    assert!(finding().await.is_none());
    assert_eq!(number(&pair.new, "SELECT last_id FROM vtq._released_name WHERE name = 'drafts'").await, 1);
}

/// Each queue's highest ID is stored in a different way.
const QUEUES: [&str; 9] =
    ["queued", "dead", "archived", "taken", "result", "removed", "followed", "scheduled", "legacy"];

/// Draws a value from every sequence, and notes it in `public.issued`.
const USE_EVERY_FEATURE: &str = r#"
    CREATE FUNCTION pg_temp.note(kind text, id bigint) RETURNS bigint LANGUAGE sql
        AS 'INSERT INTO public.issued VALUES ($1, $2) RETURNING id';
    SELECT pg_temp.note(q, vtq.send(q, '1')) FROM unnest('{queued,dead,archived,removed,legacy}'::text[]) AS q;
    SELECT pg_temp.note('taken', vtq.send('taken', '1', unique_key => random()::text, unique_for => '1 day'));
    SELECT vtq.request_result('result', pg_temp.note('result', vtq.send('result', '1')));
    SELECT vtq.batch_seal(pg_temp.note('batch', vtq.batch_create(on_end => '{"queue": "followed", "message": 1}')));
    SELECT vtq.schedule_add(n, '@yearly', 'scheduled', '1') FROM concat('s', current_database()) AS n;
    SELECT pg_temp.note('revision', revision), pg_temp.note('scheduled', vtq.schedule_run(name))
    FROM vtq._schedule WHERE name = 's' || current_database();
    SELECT pg_temp.note('followed', msg_id) FROM vtq.followed;
    SELECT vtq.create_token(current_database(), '{send}');
    SELECT pg_temp.note('audit', id) FROM vtq._audit ORDER BY ctid DESC LIMIT 1;
    SELECT pg_temp.note('worker', worker_no) FROM vtq._worker_heartbeat(current_database(), 'h', 1, '0.2.0', '{queued}', '0', 0);
    SELECT vtq.dead_letter('dead', msg_id, read_ct) FROM vtq.read('dead');
    SELECT vtq.cancel_all('removed', '{}');
    SELECT pgmq.archive('legacy', msg_id) FROM pgmq.read('legacy', 30, 1);
    SELECT vtq.ack_one(q, r.msg_id, r.read_ct)
    FROM unnest('{archived,taken,result,followed,scheduled}'::text[]) AS q, vtq.read(q) AS r"#;

/// A message that leaves no trace.
const DELETE_A_MESSAGE: &str = "INSERT INTO public.issued SELECT 'deleted', vtq.send('deleted', '1');
    SELECT vtq.ack_one('deleted', msg_id, read_ct) FROM vtq.read('deleted')";

/// Performs the manual's steps up to the switchover.
async fn replicated() -> Pair {
    let pair = Pair::start().await;
    pair.vtq("old").await.migrate_with_pgmq().await.unwrap();
    run(&pair.old, "CREATE TABLE public.issued (kind text, id bigint, PRIMARY KEY (kind, id)); SELECT pgmq.create('legacy')").await;
    for queue in QUEUES.into_iter().chain(["deleted"]) {
        let on_ack = if ["archived", "scheduled"].contains(&queue) { "archive" } else { "delete" };
        run(
            &pair.old,
            &format!(
                r#"SELECT vtq.create_queue('{queue}'), vtq.set_queue('{queue}', '{{"on_ack": "{on_ack}"}}')"#
            ),
        )
        .await;
    }
    run(&pair.old, r#"SELECT vtq.set_defaults('{"auto_ddl": false}')"#).await;
    pair.shell(r#"pg_dump "$OLD_URL" | psql -Xq "$NEW_URL""#);
    pair.subscribe().await;
    run(&pair.old, &format!("{USE_EVERY_FEATURE}; {DELETE_A_MESSAGE}")).await;
    pair.catch_up().await;
    run(&pair.new, "ALTER SUBSCRIPTION copy DISABLE").await;
    pair
}

async fn sequences_behind(pair: &Pair) -> Vec<String> {
    let findings = pair.vtq("new").await.doctor(&[]).await.unwrap();
    findings
        .into_iter()
        .filter(|one| one.severity == Severity::Error && one.object.starts_with("sequence "))
        .map(|one| one.object)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn cutover_of_the_manual_uses_no_id_twice() {
    let pair = replicated().await;

    let command = MANUAL.split("```").find(|block| block.contains("pg_sequences")).unwrap();
    pair.shell(command.trim_start_matches("console").trim().trim_start_matches("$ "));
    assert_eq!(pair.vtq("new").await.migrate().await.unwrap().remarks, [""; 0]);

    // The primary key of `issued` rejects a repeated ID.
    run(&pair.new, &format!("{USE_EVERY_FEATURE}; {DELETE_A_MESSAGE}")).await;
    assert_eq!(number(&pair.new, "SELECT count(*) FROM public.issued").await, 2 * (QUEUES.len() as i64 + 5));
}

#[tokio::test(flavor = "multi_thread")]
async fn migrate_advances_every_sequence_past_the_stored_values_if_none_was_copied() {
    let pair = replicated().await;
    let behind = sequences_behind(&pair).await;
    assert_eq!(behind.len(), QUEUES.len() + 4, "{behind:?}");

    let remarks = pair.vtq("new").await.migrate().await.unwrap().remarks;

    assert_eq!((remarks.len(), sequences_behind(&pair).await.len()), (QUEUES.len() + 4, 0), "{remarks:#?}");
    run(&pair.new, USE_EVERY_FEATURE).await;
}
