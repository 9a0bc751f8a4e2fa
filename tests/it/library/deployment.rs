//! What a deployment does to a database: several replicas at once, many queues, and a machine that freezes.

use std::sync::mpsc;
use std::thread;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use vtq::admin::{Purpose, SchemaState};
use vtq::{QueueOptions, Vtq};
use vtq_tests::wait_until;

use super::dumps::{FORMAT_3, FORMAT_12, RELEASE_0_2_0, restore};
use super::online::{LIMIT, restored, state};
use crate::sql::role::Role;
use crate::sql::session::Session;

#[tokio::test(flavor = "multi_thread")]
async fn replicas_migrate_create_and_grant_at_the_same_time() {
    for s in [Session::empty().await, restored(FORMAT_3).await, restored(RELEASE_0_2_0).await] {
        let role = Role::create(&s, "worker").await;
        let deploy = async |replica: u64| -> vtq::Result<()> {
            let vtq = Vtq::connect(s.url()).await?;
            vtq.migrate().await?;
            for name in ["a", "b"] {
                let queue = vtq.queue(name)?;
                queue.create(&QueueOptions::new()).await?;
                let queues = [queue.name().clone()];
                if replica == 0 {
                    vtq.revoke(&queues, role.name(), false).await?;
                }
                for purpose in [Purpose::Work, Purpose::Batch] {
                    vtq.grant_many(&queues, role.name(), purpose, false).await?;
                }
            }
            Ok(())
        };

        for result in join_all((0..4).map(deploy)).await {
            result.unwrap();
        }

        assert_eq!(s.count(&format!("vtq.grant('b', '{}', 'work', true)", role.name())).await, 0);
        role.drop(&s).await;
    }
}

/// Records the largest number of locks on queues and their functions that any DDL statement sees in its transaction.
const COUNT_LOCKS: &str = "
    CREATE SEQUENCE public.most_queues MINVALUE 0;
    CREATE FUNCTION public.count_locks() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM setval('public.most_queues', greatest(count(DISTINCT n.queue), (SELECT last_value FROM public.most_queues)))
        FROM pg_locks AS l
        CROSS JOIN LATERAL substring(
            coalesce(l.relation::regclass::text, CASE WHEN l.classid = 'pg_proc'::regclass THEN l.objid::regproc::text END),
            'tenant_[0-9]'
        ) AS n (queue)
        WHERE l.pid = pg_backend_pid()
            AND EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE object_identity ~ 'tenant_|^vtq._new$');
    END $$;
    CREATE EVENT TRIGGER count_locks ON ddl_command_end EXECUTE FUNCTION public.count_locks()";

#[tokio::test(flavor = "multi_thread")]
async fn no_transaction_of_a_migration_locks_more_than_one_queue() {
    let s = restored(FORMAT_3).await;
    s.run(&format!("SELECT pgmq.create('tenant_' || n) FROM generate_series(1, 3) AS n; {COUNT_LOCKS}"))
        .await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let lose_catalog = "TRUNCATE vtq._queue, vtq._migration;
        DROP FUNCTION vtq.\"_tenant_1.ack\", vtq.\"_tenant_2.ack\", vtq.\"_tenant_3.ack\"";

    for harm in ["", lose_catalog] {
        s.run(&format!("{harm}; SELECT setval('public.most_queues', 0)")).await;

        vtq.migrate().await.unwrap();

        assert_eq!(s.value::<i64>("SELECT last_value FROM public.most_queues").await, 1, "{harm}");
        assert_eq!(s.count("vtq._queue WHERE NOT vtq._has_current_functions(queue)").await, 0, "{harm}");
    }
}

/// Makes the DDL statement on an object wait until the returned session ends its transaction.
async fn gate(s: &Session, object: &str) -> Session {
    s.run(&format!(
        "CREATE FUNCTION public.gate() RETURNS event_trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN
            PERFORM pg_advisory_xact_lock_shared(7) FROM pg_event_trigger_ddl_commands() WHERE object_identity ~ '{object}';
        END $$;
        CREATE EVENT TRIGGER gate ON ddl_command_end EXECUTE FUNCTION public.gate()"
    ))
    .await;
    let keeper = s.another().await;
    keeper.run("BEGIN; SELECT pg_advisory_xact_lock(7)").await;
    keeper
}

/// Returns the process ID of the session that waits at the gate.
async fn at_gate(s: &Session) -> i32 {
    let waiting = "pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    wait_until(LIMIT, "the gate", async || s.count(waiting).await == 1).await;
    s.value(&format!("SELECT pid FROM {waiting}")).await
}

