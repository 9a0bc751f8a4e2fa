//! The counters of index scans, on a server whose old functions return 0 for an index, as PostgreSQL 20 does.

use crate::sql::session::Session;

const MAY_HIDE: &str = "SELECT vtq._may_hide_rows('t', 'public.t WHERE id = $1', ";

/// A session whose snapshot hides the row 2 of table `t`.
async fn with_hidden_row(server: &str) -> Session {
    let s = Session::new().await;
    s.run("CREATE TABLE t (id integer PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    s.rewrite("_entries_read", "pg_stat_get_xact_tuples_returned(index)", "0").await;
    s.rewrite(
        "_dead_entries_read",
        "pg_stat_get_xact_tuples_fetched(index)",
        "pg_stat_get_xact_tuples_returned(index)",
    )
    .await;
    s.run(server).await;
    s.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    s.another().await.run("INSERT INTO t VALUES (2)").await;
    s
}

#[tokio::test]
async fn counters_that_stand_still_prove_nothing() {
    let s = with_hidden_row("SELECT").await;

    assert!(s.value::<bool>(&format!("{MAY_HIDE} 2)")).await);
}

#[tokio::test]
async fn functions_for_indexes_are_used_where_they_exist() {
    let functions = ["returned", "fetched"].map(|counter| {
        format!(
            "CREATE FUNCTION pg_catalog.pg_stat_get_xact_idx_tuples_{counter}(oid) RETURNS bigint
            LANGUAGE sql AS 'SELECT pg_stat_get_xact_tuples_{counter}($1)';"
        )
    });
    let s = with_hidden_row(&functions.concat()).await;

    assert!(!s.value::<bool>(&format!("{MAY_HIDE} 1)")).await);
    assert!(s.value::<bool>(&format!("{MAY_HIDE} 2)")).await);
}
