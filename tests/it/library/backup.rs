//! Dumps and restores with PostgreSQL's own programs. `model/combined` restores at random points of its histories.

use std::process::Command;

use tokio_postgres::Client;
use vtq::Vtq;
use vtq::admin::Severity;
use vtq_dev::Cluster;
use vtq_tests::{connect, own_cluster};

use super::dumps::{RELEASE_0_2_0, restore};

const MANUAL: &str = include_str!("../../../docs/manual/backups.md");

/// Runs a command line with the server's programs, in a directory that is removed with the server.
pub(crate) fn shell(cluster: &Cluster, variables: &[(&str, String)], line: &str) {
    let programs = cluster.program("psql");
    let path = format!("{}:{}", programs.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("sh");
    command.args(["-ec", line]).current_dir(cluster.socket_dir()).env("PATH", path).envs(variables.to_vec());
    let output = command.output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{line}\n{output:?}");
}

/// Batch 1 is open and has no member left. Batch 2 has a success, and a retried dead letter. Batch 3 has a dead letter.
const BATCHES: &str = r#"
    SELECT vtq.create_queue(q, '{"on_ack": "delete"}') FROM unnest('{emptied,retried,dead,follow_ups}'::text[]) AS q;
    CREATE TABLE public.batch AS
    SELECT q, vtq.batch_create(on_success => jsonb_build_object('queue', 'follow_ups', 'payload', q)) AS id
    FROM unnest('{emptied,retried,dead}'::text[]) AS q;
    SELECT vtq.send(q, '1', jsonb_build_object('vtq_batch_id', id)) FROM public.batch, generate_series(1, 2);
    SELECT vtq.ack_one(q, r.msg_id, r.read_ct) FROM public.batch, vtq.read(q) AS r;
    SELECT vtq.ack_one('emptied', msg_id, read_ct) FROM vtq.read('emptied');
    SELECT vtq.dead_letter(q, r.msg_id, r.read_ct) FROM unnest('{retried,dead}'::text[]) AS q, vtq.read(q) AS r;
    SELECT vtq.redrive_all('retried'); SELECT vtq.batch_seal(id) FROM public.batch WHERE q <> 'emptied'"#;

const FINISH: &str = "
    SELECT vtq.redrive_all('dead');
    SELECT vtq.ack_one(q, r.msg_id, r.read_ct) FROM public.batch, vtq.read(q, qty => 9) AS r;
    SELECT vtq.batch_seal(id) FROM public.batch; SELECT vtq.batch_finish()";

/// Copies the database `postgres` to a new one and migrates that. Returns the remarks too.
async fn copy(cluster: &Cluster, name: &str, dump_options: &str) -> (Client, Vtq, Vec<String>) {
    let urls = [("OLD", cluster.url()), ("NEW", cluster.url_for(name))];
    let line = format!(
        r#"psql -Xq "$OLD" -c 'CREATE DATABASE {name}'; pg_dump {dump_options} "$OLD" | psql -Xq -o /dev/null "$NEW""#
    );
    shell(cluster, &urls, &line);
    let vtq = Vtq::connect(&urls[1].1).await.unwrap();
    let remarks = vtq.migrate().await.unwrap().remarks;
    (connect(&urls[1].1).await, vtq, remarks)
}

async fn successes(client: &Client) -> Vec<String> {
    let rows = client.query("SELECT message #>> '{}' FROM vtq.follow_ups ORDER BY 1", &[]).await.unwrap();
    rows.iter().map(|row| row.get(0)).collect()
}

async fn batch_errors(vtq: &Vtq) -> Vec<String> {
    let findings = vtq.doctor(&[]).await.unwrap().into_iter();
    let errors = findings.filter(|one| one.severity == Severity::Error && one.code.starts_with("batch."));
    errors.map(|one| format!("{} {}", one.code, one.object)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_restore_loses_no_success_and_an_incomplete_one_invents_none() {
    let cluster = own_cluster(|builder| builder);
    vtq_tests::install(&cluster.url()).await;
    connect(&cluster.url()).await.batch_execute(BATCHES).await.unwrap();

    let (client, vtq, remarks) = copy(&cluster, "complete", "").await;
    assert_eq!((remarks, batch_errors(&vtq).await), (vec![], vec![]));
    client.batch_execute(FINISH).await.unwrap();
    assert_eq!(successes(&client).await, ["dead", "emptied", "retried"]);

    let omitted = "--exclude-table-data 'vtq.(emptied|retried|dead_dlq)'";
    let (client, vtq, remarks) = copy(&cluster, "incomplete", omitted).await;
    assert!(remarks[0].starts_with("batch 2 and 1 more: the outcome of 1 member is unknown"), "{remarks:?}");
    client.batch_execute(FINISH).await.unwrap();
    assert_eq!(successes(&client).await, ["emptied"]);
    assert_eq!(batch_errors(&vtq).await, ["batch.members_missing batch 2 and 1 more"]);
}

/// Release 0.2.0 recorded no successes. Only a table that the dump left empty raises a doubt.
#[tokio::test(flavor = "multi_thread")]
async fn batches_of_the_previous_release_get_their_records_in_the_upgrade() {
    let cluster = own_cluster(|builder| builder);
    restore(&connect(&cluster.url()).await, RELEASE_0_2_0).await;
    connect(&cluster.url()).await.batch_execute(BATCHES).await.unwrap();

    let (client, vtq, _) = copy(&cluster, "old", "").await;
    client.batch_execute(FINISH).await.unwrap();
    assert_eq!(successes(&client).await, ["dead"]);
    assert_eq!(batch_errors(&vtq).await.len(), 1);
    client.batch_execute("SELECT vtq.batch_resolve(id, 'succeeded') FROM public.batch").await.unwrap();
    assert_eq!(successes(&client).await, ["dead", "emptied", "retried"]);

    Vtq::connect(&cluster.url()).await.unwrap().migrate().await.unwrap();
    let (client, vtq, remarks) = copy(&cluster, "upgraded", "").await;
    assert_eq!((remarks, batch_errors(&vtq).await), (vec![], vec![]));
    client.batch_execute(FINISH).await.unwrap();
    assert_eq!(successes(&client).await, ["dead", "emptied", "retried"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_of_the_manual_replaces_an_existing_database() {
    let cluster = own_cluster(|builder| builder);
    let (vtq, client) = (Vtq::connect(&cluster.url()).await.unwrap(), connect(&cluster.url()).await);
    vtq.migrate_with_pgmq().await.unwrap();
    client
        .batch_execute("SELECT pgmq.create('q'), vtq.send('q', '1'); CREATE TABLE purchase AS SELECT 1")
        .await
        .unwrap();
    let url = [("DATABASE_URL", cluster.url())];
    shell(&cluster, &url, r#"pg_dump -Fc -f shop.dump "$DATABASE_URL""#);
    client
        .batch_execute("SELECT vtq.create_queue('later'), vtq.send('q', '2'); TRUNCATE purchase")
        .await
        .unwrap();

    let commands = MANUAL.split("```").find(|block| block.contains("$ pg_restore")).unwrap();
    let commands = commands.trim_start_matches("console").replace("\n$ ", "\n");
    shell(&cluster, &url, &commands.replace("vtq CASCADE", "vtq, pgmq CASCADE"));

    assert_eq!(vtq.migrate().await.unwrap().remarks, [""; 0]);
    let counts = "SELECT ARRAY[(SELECT count(*) FROM vtq._queue), (SELECT count(*) FROM vtq.q), (SELECT count(*) FROM purchase)]";
    assert_eq!(client.query_one(counts, &[]).await.unwrap().get::<_, Vec<i64>>(0), [1, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_only_dump_works_after_a_migration_and_its_error_says_so() {
    let cluster = own_cluster(|builder| builder);
    vtq_tests::install(&cluster.url()).await;
    let client = connect(&cluster.url()).await;
    client.batch_execute("SELECT vtq.create_queue('orders')").await.unwrap();
    let recipe = "--schema-only --exclude-schema=vtq";
    assert!(MANUAL.contains(recipe));

    let (without, ..) = copy(&cluster, "excluded", recipe).await;
    let (with, ..) = copy(&cluster, "included", "--schema-only").await;

    without.batch_execute("SELECT vtq.create_queue('orders'); SELECT vtq.send('orders', '1')").await.unwrap();
    with.batch_execute("SELECT vtq.send('orders', '1')").await.unwrap();
    client.batch_execute("TRUNCATE vtq._queue, vtq._migration").await.unwrap();
    for call in ["send('orders', '1')", r#"enqueue('{"queue": "orders", "payload": 1}')"#, "read('orders')"] {
        let error = client.batch_execute(&format!("SELECT vtq.{call}")).await.unwrap_err();
        assert!(error.as_db_error().unwrap().message().ends_with("run vtq migrate"), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn psql_runs_the_upgrade_script() {
    let cluster = own_cluster(|builder| builder);
    restore(&connect(&cluster.url()).await, RELEASE_0_2_0).await;
    let script = Vtq::upgrade_sql("0.2.0", &vtq::admin::MigrateOptions::new()).unwrap();
    std::fs::write(cluster.socket_dir().join("upgrade.sql"), script).unwrap();

    shell(&cluster, &[("URL", cluster.url())], r#"psql "$URL" -X -v ON_ERROR_STOP=1 -f upgrade.sql"#);

    assert!(!Vtq::connect(&cluster.url()).await.unwrap().migrate().await.unwrap().installed_functions);
}
