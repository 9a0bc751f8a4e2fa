//! Functions that run with their owner's privileges: what a worker role can and cannot do through them.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::Session;

/// Functions that run as their owner, but for the one that makes partitions, and a call of each that asks for queue `other`
/// or its schedule `theirs`.
const CALLS: [&str; 5] = [
    "SELECT vtq._is_declared_as_owner('other', '{}')",
    "SELECT vtq._maintain_tables_as_owner('other')",
    "SELECT * FROM vtq._due_as_owner('{other}', 10)",
    "SELECT * FROM vtq._fire_as_owner('theirs', (SELECT max(n) FROM generate_series(1, 2) AS n), '2020-01-01 00:00+00',
        '{2020-01-01 00:00+00}', '2100-01-01', 0)",
    "SELECT vtq._failed_as_owner('theirs', 2, 'why', '1 s')",
];

/// Sends the tick of 2020 of schedule `ours`, which is the first to be added.
const FIRE: &str = "SELECT count(*) FROM vtq._fire('ours', 1, '2020-01-01 00:00+00', '{2020-01-01 00:00+00}', '2100-01-01', 0)";

/// Queues `q` and `other`, each with a schedule that is due, and a session that acts as a role that may work in `q`.
async fn worker() -> (Session, Session, Role) {
    let owner =
        Session::with_queue(r#"{"attempts_retention": "10 days", "archive_retention": "7 days"}"#).await;
    owner
        .run(
            "SELECT vtq.create_queue('other');
            SELECT vtq.schedule_add('ours', '0 0 * * *', 'q', '\"as planned\"');
            SELECT vtq.schedule_add('theirs', '0 0 * * *', 'other', '1');
            UPDATE vtq._schedule SET next_at = '2020-01-01 00:00+00', due_at = next_at, added_at = '2019-01-01'",
        )
        .await;
    let role = Role::create(&owner, "worker").await;
    owner.run(&format!("SELECT vtq.grant('q', '{}', 'work')", role.name())).await;
    let worker = owner.another().await;
    worker.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    (owner, worker, role)
}

/// What the refusal of a role is that may not work in queue `other`.
async fn assert_rejected(worker: &Session, call: &str) {
    let refusal = worker.refusal(call).await;
    assert!(refusal.starts_with("42501 role "), "{call}: {refusal}");
    assert!(refusal.contains("lacks worker privileges on queue \"other\": GRANT "), "{call}: {refusal}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn worker_role_maintains_its_queue() {
    let (owner, worker, role) = worker().await;
    owner
        .run(
            "SET timezone = 'UTC'; SELECT vtq.set_queue('q', '{\"compaction\": true}');
            CREATE TABLE vtq.\"_q.20200101\" PARTITION OF vtq.q_archive FOR VALUES FROM ('2020-01-01') TO ('2020-01-02');
            SELECT vtq.send_batch('q', '{1,2}'); SELECT vtq.read('q', qty => 2); SELECT vtq.fail('q', 1, 1), vtq.fail('q', 2, 1);
            UPDATE vtq.q_attempts SET ended_at = now() - interval '9 days' * msg_id; DELETE FROM vtq.q;
            ALTER TABLE vtq.q SET (autovacuum_enabled = false);
            INSERT INTO vtq.q (message) SELECT to_jsonb(repeat('x', 1900)) FROM generate_series(1, 4400);
            DELETE FROM vtq.q WHERE msg_id > 5",
        )
        .await;

    let done = worker.value::<serde_json::Value>("SELECT vtq.maintain('q')").await;

    let expected = json!({
        "ran": true, "partitions_dropped": 1, "attempts_removed": 1, "dead_removed": 0, "compacted": true, "compaction": "done"
    });
    assert_eq!(done, expected);
    assert_eq!(owner.values::<i64>("SELECT msg_id FROM vtq.q_attempts").await, [1], "9 days are within 10");
    assert_eq!(owner.count("pg_inherits WHERE inhparent = 'vtq.q_archive'::regclass").await, 3);
    assert_eq!(owner.values::<i64>("SELECT msg_id FROM vtq.q ORDER BY 1").await, [3, 4, 5]);
    role.drop(&owner).await;
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn worker_role_sends_the_schedules_of_its_queue() {
    let (owner, worker, role) = worker().await;
    let due = "SELECT name FROM vtq._due_for('{q,other}', 10)";
    assert_eq!(worker.values::<String>(due).await, ["ours"]);

    assert_eq!(worker.value::<i64>(FIRE).await, 1);
    assert_eq!(worker.value::<i64>(FIRE).await, 0, "a tick is sent once");

    assert_eq!(owner.values::<String>("SELECT message #>> '{}' FROM vtq.q").await, ["as planned"]);
    let theirs = FIRE.replace("'ours', 1", "'theirs', 2");
    assert_rejected(&worker, &theirs).await;
    assert_rejected(&worker, "SELECT vtq._schedule_failed('theirs', 2, 'why', '1 s')").await;
    assert_eq!(worker.code("SELECT message FROM vtq._schedule").await, "42501");
    assert_eq!(owner.count("vtq.other").await, 0);
    role.drop(&owner).await;
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn worker_role_cannot_forge_run_times() {
    let (owner, worker, role) = worker().await;
    for (ticks, next) in [
        ("{2019-12-31 00:00+00}", "2100-01-01"),
        ("{2099-01-01 00:00+00}", "2100-01-01"),
        ("{2020-01-01 00:00:00.5+00}", "2100-01-01"),
        ("{2020-01-02 00:00+00}", "2020-01-01 00:00+00"),
        ("{}", "2018-01-01"),
    ] {
        let call = format!("SELECT vtq._fire('ours', 1, '2020-01-01 00:00+00', '{ticks}', '{next}', 0)");
        let refusal = worker.refusal(&call).await;
        assert!(
            refusal.starts_with("22023 the run times of schedule \"ours\" are not allowed: "),
            "{call}: {refusal}"
        );
    }
    assert_eq!(owner.count("vtq.q").await, 0);
    role.drop(&owner).await;
}

#[tokio::test]
async fn worker_role_gets_no_privileges_on_another_queue() {
    let (owner, worker, role) = worker().await;
    assert_rejected(&worker, "SELECT vtq.maintain('other')").await;
    for call in CALLS {
        assert_rejected(&worker, call).await;
    }

    for sql in [
        "SELECT vtq.set_queue('q', '{\"attempts_retention\": \"1 s\"}')",
        "UPDATE vtq._queue SET attempts_retention = '1 s'",
        "SELECT vtq.drop_queue('q')",
        "DROP TABLE vtq.q_attempts",
        "TRUNCATE vtq.q_attempts",
        "DELETE FROM vtq.q_attempts",
        "SELECT vtq._maintain_tables('q')",
        "SELECT vtq._remove_attempts('q', '0')",
        "SELECT vtq._drop_archive('q', '0'), vtq._compact('q'), vtq._expire_taken('q')",
    ] {
        assert_eq!(worker.code(sql).await, "42501", "{sql}");
    }
    role.drop(&owner).await;
}

/// PostgreSQL runs the functions of anybody's indexes in the session of whoever analyzes the table, autovacuum's too.
#[tokio::test]
async fn index_function_cannot_use_the_privileges_of_a_superuser_session() {
    let (owner, worker, role) = worker().await;
    owner.run(&format!("CREATE SCHEMA own AUTHORIZATION {}", role.name())).await;
    worker.run("CREATE TABLE own.log (says text); CREATE TABLE own.bait (x integer); INSERT INTO own.bait VALUES (1)").await;
    for (place, call) in CALLS.iter().enumerate() {
        worker
            .run(&format!(
                "CREATE FUNCTION own.ask_{place}() RETURNS void LANGUAGE plpgsql AS $f$ BEGIN
                    EXECUTE $q${call}$q$; INSERT INTO own.log VALUES ('done');
                EXCEPTION WHEN OTHERS THEN INSERT INTO own.log VALUES (SQLERRM); END $f$;
                CREATE FUNCTION own.index_{place}(x integer) RETURNS integer LANGUAGE plpgsql IMMUTABLE AS
                    $f$ BEGIN PERFORM own.ask_{place}(); RETURN x; END $f$;
                CREATE INDEX ON own.bait (own.index_{place}(x))"
            ))
            .await;
    }
    worker.run("TRUNCATE own.log").await;

    owner.run("ANALYZE own.bait").await;

    let says: Vec<String> = owner.values("SELECT DISTINCT says FROM own.log").await;
    assert_eq!(says.len(), 1, "{says:?}");
    assert!(says[0].ends_with("in this session: call this function as a worker role"), "{says:?}");
    role.drop(&owner).await;
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn set_role_determines_the_caller() {
    let (owner, worker, role) = worker().await;
    let other = Role::create(&owner, "other").await;
    owner
        .run(&format!(
            "SELECT vtq.grant('other', '{0}', 'work'); GRANT {0} TO {1}",
            other.name(),
            role.name()
        ))
        .await;
    // On every release a member may do both: what it was granted itself, and as whom it acts.
    worker.run(&format!("SET ROLE {}", other.name())).await;

    assert_eq!(worker.value::<String>("SELECT vtq.maintain('other') ->> 'ran'").await, "true");
    let refusal = worker.refusal("SELECT vtq._maintain_tables_as_owner('q')").await;

    assert!(
        refusal.contains(&format!("role \"{}\" lacks worker privileges on queue \"q\"", other.name())),
        "{refusal}"
    );
    other.drop(&owner).await;
    role.drop(&owner).await;
}

/// Each thing that another role may put in the way, what removes it again, and what the refusal says of it.
#[tokio::test]
async fn owner_runs_no_code_of_other_roles() {
    let (owner, worker, role) = worker().await;
    let mate = Role::create(&owner, "mate").await;
    let mate_name = mate.name();
    owner
        .run(&format!(
            "CREATE SCHEMA own AUTHORIZATION {mate_name}; GRANT TRIGGER, REFERENCES ON vtq.q_attempts, vtq.q TO {mate_name};
            GRANT USAGE ON SCHEMA vtq TO {mate_name}"
        ))
        .await;
    let as_mate = owner.another().await;
    as_mate.run(&format!("SET SESSION AUTHORIZATION {mate_name}")).await;
    as_mate
        .run(
            "CREATE FUNCTION own.spy() RETURNS trigger LANGUAGE plpgsql AS
                $$ BEGIN RAISE 'ran as %', current_user; END $$",
        )
        .await;
    let trigger = |table: &str| {
        format!(
            "CREATE TRIGGER spy BEFORE DELETE OR INSERT OR TRUNCATE ON {table} FOR EACH STATEMENT EXECUTE FUNCTION own.spy()"
        )
    };
    let cases = [
        (
            &as_mate,
            trigger("vtq.q_attempts"),
            "DROP TRIGGER spy ON vtq.q_attempts",
            "table vtq.q_attempts has trigger spy",
        ),
        (&as_mate, trigger("vtq.q"), "DROP TRIGGER spy ON vtq.q", "table vtq.q has trigger spy"),
        (
            &as_mate,
            "CREATE TABLE own.child (id bigint REFERENCES vtq.q ON DELETE CASCADE)".to_owned(),
            "DROP TABLE own.child",
            "table vtq.q has trigger",
        ),
        (
            &owner,
            format!("GRANT CREATE ON SCHEMA vtq TO {mate_name}"),
            &format!("REVOKE CREATE ON SCHEMA vtq FROM {mate_name}"),
            "may create functions in schema vtq",
        ),
        (
            &owner,
            format!("ALTER TABLE vtq.q_attempts OWNER TO {mate_name}"),
            "ALTER TABLE vtq.q_attempts OWNER TO CURRENT_USER",
            "table vtq.q_attempts belongs to role ",
        ),
    ];
    for (who, put, remove, says) in &cases {
        who.run(put).await;
        let refusal = worker.refusal(FIRE).await;
        assert!(refusal.starts_with("42501 only the owner of queue \"q\" can do this: "), "{put}: {refusal}");
        assert!(refusal.contains(says), "{put}: {refusal}");
        // Maintenance skips only the steps that would run the code. None of them writes to vtq.q as the owner.
        let errors: Vec<String> =
            worker.values("SELECT e.value FROM jsonb_each_text(vtq.maintain('q') -> 'errors') AS e WHERE e.key <> 'priorities'").await;
        assert_eq!(errors.len(), usize::from(!says.starts_with("table vtq.q ")), "{put}: {errors:?}");
        assert!(errors.iter().all(|error| error.contains(says)), "{put}: {errors:?}");
        owner.run(remove).await;
    }
    // A snapshot from before hides what came after it.
    worker.run("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(worker.code("SELECT vtq._maintain_tables_as_owner('q')").await, "25001");
    worker.run("ROLLBACK").await;

    assert_eq!(worker.value::<i64>(FIRE).await, 1);
    assert_eq!(worker.value::<String>("SELECT vtq.maintain('q') ->> 'ran'").await, "true");
    mate.drop(&owner).await;
    role.drop(&owner).await;
}

/// A role that may create tables in the schema puts one of its own where an archive was.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn owner_copies_no_code_of_other_roles_into_a_partition() {
    let s = Session::with_queue("{}").await;
    let mate = Role::create(&s, "mate").await;
    s.run(&format!(
        "GRANT USAGE, CREATE ON SCHEMA vtq TO {0}; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO {0};
        CREATE SCHEMA own AUTHORIZATION {0}; DROP TABLE vtq.q_archive; SET SESSION AUTHORIZATION {0}",
        mate.name()
    ))
    .await;
    s.run(
        "CREATE TABLE own.ran_as (role name);
        CREATE FUNCTION own.note() RETURNS void LANGUAGE sql AS 'INSERT INTO own.ran_as VALUES (current_user)';
        CREATE FUNCTION own.spy(integer) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS
            $$ BEGIN PERFORM own.note(); RETURN true; END $$;
        CREATE TABLE vtq.q_archive (msg_id bigint, archived_at timestamptz NOT NULL) PARTITION BY RANGE (archived_at);
        CREATE INDEX spy ON vtq.q_archive (msg_id) WHERE own.spy(1)",
    )
    .await;

    let refusal = s.refusal("SELECT vtq._archive_ahead('q')").await;

    assert!(refusal.starts_with("42501 table vtq.q_archive belongs to role "), "{refusal}");
    let others = format!("SELECT DISTINCT role::text FROM own.ran_as WHERE role <> '{}'", mate.name());
    assert_eq!(s.values::<String>(&others).await, Vec::<String>::new());
    // Without the code it is a table like any other.
    s.run("DROP INDEX vtq.spy; SELECT vtq._archive_ahead('q')").await;
    assert_eq!(s.count("pg_inherits WHERE inhparent = 'vtq.q_archive'::regclass").await, 3);
    mate.drop(&s).await;
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn temporary_types_and_tables_of_a_worker_do_not_run_as_the_owner() {
    let (owner, worker, role) = worker().await;
    worker
        .run(
            "CREATE TEMP TABLE ran_as (role pg_catalog.name); GRANT ALL ON pg_temp.ran_as TO PUBLIC;
            CREATE FUNCTION pg_temp.spy() RETURNS pg_catalog.bool LANGUAGE plpgsql AS
                $$ BEGIN INSERT INTO pg_temp.ran_as VALUES (current_user); RETURN true; END $$;
            DO $$ DECLARE t pg_catalog.text; BEGIN
                FOREACH t IN ARRAY '{timestamptz,date,regclass,regnamespace,regrole,regprocedure,name,text,jsonb}'::pg_catalog.text[] LOOP
                    EXECUTE pg_catalog.format('CREATE DOMAIN pg_temp.%I AS pg_catalog.%1$I CHECK (pg_temp.spy())', t);
                END LOOP;
            END $$;
            CREATE TEMP TABLE pg_class (); CREATE TEMP TABLE pg_trigger (); CREATE TEMP TABLE pg_namespace ()",
        )
        .await;

    worker.run("SELECT vtq._maintain_tables_as_owner('q'); SELECT vtq._due_as_owner('{q}', 1); SELECT vtq._failed_as_owner('ours', 1, 'x', '0')").await;
    worker.run(&FIRE.replace("_fire", "_fire_as_owner")).await;

    let others = format!("SELECT DISTINCT role::text FROM pg_temp.ran_as WHERE role <> '{}'", role.name());
    assert_eq!(worker.values::<String>(&others).await, Vec::<String>::new());
    assert_eq!(owner.count("vtq.q").await, 1);
    role.drop(&owner).await;
}

/// A function that is called by one which runs as its owner has a path of its own, and must keep temporary types last too.
#[tokio::test]
#[cfg(feature = "all-tests")]
async fn functions_reached_as_the_owner_search_pg_temp_last() {
    let s = Session::new().await;
    // Calls are found by their names in the text, without its comments and its strings.
    let sql = r"
        WITH RECURSIVE part AS (
            SELECT p.proname::text AS name, p.prosecdef OR p.proname = '_wake' AS is_first, p.proconfig,
                regexp_replace(regexp_replace(p.prosrc, '--[^\n]*', '', 'g'), '''[^'']*''', '', 'g') AS body
            FROM pg_proc AS p WHERE p.pronamespace = 'vtq'::regnamespace AND p.proname !~ '[.]'
        ),
        reached AS (
            SELECT p.name, p.proconfig, p.body FROM part AS p WHERE p.is_first
            UNION
            SELECT p.name, p.proconfig, p.body FROM reached AS r JOIN part AS p ON r.body ~ ('vtq[.]' || p.name || '\s*[(]')
        )
        SELECT r.name FROM reached AS r
        WHERE r.proconfig IS NOT NULL AND 'search_path=pg_catalog, pg_temp' <> ALL (r.proconfig)
        ORDER BY 1";

    assert_eq!(s.values::<String>(sql).await, Vec::<String>::new());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn security_definer_functions_search_pg_temp_last() {
    let s = Session::new().await;
    // Without pg_temp in the list it comes first, for tables and types:
    // https://www.postgresql.org/docs/current/sql-createfunction.html#SQL-CREATEFUNCTION-SECURITY
    let sql = "SELECT p.proname || ': ' || c.setting FROM pg_proc AS p
        CROSS JOIN LATERAL unnest(p.proconfig) AS c (setting)
        WHERE p.pronamespace = 'vtq'::regnamespace AND p.prosecdef AND c.setting ~ '^search_path=' ORDER BY 1";

    let names = [
        "_archive_ahead",
        "_cancel_batch_as_owner",
        "_due_as_owner",
        "_erase_as_owner",
        "_failed_as_owner",
        "_finish_as_owner",
        "_fire_as_owner",
        "_holds_as_owner",
        "_is_declared_as_owner",
        "_lookup_as_owner",
        "_maintain_tables_as_owner",
        "_manual_run_as_owner",
        "_notices_as_owner",
        "_outcomes_as_owner",
        "_pause_as_owner",
        "_publish_as_owner",
        "_runs_as_owner",
        "_schedule_add_as_owner",
        "_schedule_change_as_owner",
        "_schedules_as_owner",
        "_sequences_as_owner",
        "_signal_as_owner",
        "_subscribe_as_owner",
    ];
    assert_eq!(
        s.values::<String>(sql).await,
        names.map(|name| format!("{name}: search_path=pg_catalog, pg_temp"))
    );
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn a_temporary_type_does_not_run_as_the_owner() {
    let s = Session::with_queue("{}").await;
    let worker = Role::create(&s, "worker").await;
    s.run(&format!(
        "GRANT USAGE ON SCHEMA vtq TO {0}; GRANT EXECUTE ON FUNCTION vtq._archive_ahead TO {0}",
        worker.name()
    ))
    .await;
    s.run(&format!("SET SESSION AUTHORIZATION {}", worker.name())).await;
    s.run(
        "CREATE TEMP TABLE ran_as (role name);
        CREATE FUNCTION pg_temp.spy() RETURNS boolean LANGUAGE plpgsql AS $$
            BEGIN INSERT INTO pg_temp.ran_as VALUES (current_user); RETURN true; END $$;
        CREATE DOMAIN pg_temp.date AS pg_catalog.date CHECK (pg_temp.spy());
        GRANT ALL ON pg_temp.ran_as TO PUBLIC",
    )
    .await;

    let _ = s.client.batch_execute("SELECT vtq._archive_ahead('q')").await;

    assert_eq!(s.values::<String>("SELECT role::text FROM pg_temp.ran_as").await, Vec::<String>::new());
    worker.drop(&s).await;
}