/// Freezes a migration while the server changes an object. Checks that its locks end, and that it continues afterwards.
async fn freeze_at(s: &Session, object: &str, while_frozen: impl AsyncFnOnce()) {
    let keeper = gate(s, object).await;
    let ((freeze, frozen), (thaw, thawed)) =
        (oneshot::channel::<oneshot::Sender<()>>(), mpsc::channel::<()>());
    let url = s.url().to_owned();
    let machine = thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.spawn(async move {
            frozen.await.unwrap().send(()).unwrap();
            thawed.recv().unwrap();
        });
        runtime.block_on(async { Vtq::connect(&url).await?.migrate().await })
    });
    let pid = at_gate(s).await;
    let (confirm, confirmed) = oneshot::channel();
    freeze.send(confirm).unwrap();
    confirmed.await.unwrap();

    keeper.run("COMMIT").await;

    let locks = format!("pg_locks WHERE pid = {pid} AND locktype <> 'virtualxid'");
    wait_until(LIMIT, "the locks to end", async || s.count(&locks).await == 0).await;
    while_frozen().await;
    thaw.send(()).unwrap();
    tokio::task::spawn_blocking(|| machine.join().unwrap()).await.unwrap().unwrap();
    assert_eq!(state(s).await, SchemaState::Current);
}

