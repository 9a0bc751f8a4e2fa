//! `plpgsql_check` accepts the files of `sql/per_queue/`, and all others that `.ci/sql-unchecked` does not list.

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

/// Returns the names of the shared functions that a file defines, or the files below a folder.
fn function_names(path: &Path, unchecked: &str) -> Vec<String> {
    if unchecked.lines().chain(["migrations", "per_queue"]).any(|listed| path.ends_with(listed)) {
        return Vec::new();
    }
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|entry| function_names(&entry.unwrap().path(), unchecked)).collect();
    }
    let text = fs::read_to_string(path).unwrap();
    let heads = text.lines().filter_map(|line| line.strip_prefix("CREATE OR REPLACE FUNCTION "));
    heads.map(|head| head.split('(').next().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn shared_functions_have_no_errors() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let names =
        function_names(&root.join("sql"), &fs::read_to_string(root.join(".ci/sql-unchecked")).unwrap());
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
        WHERE l.lanname = 'plpgsql' AND format('%s.%s', p.pronamespace::regnamespace, p.proname) = ANY ($1)";
    let checked = client.query(errors, &[&names]).await.unwrap();

    assert!(checked.len() > 30, "{names:?}");
    let errors: Vec<String> = checked.iter().flat_map(|row| row.get::<_, Vec<String>>(0)).collect();
    assert_eq!(errors, Vec::<String>::new());
}
