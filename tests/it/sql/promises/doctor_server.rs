//! `vtq.doctor` on what lies around the queues: settings, connections, old transactions, locks, rights.

use vtq_tests::wait_until;

use crate::sql::findings::{LIMIT, found, is_reported, only, remedy};
use crate::sql::role::Role;
use crate::sql::session::Session;

#[tokio::test]
async fn unsafe_setting_is_reported_with_its_origin() {
    let s = Session::new().await;
    let database = s.database();
    s.run(&format!("ALTER DATABASE {database} SET synchronous_commit = off")).await;
    let later = s.another().await;

    let found_now = found(&later).await;
    let line = only(&found_now);

    assert!(
        line.starts_with("warning setting synchronous_commit: it is off, so a server crash loses"),
        "{line}"
    );
    assert_eq!(remedy(line), format!("ALTER DATABASE {database} RESET synchronous_commit;"));
    later.run(remedy(line)).await;
    assert_eq!(found(&s.another().await).await, Vec::<String>::new());
}

#[tokio::test]
async fn read_only_database_can_be_checked() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("ALTER DATABASE {} SET default_transaction_read_only = on", s.database())).await;

    let found = found(&s.another().await).await;

    assert!(
        only(&found).starts_with("error setting default_transaction_read_only: it is on, so sessions"),
        "{found:?}"
    );
}

