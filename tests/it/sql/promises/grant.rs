//! `vtq.grant`: each purpose allows its operations and no others. docs/internals/privileges.md has examples.

use crate::sql::role::Role;
use crate::sql::session::Session;

async fn granted(s: &Session, role: &Role, purpose: &str) -> Vec<String> {
    s.values(&format!("SELECT vtq.grant('q', '{}', '{purpose}')", role.name())).await
}

#[tokio::test]
async fn a_sender_with_keys_needs_send_unique() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "producer").await;
    let sends = [
        "SELECT vtq.send('q', '1', unique_key => 'a', unique_for => '1 h')",
        "SELECT vtq.send('q', '2', unique_key => 'a', on_conflict => 'replace')",
        "SELECT vtq.send('q', '3', group_key => 'g')",
        "SELECT vtq.send('q', '4', exclusive_key => 'x')",
        "SELECT vtq.send('q', '5', retry_until => now() + interval '1 day')",
    ];
    granted(&s, &role, "send").await;
    s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    for send in sends {
        assert_eq!(s.code(send).await, "42501", "{send}");
    }
    s.run("RESET SESSION AUTHORIZATION").await;

    granted(&s, &role, "send-unique").await;

    assert_eq!(granted(&s, &role, "send_unique").await, [""; 0]);
    s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;
    for send in sends {
        s.run(send).await;
    }
    assert_eq!(s.code("SELECT vtq.pause('q')").await, "42501");
    role.drop(&s).await;
}

#[tokio::test]
async fn work_grant_allows_completing_messages_of_every_kind() {
    let s = Session::with_queue(
        r#"{"rate": {"limit": 1000, "interval": "1 s"}, "key_rate": {"limit": 1000, "interval": "1 s"}}"#,
    )
    .await;
    let role = Role::create(&s, "worker").await;
    granted(&s, &role, "work").await;
    s.run(
        "SELECT vtq.send('q', '1', unique_key => 'a', unique_for => '1 h'), vtq.send('q', '2', group_key => 'g'),
            vtq.send('q', '3', group_key => 'g'), vtq.send('q', '4', exclusive_key => 'x'), vtq.send('q', '5')",
    )
    .await;
    s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;

    let read = s.read(10).await;
    for id in &read {
        assert_eq!(s.values::<i64>(&format!("SELECT vtq.ack('q', '{{{id}}}', '{{1}}')")).await, [*id]);
    }
    // The second of its group.
    s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')").await;

    assert_eq!(read.len(), 4);
    role.drop(&s).await;
}

#[tokio::test]
async fn read_grant_allows_all_inspection_and_no_changes() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('other'), vtq.send('q', '1')").await;
    let role = Role::create(&s, "reader").await;
    granted(&s, &role, "read").await;
    s.run(&format!("SET SESSION AUTHORIZATION {}", role.name())).await;

    s.run("SELECT vtq.metrics('q'), vtq.peek('q'), vtq.explain('q', 1), vtq.workers(), vtq.dlq_list('q')")
        .await;
    s.run("SELECT vtq.attempts('q', 1), vtq.lint('q'), vtq.queue_options('q'), vtq.doctor('{q}')").await;

    for refused in
        ["vtq.send('q', '1')", "vtq.read('q')", "vtq.cancel('q', 1)", "vtq.pause('q')", "vtq.peek('other')"]
    {
        assert_eq!(s.code(&format!("SELECT {refused}")).await, "42501", "{refused}");
    }
    role.drop(&s).await;
}

#[tokio::test]
async fn an_owner_may_have_a_name_that_needs_quotes() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "worker").await;
    let owner = format!("\"{}@Example.org\"", s.database());
    s.run(&format!("CREATE ROLE {owner}; ALTER SCHEMA vtq OWNER TO {owner}")).await;

    let first = granted(&s, &role, "work").await;
    let second = granted(&s, &role, "work").await;

    let defaults = format!("ALTER DEFAULT PRIVILEGES FOR ROLE {owner} IN SCHEMA vtq");
    assert!(first.iter().any(|grant| grant.starts_with(&defaults)), "{first:?}");
    assert_eq!(second, Vec::<String>::new());
    role.drop(&s).await;
    s.run(&format!("ALTER SCHEMA vtq OWNER TO CURRENT_USER; DROP OWNED BY {owner}; DROP ROLE {owner}")).await;
}

#[tokio::test]
async fn grant_is_idempotent_and_a_dry_run_changes_nothing() {
    let s = Session::with_queue("{}").await;
    let role = Role::create(&s, "worker").await;
    let dry = format!("SELECT vtq.grant('q', '{}', 'work', dry_run => true)", role.name());

    let announced: Vec<String> = s.values(&dry).await;
    let done = granted(&s, &role, "work").await;

    assert!(done.len() > 10 && announced == done, "{announced:?}\n{done:?}");
    assert_eq!(granted(&s, &role, "work").await, Vec::<String>::new());
    assert_eq!(s.values::<String>(&dry).await, Vec::<String>::new());
    role.drop(&s).await;
}

#[tokio::test]
async fn invalid_grant_is_rejected_with_an_explanation() {
    let s = Session::with_queue("{}").await;
    let (reader, other) = (Role::create(&s, "reader").await, Role::create(&s, "other").await);
    granted(&s, &reader, "read").await;

    for (arguments, refusal) in [
        ("'nobody', 'x', 'read'", "VT001 queue \"nobody\" does not exist"),
        (
            "'q', 'no one', 'read'",
            "22023 role \"no one\" does not exist: create it with CREATE ROLE \"no one\" LOGIN",
        ),
        ("'q', NULL, 'read'", "22023 role \"<NULL>\" does not exist"),
        (
            "'q', 'x', 'write'",
            "22023 purpose write is not known: it must be one of send, send_unique, work, fire, plan, operate, read, batch, serve",
        ),
        ("'q', 'x', NULL", "22023 purpose null is not known"),
    ] {
        let answer = s.refusal(&format!("SELECT vtq.grant({arguments})")).await;
        assert!(answer.starts_with(refusal), "{answer}");
    }
    s.run(&format!("SET SESSION AUTHORIZATION {}", reader.name())).await;
    let answer = s.refusal(&format!("SELECT vtq.grant('q', '{}', 'read')", other.name())).await;
    assert_eq!(
        answer,
        format!(
            "42501 role \"{}\" is not permitted to run: GRANT USAGE ON SCHEMA vtq TO {};",
            reader.name(),
            other.name()
        )
    );
    reader.drop(&s).await;
    other.drop(&s).await;
}