#[tokio::test(flavor = "multi_thread")]
async fn change_to_a_table_commits_although_the_migration_is_frozen() {
    let s = restored(FORMAT_3).await;

    let column = "pg_attribute WHERE attrelid = 'vtq.orders_archive'::regclass AND attname = 'worker'";
    freeze_at(&s, "^vtq.orders_archive$", async || assert_eq!(s.count(column).await, 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_ends_the_transaction_of_a_frozen_migration() {
    let s = restored(RELEASE_0_2_0).await;

    freeze_at(&s, "^vtq.ack[(]", async || assert_eq!(s.value::<i32>("SELECT vtq._revision()").await, 8))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_that_stops_between_two_queues_works_and_is_continued() {
    let s = restored(FORMAT_3).await;
    let keeper = gate(&s, "_orders.ack").await;
    let vtq = Vtq::connect(s.url()).await.unwrap();
    let first = tokio::spawn(async move { vtq.migrate().await });
    s.run(&format!("SELECT pg_terminate_backend({})", at_gate(&s).await)).await;
    first.await.unwrap().unwrap_err();
    keeper.run("COMMIT").await;
    let outdated = "vtq._queue WHERE NOT vtq._has_current_functions(queue)";
    assert!(s.count(outdated).await > 0 && state(&s).await == SchemaState::Behind);
    s.run("SELECT vtq.enqueue('{\"queue\": \"orders\", \"payload\": 1}')").await;
    assert!(s.value::<bool>("SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders')").await);
    let batch: i64 = s.value("SELECT vtq.fan_out('orders', '{1,2}')").await;
    let first_member = format!("vtq.orders WHERE batch_id = {batch} LIMIT 1");
    s.run(&format!("SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders', qty => 100) WHERE msg_id = (SELECT msg_id FROM {first_member})")).await;

    let report = Vtq::connect(s.url()).await.unwrap().migrate().await.unwrap();

    assert!(report.installed_functions && report.remarks.is_empty(), "{report:?}");
    assert_eq!((s.count(outdated).await, state(&s).await), (0, SchemaState::Current));
    let records = format!("SELECT vtq._recorded_successes({batch})");
    assert_eq!(s.value::<i64>(&records).await, 1, "the old function's acknowledgement");
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_that_waited_for_a_migration_see_its_changes() {
    let s = restored(FORMAT_12).await;
    let role = Role::create(&s, "worker").await;
    let keeper = gate(&s, "^vtq._lane_floor$").await;
    let connect = async || Vtq::connect(s.url()).await.unwrap();
    let (first, second, granter) = (connect().await, connect().await, connect().await);
    let queue = granter.queue("orders").unwrap();
    let waiting = "pg_locks WHERE locktype = 'advisory' AND NOT granted
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

    let (migrated, migrated_again, granted, ()) = tokio::join!(
        first.migrate(),
        second.migrate(),
        async {
            at_gate(&s).await;
            queue.grant(role.name(), Purpose::Work).await
        },
        async {
            wait_until(LIMIT, "the other sessions", async || s.count(waiting).await == 3).await;
            keeper.run("COMMIT").await;
        },
    );

    let _ = (migrated.unwrap(), migrated_again.unwrap(), granted.unwrap());
    assert_eq!(queue.missing_grants(role.name(), Purpose::Work).await.unwrap(), [""; 0]);
    role.drop(&s).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grant_and_revoke_wait_for_changes_to_queues() {
    let s = Session::empty().await;
    Vtq::connect(s.url()).await.unwrap().migrate().await.unwrap();
    let role = Role::create(&s, "operator").await;
    let grant = format!("SELECT vtq.grant('kept', '{}', 'operate')", role.name());
    let revoke = format!("SELECT vtq.revoke('kept', '{}')", role.name());
    let (changer, granter) = (s.another().await, s.another().await);
    let pid: i32 = granter.value("SELECT pg_backend_pid()").await;
    s.run(&format!("SELECT vtq.create_queue('kept'); {grant}")).await;

    for (change, privileges) in
        [("create_queue('a')", &revoke), ("rename_queue('a', 'b')", &grant), ("drop_queue('b')", &revoke)]
    {
        changer.run(&format!("BEGIN; SELECT vtq.{change}")).await;
        tokio::join!(granter.run(privileges), async {
            let waiting = format!("pg_locks WHERE pid = {pid} AND NOT granted");
            wait_until(LIMIT, change, async || s.count(&waiting).await == 1).await;
            changer.run("COMMIT").await;
        });
    }

    let held =
        format!("pg_shdepend WHERE refobjid = '{}'::regrole AND classid = 'pg_proc'::regclass", role.name());
    assert_eq!(s.count(&held).await, 0);
    role.drop(&s).await;
}

const PURPOSES: [&str; 9] =
    ["send", "send_unique", "work", "fire", "plan", "operate", "read", "batch", "serve"];

#[tokio::test(flavor = "multi_thread")]
async fn roles_keep_their_privileges_and_get_exactly_those_of_their_purpose_on_new_tables() {
    for dump in [FORMAT_3, RELEASE_0_2_0] {
        let s = Session::empty().await;
        restore(&vtq_tests::connect(s.url()).await, dump).await;
        let mut roles = Vec::new();
        for purpose in PURPOSES {
            roles.push(Role::create(&s, purpose).await);
            s.run(&format!("SELECT vtq.grant('orders', '{}_{purpose}', '{purpose}')", s.database())).await;
        }
        let privileges = "SELECT c.relname::text, a.grantee::regrole::text, a.privilege_type
            FROM pg_class AS c, aclexplode(c.relacl) AS a WHERE c.relnamespace = 'vtq'::regnamespace AND a.grantee <> c.relowner";
        s.run(&format!("CREATE TABLE public.before AS {privileges}")).await;

        Vtq::connect(s.url()).await.unwrap().migrate().await.unwrap();

        assert_eq!(s.rows(&format!("TABLE public.before EXCEPT {privileges}")).await, serde_json::json!([]));
        let new = "('_released_name', '_pgmq_reader', '_step_cursor', '_batch_success', '_forward')";
        let unexpected = format!(
            "{privileges} AND c.relname IN {new} EXCEPT
            SELECT relation, '{}_' || p, r FROM vtq._shared_grants(), unnest(purposes) AS p, unnest(rights) AS r",
            s.database()
        );
        assert_eq!(s.rows(&unexpected).await, serde_json::json!([]));
        for (purpose, role) in PURPOSES.into_iter().zip(roles) {
            let missing = format!("SELECT vtq.grant('orders', '{}', '{purpose}', true)", role.name());
            assert_eq!(s.values::<String>(&missing).await, [""; 0], "{purpose}");
            if dump == RELEASE_0_2_0 && ["work", "operate"].contains(&purpose) {
                // Applications migrate at their start, also with a role that could change nothing.
                let options = vtq::ConnectOptions::from_url(s.url()).unwrap();
                let options = options.param("options", &format!("-c role={}", role.name())).unwrap();
                options.connect().await.unwrap().migrate().await.unwrap();
            }
            role.drop(&s).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn privilege_of_an_old_function_is_revoked_by_the_next_release() {
    let s = restored(RELEASE_0_2_0).await;
    let role = Role::create(&s, "worker").await;
    s.run(&format!("GRANT INSERT ON vtq._writable_result TO {}", role.name())).await;

    Vtq::connect(s.url()).await.unwrap().migrate().await.unwrap();

    let may_insert =
        format!("SELECT has_table_privilege('{}', 'vtq._writable_result', 'INSERT')", role.name());
    assert!(!s.value::<bool>(&may_insert).await);
    role.drop(&s).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migrate_and_doctor_warn_about_a_role_named_vtq() {
    let cluster = vtq_tests::own_cluster(|builder| builder);
    let admin = vtq_tests::connect(&cluster.url()).await;
    admin.batch_execute("CREATE ROLE vtq; GRANT CREATE ON DATABASE postgres TO vtq").await.unwrap();
    let options = vtq::ConnectOptions::from_url(&cluster.url()).unwrap().param("options", "-c role=vtq");
    let vtq = options.unwrap().connect().await.unwrap();
    let finding =
        async || vtq.doctor(&[]).await.unwrap().into_iter().find(|one| one.code == "role.default_schema");

    let remarks = vtq.migrate().await.unwrap().remarks;

    let remedy = finding().await.unwrap().remedy.unwrap();
    assert!(remarks.len() == 1 && remarks[0].ends_with(&remedy), "{remarks:?}");
    admin.batch_execute(&remedy).await.unwrap();
    assert!(finding().await.is_none() && vtq.migrate().await.unwrap().remarks.is_empty());
}