/// As on the servers of hosts, where nobody is superuser: those of the tests run with both settings off.
#[tokio::test]
async fn unprivileged_role_is_referred_to_the_administrator() {
    let s = Session::new().await;
    let role = Role::create(&s, "plain").await;
    s.run(&format!("GRANT USAGE ON SCHEMA vtq TO {0}; GRANT SELECT ON vtq._queue TO {0}", role.name())).await;
    s.run(&format!("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO {}", role.name())).await;
    let remedies = "SELECT concat_ws(' ', severity, object, remedy) FROM vtq.doctor()
        WHERE object IN ('setting fsync', 'setting full_page_writes') ORDER BY object";
    let of_a_superuser: Vec<String> = s.values(remedies).await;

    s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    let of_the_role: Vec<String> = s.values(remedies).await;

    assert!(of_a_superuser[0].starts_with("error setting fsync "), "{of_a_superuser:?}");
    assert_eq!(of_the_role.len(), of_a_superuser.len());
    for (line, name) in of_the_role.iter().zip(["fsync", "full_page_writes"]) {
        assert_eq!(
            *line,
            format!("warning setting {name} Ask the administrator of the server to set {name} = on")
        );
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn approaching_wraparound_is_reported() {
    let s = Session::new().await;
    let aged = |millions: i64| {
        format!(
            "UPDATE pg_database SET datfrozenxid
                = ((pg_current_xact_id()::text::bigint - {millions} * 1000000 + 4294967296) % 4294967296)::text::xid
            WHERE datname = current_database()"
        )
    };

    // Never committed, so that nobody else sees it.
    s.run(&format!("BEGIN; {}", aged(1200))).await;
    let early = found(&s).await;
    s.run(&aged(1900)).await;
    let late = found(&s).await;
    s.run("ROLLBACK").await;

    let start = format!("database {}: its oldest row is", s.database());
    assert!(only(&early).starts_with(&format!("warning {start} 1200 million")), "{early:?}");
    assert!(only(&late).starts_with(&format!("error {start} 1900 million")), "{late:?}");
}

#[tokio::test]
async fn transaction_that_blocks_vacuum_is_reported_with_the_affected_queue() {
    let s = Session::with_queue("{}").await;
    let other = s.another().await;
    other.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
    let pid: i32 = other.value("SELECT pg_backend_pid()").await;
    s.run("INSERT INTO vtq.q (message) SELECT '1' FROM generate_series(1, 15000)").await;
    s.run("DELETE FROM vtq.q").await;
    s.run("VACUUM vtq.q").await;
    let session = format!(" session {pid}: ");
    let is_named = async || found(&s).await.iter().any(|line| line.contains(&session));
    wait_until(LIMIT, "the transaction to be reported", is_named).await;

    let found_now = found(&s).await;
    let line = only(&found_now);

    assert!(is_reported(&s, "vacuum.blocked").await);
    // It becomes a warning after a minute.
    assert!(line.starts_with(&format!("note session {pid}: role ")), "{line}");
    assert!(line.contains("idle in transaction, has a transaction open for "), "{line}");
    assert!(line.contains(": vtq.q has ") && line.contains(" dead rows in "), "{line}");
    s.run(remedy(line)).await;
    let is_gone = async || found(&s).await.is_empty();
    wait_until(LIMIT, "the session to be gone", is_gone).await;
}

/// A role that is not told which process is what sees a vacuum as a session like any other.
#[tokio::test]
async fn running_vacuum_is_not_reported_as_blocking_vacuum() {
    let s = Session::with_queue("{}").await;
    s.run("ALTER TABLE vtq.q SET (autovacuum_enabled = off)").await;
    s.run("INSERT INTO vtq.q (message) SELECT '1' FROM generate_series(1, 15000)").await;
    s.run("DELETE FROM vtq.q").await;
    let cleaner = s.another().await;
    let pid: i32 = cleaner.value("SELECT pg_backend_pid()").await;
    cleaner.run("SET vacuum_cost_delay = 100; SET vacuum_cost_limit = 1").await;
    let cleaning = tokio::spawn(async move { cleaner.client.batch_execute("VACUUM vtq.q").await });
    // Its transaction is old enough to be found, and the dead rows are counted.
    let is_seen = format!(
        "SELECT pg_stat_get_dead_tuples('vtq.q'::regclass) > 10000 AND EXISTS (
            SELECT FROM pg_stat_activity AS a
            WHERE a.pid = {pid} AND a.xact_start < clock_timestamp() - interval '1.1 s' AND a.backend_xmin IS NOT NULL
        )"
    );
    wait_until(LIMIT, "the vacuum to be a second old", async || s.value(&is_seen).await).await;

    let found = found(&s).await;

    assert!(!found.iter().any(|line| line.contains(&format!("session {pid}:"))), "{found:?}");
    s.run(&format!("SELECT pg_terminate_backend({pid})")).await;
    cleaning.await.unwrap().unwrap_err();
}

#[tokio::test]
async fn session_that_locks_a_queue_is_reported_without_waiting_for_it() {
    let s = Session::with_queue("{}").await;
    let (holder, waiter) = (s.another().await, s.another().await);
    holder.run("BEGIN; LOCK TABLE vtq.q IN ACCESS EXCLUSIVE MODE").await;
    let pid: i32 = holder.value("SELECT pg_backend_pid()").await;
    let waiting = tokio::spawn(async move { waiter.send().await });

    let blamed = format!("error session {pid}: ");
    let is_blamed = async || found(&s).await.iter().any(|line| line.starts_with(&blamed));
    wait_until(LIMIT, "the holder to be blamed", is_blamed).await;
    let found_now = found(&s).await;

    assert_eq!(found_now.len(), 2, "{found_now:?}");
    assert!(found_now[0].contains("it holds AccessExclusiveLock on vtq.q"), "{found_now:?}");
    assert!(found_now[0].contains("it blocks 1 session on vtq.q, the first for "), "{found_now:?}");
    assert!(
        found_now[1].starts_with(
            "warning queue q: it is unreadable, so its health could not be checked: another session has"
        ),
        "{found_now:?}"
    );
    s.run(remedy(&found_now[0])).await;
    assert_eq!(waiting.await.unwrap(), 1);
}

#[tokio::test]
async fn session_that_locks_the_catalog_is_reported() {
    let s = Session::with_queue("{}").await;
    let holder = s.another().await;
    holder.run("BEGIN; LOCK TABLE vtq._queue IN ACCESS EXCLUSIVE MODE").await;
    let pid: i32 = holder.value("SELECT pg_backend_pid()").await;

    let blamed = format!("warning session {pid}: ");
    let is_blamed = async || found(&s).await.iter().any(|line| line.starts_with(&blamed));
    wait_until(LIMIT, "the holder to be blamed", is_blamed).await;

    let found = found(&s).await;
    assert!(
        found[0].starts_with("error table vtq._queue: another session has an exclusive lock on it"),
        "{found:?}"
    );
}

#[tokio::test]
async fn session_that_blocks_others_on_a_row_is_reported() {
    let s = Session::with_queue("{}").await;
    let (holder, waiter) = (s.another().await, s.another().await);
    s.send().await;
    s.read(1).await;
    holder.run("BEGIN; SELECT FROM vtq.q FOR UPDATE").await;
    let pid: i32 = holder.value("SELECT pg_backend_pid()").await;
    let waiting =
        tokio::spawn(async move { waiter.values::<i64>("SELECT vtq.ack('q', '{1}', '{1}')").await });

    until_stuck(&s, 1).await;
    let found_now = found(&s).await;

    assert!(only(&found_now).starts_with(&format!("error session {pid}: ")), "{found_now:?}");
    assert!(found_now[0].contains("it blocks 1 session on vtq.q"), "{found_now:?}");
    holder.run("ROLLBACK").await;
    assert_eq!(waiting.await.unwrap(), [1]);
}

/// Waits until this many sessions of the test's database have waited for a lock for more than a second.
async fn until_stuck(s: &Session, sessions: i64) {
    let stuck = "SELECT count(*) FROM pg_locks AS l JOIN pg_stat_activity AS a USING (pid)
        WHERE a.datname = current_database() AND l.waitstart < clock_timestamp() - interval '1.1 s'";
    wait_until(LIMIT, "sessions to be stuck", async || s.value::<i64>(stuck).await == sessions).await;
}

#[tokio::test]
async fn lock_on_an_application_row_is_reported_only_if_it_blocks_a_queue() {
    let s = Session::with_queue("{}").await;
    s.run("CREATE TABLE public.account (id integer PRIMARY KEY); INSERT INTO public.account VALUES (1), (2)")
        .await;
    s.send().await;
    let (holder, sender, second, worker) =
        (s.another().await, s.another().await, s.another().await, s.another().await);
    // Both have to do with the queue, and wait for each other elsewhere.
    holder.run("BEGIN; SELECT vtq.send('q', '2'); SELECT FROM public.account WHERE id = 1 FOR UPDATE").await;
    let pid: i32 = holder.value("SELECT pg_backend_pid()").await;
    sender.run("BEGIN; SELECT vtq.send('q', '3'); SELECT FROM vtq.q WHERE msg_id = 1 FOR UPDATE").await;
    let update = "UPDATE public.account SET id = 3 WHERE id = 1";
    let waiting = tokio::spawn(async move { sender.run(update).await });
    until_stuck(&s, 1).await;
    second.run("BEGIN; SELECT vtq.send('q', '4')").await;
    let behind = tokio::spawn(async move { second.run(update).await });
    until_stuck(&s, 2).await;
    let blames =
        async || found(&s).await.into_iter().filter(|line| line.starts_with("error session ")).collect();
    let elsewhere: Vec<String> = blames().await;

    let cancelling =
        tokio::spawn(async move { worker.run("UPDATE vtq.q SET priority = 1 WHERE msg_id = 1").await });
    until_stuck(&s, 3).await;
    let here: Vec<String> = blames().await;

    assert_eq!(elsewhere, Vec::<String>::new());
    assert!(only(&here).starts_with(&format!("error session {pid}: ")), "{here:?}");
    holder.run("ROLLBACK").await;
    waiting.await.unwrap();
    behind.await.unwrap();
    cancelling.await.unwrap();
}

#[tokio::test]
async fn session_with_an_uncommitted_unique_key_is_reported() {
    let s = Session::with_queue("{}").await;
    let (holder, sender) = (s.another().await, s.another().await);
    let send = "SELECT vtq.send('q', '1', unique_key => 'k')";
    holder.run(&format!("BEGIN; {send}")).await;
    let pid: i32 = holder.value("SELECT pg_backend_pid()").await;
    let waiting = tokio::spawn(async move { sender.run(send).await });
    until_stuck(&s, 1).await;

    let found = found(&s).await;

    assert!(found[0].starts_with(&format!("error session {pid}: ")), "{found:?}");
    assert!(found[0].contains("it blocks 1 session on vtq.q"), "{found:?}");
    holder.run("ROLLBACK").await;
    waiting.await.unwrap();
}

#[tokio::test]
async fn role_with_column_privileges_is_not_reported() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "counter").await;
    s.run(&format!("GRANT SELECT (msg_id, ready_at) ON vtq.q TO {}", role.name())).await;

    assert_eq!(found(&s).await, Vec::<String>::new());
    role.drop(&s).await;
}

