//! `plpgsql_check` accepts the PL/pgSQL functions.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use vtq::Vtq;
use vtq_tests::TestDb;

fn per_queue_files() -> Vec<PathBuf> {
    let sql = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sql");
    let folders = ["per_queue", "pgmq/per_queue"].map(|folder| fs::read_dir(sql.join(folder)).unwrap());
    folders.into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

#[tokio::test]
async fn per_queue_files_run_unchanged_in_psql_and_have_no_errors() {
    let db = TestDb::new().await;
    let client = db.client().await;
    client.batch_execute(&Vtq::pgmq_sql()).await.unwrap();
    client
        .batch_execute("CREATE EXTENSION plpgsql_check")
        .await
        .expect("plpgsql_check: apt-get install postgresql-RELEASE-plpgsql-check");
    let tables = r#"
        SELECT vtq._create_live('QUEUE', false), vtq._create_dlq('QUEUE'), vtq._create_attempts('QUEUE'),
            vtq._create_archive('QUEUE'), vtq._create_front('QUEUE');
        SELECT pgmq.create('q');
        CREATE TABLE pgmq."a_QUEUE" (LIKE pgmq.a_q);
        CREATE TABLE pgmq."q_QUEUE" (LIKE pgmq.q_q)"#;
    client.batch_execute(tables).await.unwrap();
    let files = per_queue_files();

    for file in &files {
        let psql = ["--no-psqlrc", "--set=ON_ERROR_STOP=1", db.url(), "--file"];
        let output = Command::new("psql").args(psql).arg(file).output().expect("psql");
        assert!(output.status.success(), "{}: {}", file.display(), String::from_utf8_lossy(&output.stderr));
    }

    let errors = "
        SELECT ARRAY(
            SELECT format('%s, line %s: %s', p.proname, c.lineno, c.message)
            FROM plpgsql_check_function_tb(p.oid, fatal_errors => false) AS c
            WHERE c.level = 'error'
        )
        FROM pg_proc AS p WHERE p.proname ~ 'QUEUE'";
    let checked = client.query(errors, &[]).await.unwrap();
    assert_eq!(checked.len(), files.len());
    let errors: Vec<String> = checked.iter().flat_map(|row| row.get::<_, Vec<String>>(0)).collect();
    assert_eq!(errors, Vec::<String>::new());
}

/// The checker cannot follow these functions.
const UNCHECKED: [&str; 9] = [
    // Their tables exist only in a shard, or on Citus.
    "_become_shard",
    "_open_shard",
    "_pin_keys",
    "shard",
    "shard_of",
    "_doctor_citus",
    // They pass a VARIADIC array to format().
    "_expire_forwarding",
    "_expire_steps",
    // Its trigger is not on a queue's table.
    "_replace_migration_record",
];

#[tokio::test]
async fn shared_functions_have_no_errors() {
    let db = TestDb::new().await;
    let client = db.client().await;
    client
        .batch_execute(&format!(
            "{}; CREATE EXTENSION plpgsql_check; SELECT pgmq.create('q')",
            Vtq::pgmq_sql()
        ))
        .await
        .unwrap();

    // 55000: the checker cannot know the fields of a record that is an argument, or the result of dynamic SQL.
    // The schema vtq_citus exists only on Citus.
    let errors = "
        SELECT ARRAY(
            SELECT format('%s, line %s: %s', p.proname, c.lineno, c.message)
            FROM plpgsql_check_function_tb(
                p.oid, coalesce(t.relation, 0), fatal_errors => false, oldtable => t.old_rows, newtable => t.new_rows
            ) AS c
            WHERE c.level = 'error' AND c.sqlstate <> '55000' AND c.message !~ 'vtq_citus'
        )
        FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang
        LEFT JOIN (VALUES ('vtq.q'::regclass, 'old_rows'::name, 'new_rows'::name)) AS t (relation, old_rows, new_rows)
            ON p.prorettype = 'trigger'::regtype
        WHERE l.lanname = 'plpgsql' AND p.pronamespace IN ('vtq'::regnamespace, 'pgmq'::regnamespace)
            AND p.proname::text <> ALL ($1)";
    let checked = client.query(errors, &[&UNCHECKED.as_slice()]).await.unwrap();

    assert!(checked.len() > 500, "{}", checked.len());
    let errors: Vec<String> = checked.iter().flat_map(|row| row.get::<_, Vec<String>>(0)).collect();
    assert_eq!(errors, Vec::<String>::new());
}
