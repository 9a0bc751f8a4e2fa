//! A role without privileges can use no function and no table.

use crate::sql::role::Role;
use crate::sql::session::Session;

#[tokio::test]
async fn role_without_grants_can_call_no_function() {
    let s = Session::with_queue("{}").await;
    let stranger = Role::create(&s, "stranger").await;
    let calls: Vec<String> = s
        .values(
            "SELECT format('SELECT vtq.%I(%s)', p.proname,
                (SELECT string_agg('NULL::' || replace(format_type(t, NULL), 'anyelement', 'vtq.q'), ', ')
                FROM unnest(p.proargtypes::oid[]) AS t))
            FROM pg_proc AS p WHERE p.pronamespace = 'vtq'::regnamespace ORDER BY 1",
        )
        .await;
    assert!(calls.len() > 60, "{} functions", calls.len());

    s.run(&format!("SET SESSION AUTHORIZATION {}", stranger.name())).await;
    for call in &calls {
        assert_eq!(s.refusal(call).await, "42501 permission denied for schema vtq", "{call}");
    }
    // Also when the schema is opened to it.
    s.run(&format!(
        "RESET SESSION AUTHORIZATION; GRANT USAGE ON SCHEMA vtq TO {0}; SET SESSION AUTHORIZATION {0}",
        stranger.name()
    ))
    .await;
    for call in calls {
        // With nothing removed, `after_removal` would have nothing to do. A send would reject a message that is null.
        let call = call
            .replace("NULL::vtq._removal[]", "'{\"(1,,,g:g,1,head,,,,)\"}'")
            .replace("\"(NULL::jsonb,", "\"('1',");
        let refusal = s.refusal(&call).await;
        // Any role may call a per-queue function, which stops at the first table or helper that it needs.
        let what = if call.contains("\"_q.") { "" } else { "function " };
        assert!(refusal.starts_with(&format!("42501 permission denied for {what}")), "{call}: {refusal}");
    }
    stranger.drop(&s).await;
}

#[tokio::test]
async fn role_without_grants_can_access_no_table() {
    let s = Session::with_queue(r#"{"unlogged": true}"#).await;
    let stranger = Role::create(&s, "stranger").await;
    s.run(&format!("SELECT vtq.maintain('q'); GRANT USAGE ON SCHEMA vtq TO {}", stranger.name())).await;
    let sql = format!(
        "SELECT c.relname::text FROM pg_class AS c
        WHERE c.relnamespace = 'vtq'::regnamespace AND CASE c.relkind
            WHEN 'S' THEN has_sequence_privilege('{0}', c.oid, 'SELECT, USAGE, UPDATE')
            ELSE c.relkind NOT IN ('i', 'I')
                AND has_table_privilege('{0}', c.oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')
        END",
        stranger.name()
    );

    assert_eq!(s.values::<String>(&sql).await, Vec::<String>::new());

    s.run(&format!("SET SESSION AUTHORIZATION {}", stranger.name())).await;
    for table in [
        "q",
        "q_dlq",
        "q_archive",
        "q_attempts",
        "_queue",
        "_worker",
        "_sleeper",
        "_schedule",
        "_tick",
        "_migration",
    ] {
        assert_eq!(
            s.refusal(&format!("SELECT FROM vtq.{table}")).await,
            format!("42501 permission denied for table {table}")
        );
    }
    stranger.drop(&s).await;
}

#[tokio::test]
async fn worker_may_repeat_a_declaration_but_not_change_it() {
    let s = Session::with_queue(r#"{"max_attempts": 3}"#).await;
    let (worker, sender) = (Role::create(&s, "worker").await, Role::create(&s, "sender").await);
    let declarations = [
        "SELECT vtq.schedule_add('nightly', '@daily', 'q', '[1, 3]', delay => '1 day')",
        "SELECT vtq.subscribe('q', 'order.*', max_attempts => 3)",
    ];
    s.run(&declarations.join("; ")).await;
    s.run(&format!(
        "SELECT vtq.grant('q', '{}', 'work'), vtq.grant('q', '{}', 'send')",
        worker.name(),
        sender.name()
    ))
    .await;

    for declaration in declarations {
        s.run(&format!("SET SESSION AUTHORIZATION {}", worker.name())).await;
        assert!(!s.value::<bool>(r#"SELECT vtq.create_queue('q', '{"max_attempts": 3}')"#).await);
        assert!(!s.value::<bool>(declaration).await);
        assert_eq!(s.code(&declaration.replace('3', "1")).await, "42501");
        s.run(&format!("SET SESSION AUTHORIZATION {}", sender.name())).await;
        assert_eq!(s.code(declaration).await, "42501");
    }
    worker.drop(&s).await;
    sender.drop(&s).await;
}
