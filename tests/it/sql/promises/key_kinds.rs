//! A unique key belongs to the kind of its message. A key without a kind applies to every kind.

use crate::sql::history::{ACK_NEXT, DEAD_LETTER_NEXT, READ, UNDO_LAST, after, drain};
use crate::sql::session::Session;

/// Sends the kind as the payload, with the key `7`.
fn send(kind: &str, options: &str) -> String {
    format!(
        r#"SELECT outcome FROM vtq.send_report('q', '"{kind}"', '{{"vtq_kind": "{kind}"}}', unique_key => '7'{options})"#
    )
}

const SEND_WITHOUT_KIND: &str = r#"SELECT outcome FROM vtq.send_report('q', '"none"', unique_key => '7')"#;

async fn outcome(s: &Session, kind: &str, options: &str) -> String {
    s.value(&send(kind, options)).await
}

#[tokio::test]
async fn each_kind_has_its_own_keys() {
    let s = after("{}", &[&send("digest", "")]).await;

    assert_eq!(outcome(&s, "invoice", ", on_conflict => 'replace'").await, "sent");
    assert_eq!(outcome(&s, "invoice", "").await, "skipped");
    assert_eq!(s.value::<String>(SEND_WITHOUT_KIND).await, "skipped");
    assert_eq!(s.values::<String>("SELECT unique_key FROM vtq.q").await, ["7", "7"]);
    assert_eq!(drain(&s, "q").await, "digest invoice");
}

#[tokio::test]
async fn key_without_a_kind_applies_to_every_kind() {
    for first in [SEND_WITHOUT_KIND, &send("subscribe", ", unique_scope => 'queue'")] {
        let s = after("{}", &[first]).await;

        assert_eq!(outcome(&s, "digest", "").await, "skipped");
        assert_eq!(
            outcome(&s, "unsubscribe", ", unique_scope => 'queue', on_conflict => 'replace'").await,
            "replaced"
        );
        assert_eq!(drain(&s, "q").await, "unsubscribe");
    }
}

#[tokio::test]
async fn bulk_send_compares_each_key_with_its_kind() {
    let s = after("{}", &[]).await;
    let send = |scope: &str| {
        format!(
            r#"SELECT outcome FROM vtq.enqueue(
                '[{{"kind": "a"}}, {{"kind": "b"}}, {{"kind": "b"}}, {{}}, {{"kind": "a"}}, {{"kind": "c"}}]',
                '{{"queue": "q", "payload": 1, "unique_key": "{scope}", "unique_scope": "{scope}"}}'
            )"#
        )
    };

    assert_eq!(
        s.values::<String>(&send("kind")).await,
        ["sent", "sent", "skipped", "skipped", "skipped", "sent"]
    );
    assert_eq!(s.values::<String>(&send("queue")).await[..2], ["sent", "skipped"]);
}

#[tokio::test]
async fn reservation_keeps_only_its_own_kind_out() {
    let s = after("{}", &[&send("digest", ", unique_for => '1 h'"), ACK_NEXT]).await;

    assert_eq!(s.value::<String>(SEND_WITHOUT_KIND).await, "skipped");
    assert_eq!([outcome(&s, "digest", "").await, outcome(&s, "invoice", "").await], ["skipped", "sent"]);
}

#[tokio::test]
async fn another_kind_supersedes_no_retry() {
    let started = ", unique_until => 'started'";
    let s = after("{}", &[&send("digest", started), READ, &send("invoice", started), ACK_NEXT]).await;

    assert_eq!(s.value::<String>("SELECT outcome FROM vtq.fail('q', 1, 1, 'timeout', '0')").await, "retry");
    assert_eq!(drain(&s, "q").await, "digest");
}

#[tokio::test]
async fn key_keeps_its_kind_through_every_way_back_into_a_queue() {
    let ways: [&[&str]; 4] = [
        &[DEAD_LETTER_NEXT, "SELECT vtq.redrive('q', 1)"],
        &["SELECT vtq.cancel_all('q', '{\"msg_id\": 1}')", UNDO_LAST],
        &["SELECT vtq.move_all('q', 'other', '{\"msg_id\": 1}')", "SELECT vtq.move_all('other', 'q', '{}')"],
        &[ACK_NEXT, "SELECT vtq.resend('q', '{1}')"],
    ];
    for way in ways {
        let s = after("{}", &[&send("digest", ""), &send("invoice", ""), way[0], way[1]]).await;

        let kinds = s.values::<String>("SELECT unique_kind FROM vtq.q ORDER BY 1").await;
        assert_eq!(kinds, ["digest", "invoice"], "{way:?}");
    }
}

#[tokio::test]
async fn call_by_key_needs_the_kind_if_several_have_the_key() {
    let s = after("{}", &[&send("digest", ""), &send("invoice", "")]).await;

    for call in
        ["lookup_by_key('q', '7'", "reschedule_by_key('q', '7', '1 h'", "signal_by_key('q', '7', 'go'"]
    {
        assert_eq!(
            s.refusal(&format!("SELECT vtq.{call})")).await,
            r#"VT005 unique_key "7" of queue "q" is ambiguous: the kinds digest, invoice have it"#
        );
        let named = format!("SELECT (vtq.{call}, kind => 'digest'))::text");
        assert!(s.value::<String>(&named).await.trim_end_matches(')').ends_with('1'), "{call}");
    }
}

#[tokio::test]
async fn signal_for_a_kind_also_finds_a_message_without_one() {
    let s = after("{}", &[SEND_WITHOUT_KIND]).await;

    let signal = "SELECT outcome FROM vtq.signal_by_key('q', '7', 'go', kind => 'digest')";
    assert_eq!(s.value::<String>(signal).await, "stored");
}

#[tokio::test]
async fn schedules_of_two_kinds_can_have_one_key() {
    let s = after("{}", &[]).await;
    for kind in ["digest", "invoice"] {
        s.run(&format!(
            r#"SELECT vtq.schedule_add_v2('{kind}', '0 * * * *', 'q', '"{kind}"', headers => '{{"vtq_kind": "{kind}"}}', unique_key => '7');
            SELECT vtq.schedule_run('{kind}')"#
        ))
        .await;
    }

    assert_eq!(s.code("SELECT vtq.schedule_run('digest')").await, "VT007");
    assert_eq!(drain(&s, "q").await, "digest invoice");
}

#[tokio::test]
async fn invalid_scope_is_rejected() {
    let s = after("{}", &[]).await;

    assert_eq!(
        s.refusal(&send("digest", ", unique_scope => 'all'")).await,
        r#"22023 unique_scope "all" is not known: it must be kind or queue"#
    );
    assert_eq!(
        s.refusal("SELECT vtq.send('q', '1', unique_scope => 'queue')").await,
        r#"22023 unique_scope "queue" requires a unique_key"#
    );
}