#[tokio::test]
async fn checks_that_a_role_cannot_run_are_reported() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "producer").await;
    s.run(&format!("SELECT vtq.grant('q', '{}', 'send')", role.name())).await;
    s.run("SELECT vtq.send('q', '1')").await;
    s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;

    let found_now = found(&s).await;
    let skipped = found_now
        .iter()
        .filter(|line| line.starts_with("warning ") && line.contains(" could not be completed: "));

    assert_eq!((skipped.count(), found_now.len()), (4, 5), "{found_now:#?}");
    assert!(found_now[4].starts_with("warning queue q: it is unreadable"), "{found_now:#?}");
    s.run("RESET SESSION AUTHORIZATION").await;
    s.run(remedy(found_now.last().unwrap())).await;
    s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    assert!(only(&found(&s).await).starts_with("warning queue q: no worker is running"));
    role.drop(&s).await;
}

#[tokio::test]
async fn privileges_lost_with_a_recreated_table_are_reported() {
    let s = Session::with_queue("{}").await;
    let mut roles = Vec::new();
    for purpose in ["operate", "read", "send", "send_unique", "work"] {
        let role = Role::create(&s, purpose).await;
        s.run(&format!("SELECT vtq.grant('q', '{}', '{purpose}')", role.name())).await;
        roles.push(role);
    }
    assert_eq!(found(&s).await, Vec::<String>::new());
    s.run("DROP TABLE vtq.q_dlq; SELECT vtq.create_queue('q')").await;

    let found_now = found(&s).await;

    let starts = [("warning", &roles[0]), ("warning", &roles[4]), ("note", &roles[1])];
    assert_eq!(found_now.len(), starts.len(), "{found_now:#?}");
    for (line, (severity, role)) in found_now.iter().zip(starts) {
        assert!(line.starts_with(&format!("{severity} role {}: it may ", role.name())), "{line}");
        s.run(remedy(line)).await;
    }
    assert_eq!(found(&s).await, Vec::<String>::new());
    for role in roles {
        role.drop(&s).await;
    }
}
