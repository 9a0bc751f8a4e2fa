//! Who is told of a death.

use serde_json::json;

use crate::sql::session::Session;

/// Queue `q`, whose messages have one attempt, and `alerts`, which is told.
async fn with_notices(every: &str) -> Session {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run(&format!(
        "SELECT vtq.create_queue('alerts'); SELECT vtq.set_queue('q', '{{\"on_dead\": {every}}}')"
    ))
    .await;
    s
}

/// The notices: of which message, and why it died.
const NOTICES: &str = "SELECT m.message ->> 'msg_id' AS id, m.message ->> 'reason' AS reason FROM vtq.alerts AS m ORDER BY m.msg_id";

#[tokio::test]
async fn every_dead_letter_reason_sends_one_notice() {
    let s = with_notices(r#""alerts""#).await;
    let fail = "SELECT vtq.fail('q', r.msg_id, r.read_ct, 'no') FROM vtq.read('q') AS r";
    let set_aside = |reason| {
        format!("SELECT vtq.dead_letter('q', r.msg_id, r.read_ct, '{reason}') FROM vtq.read('q') AS r")
    };
    let lapse = "SELECT vtq.read('q', '1 ms'); SELECT pg_sleep(0.01);";
    let deaths = [
        fail.to_owned(),
        set_aside("permanent_failure"),
        set_aside("undecodable"),
        set_aside("expired"),
        set_aside("by_operator"),
        // A worker that was killed, before its run began and in it; a message that expired unread; a deadline for retries.
        format!("{lapse} UPDATE vtq.q SET unstarted_ct = 4; SELECT vtq.sweep('q', 10)"),
        format!("{lapse} UPDATE vtq.q SET started_read_ct = read_ct; SELECT vtq.sweep('q', 10)"),
        "UPDATE vtq.q SET expires_at = now() - interval '1 s'; SELECT vtq.sweep('q', 10)".to_owned(),
        format!("UPDATE vtq.q SET max_attempts = 5, retry_until = now() + interval '1 s'; {fail}"),
    ];
    for death in &deaths {
        s.run("SELECT vtq.send('q', '1')").await;
        s.run(death).await;
    }

    let notices = s.rows(NOTICES).await;
    let dead = s
        .rows("SELECT d.msg_id::text AS id, d.headers #>> '{vtq_dead_letter,reason}' AS reason FROM vtq.q_dlq AS d ORDER BY d.msg_id")
        .await;
    assert_eq!(notices, dead);
    assert_eq!(notices.as_array().unwrap().len(), 9, "{notices:#}");
}

#[tokio::test]
async fn notices_are_throttled_per_cause() {
    let s = with_notices(r#"{"queue": "alerts", "every": "10 min"}"#).await;
    for error in ["no answer in 3 s", "no answer in 5 s", "card declined"] {
        s.run(&format!("SELECT vtq.send('q', '1'); SELECT vtq.fail('q', r.msg_id, r.read_ct, '{error}') FROM vtq.read('q') AS r")).await;
    }

    let first =
        s.rows("SELECT m.message ->> 'error_message' AS error FROM vtq.alerts AS m ORDER BY m.msg_id").await;

    assert_eq!(first, json!([{"error": "no answer in 3 s"}, {"error": "card declined"}]));
}

#[tokio::test]
async fn message_is_dead_lettered_even_if_its_notice_fails() {
    let (s, mut heard) = with_notices(r#""alerts""#).await.overheard().await;
    s.run("DROP TABLE vtq.alerts; SELECT vtq.send('q', '1')").await;

    s.run("SELECT vtq.fail('q', r.msg_id, r.read_ct, 'no') FROM vtq.read('q') AS r").await;

    assert_eq!(s.count("vtq.q_dlq").await, 1);
    let warning = heard.recv().await;
    assert!(format!("{warning:?}").contains("cannot send an on_dead notice to queue"), "{warning:?}");
}

#[tokio::test]
async fn queue_that_receives_notices_cannot_send_them() {
    let s = with_notices(r#""alerts""#).await;
    s.run("SELECT vtq.create_queue('other')").await;
    let refusals = [
        ("alerts", r#""other""#, "must not have on_dead itself, and queue \"q\" sends notices to \"alerts\""),
        ("other", r#""other""#, "must not have on_dead itself"),
        ("other", r#""q""#, "must not have on_dead itself"),
        ("other", r#""none""#, "queue \"none\" does not exist"),
        ("other", "7", "but must be null, the name of a queue"),
        ("other", r#"{"every": "1 h"}"#, "but must be null, the name of a queue"),
    ];

    for (queue, on_dead, sentence) in refusals {
        let refusal =
            s.refusal(&format!("SELECT vtq.set_queue('{queue}', '{{\"on_dead\": {on_dead}}}')")).await;
        assert!(refusal.contains(sentence), "{queue} {on_dead}: {refusal}");
    }
    let refusal = s.refusal("SELECT vtq.drop_queue('alerts')").await;
    assert!(refusal.contains("on_dead of queue \"q\" refers to it"), "{refusal}");
    assert_eq!(s.value::<String>("SELECT vtq.try_on_dead('q')").await, "alerts");
    assert!(s.refusal("SELECT vtq.try_on_dead('other')").await.contains("has no on_dead option"));
}

#[tokio::test]
async fn notice_that_waits_for_a_rename_of_its_queue_is_sent() {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.create_queue('alerts'), vtq.set_queue('q', '{"on_dead": "alerts"}'), vtq.send('q', '1')"#).await;
    s.read(1).await;
    s.run("BEGIN; SELECT vtq.rename_queue('alerts', 'pages')").await;
    let dead = super::races::spawn_blocked(&s, "SELECT vtq.dead_letter('q', 1, 1)").await;

    s.run("COMMIT").await;

    dead.await.unwrap();
    assert_eq!(s.count("vtq.pages").await, 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn chat_text_mentions_nobody_and_fits_the_limits() {
    let s = with_notices(r#"{"queue": "alerts", "chat": true}"#).await;
    s.send().await;

    s.run("SELECT vtq.fail('q', msg_id, read_ct, '``` @everyone <!channel> <@U1> amqp://app:hunter2@mq/ ' || repeat('&', 5000)) FROM vtq.read('q')").await;

    for (key, limit) in [("content", 2000), ("text", 4000)] {
        let text: String = s.value(&format!("SELECT message ->> '{key}' FROM vtq.alerts")).await;
        assert!(text.contains("q/1") && text.contains("everyone") && text.len() <= limit, "{text}");
        assert!(text.contains("amqp://mq "), "{text}");
        assert!(!text.contains('@') && !text.contains("<!") && text.matches("```").count() == 2, "{text}");
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn notice_has_only_the_origin_of_each_url_and_the_dead_letter_has_all() {
    for option in [r#""alerts""#, r#"{"queue": "alerts", "chat": true}"#] {
        let s = with_notices(option).await;
        for (quoted, expected) in [
            ("amqp://app:S3CRET@mq/ and redis://:S3CRET@cache:6379", "amqp://mq and redis://cache:6379"),
            ("smtp://ann@example.com:S3CRET@mail.", "smtp://mail."),
            ("postgres://app:S3CRET/S3CRET@db/shop", "postgres://app"),
            ("404 for url 'https://a.test/T1/S3CRET?key=S3CRET'", "404 for url 'https://a.test'"),
            ("(http://[::1]:80#S3CRET), https://a.test?to=a@S3CRET", "(http://[::1]:80), https://a.test"),
            (r#"{"url":"https:\/\/a.test\/S3CRET","n":1}"#, r#"{"url":"https:\/\/a.test","n":1}"#),
            ("Cannot POST /hook?key=S3CRET&sig=S3CRET today", "Cannot POST /hook today"),
            ("Max retries exceeded with url: /T1/S3CRET (reset)", "Max retries exceeded with url: / (reset)"),
            ("is a/b = 3? No: x=1", "is a/b = 3? No: x=1"),
        ] {
            let id = s.send().await;
            s.run(&format!(
                "SELECT vtq.fail('q', msg_id, read_ct, jsonb_build_object('class', e, 'message', e))
                FROM vtq.read('q'), concat($e${quoted}$e$) AS e"
            ))
            .await;

            let notice: serde_json::Value =
                s.value(&format!("SELECT message FROM vtq.alerts WHERE message -> 'msg_id' = '{id}'")).await;
            assert_eq!(notice["error_message"], expected);
            assert!(!notice.to_string().contains("S3CRET"), "{notice}");
            let stored = format!(
                "SELECT headers #>> '{{vtq_dead_letter,error_message}}' FROM vtq.q_dlq WHERE msg_id = {id}"
            );
            assert_eq!(s.value::<String>(&stored).await, quoted);
        }
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn retried_dead_letter_sends_a_notice_with_its_new_id() {
    let s = with_notices("null").await;
    s.run(
        r#"SELECT vtq.set_queue('q', '{"on_redrive": "alerts"}'), vtq.create_queue('other');
        SELECT vtq.rename_queue('alerts', 'news'); SELECT vtq.send_batch('q', '{1,2}');
        SELECT vtq.fail('q', msg_id, read_ct, 'no') FROM vtq.read('q', qty => 2)"#,
    )
    .await;

    s.run("SELECT vtq.redrive('q', 1); SELECT vtq.redrive_to('q', 'other')").await;

    let notices = "SELECT concat_ws(' ', m ->> 'event', m -> 'msg_id', m ->> 'to_queue', m -> 'new_msg_id', m -> 'text')
        FROM (SELECT message AS m FROM vtq.news ORDER BY msg_id) AS n";
    assert_eq!(s.values::<String>(notices).await, ["redriven 1 q 1", "redriven 2 other 1"]);
    assert_eq!(s.code("SELECT vtq.drop_queue('news')").await, "VT005");
    assert_eq!(s.code(r#"SELECT vtq.set_queue('news', '{"on_dead": "other"}')"#).await, "22023");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn notice_of_a_retry_says_what_kind_it_was() {
    const DESCRIPTION: &str = "SELECT concat_ws(' ', message ->> 'retry', message ->> 'step', message -> 'patched') FROM vtq.alerts";
    for (retry, description, text) in [
        ("redrive('q', 1)", "plain false", "letters. "),
        ("redrive_with('q', '{}', patch => '{}')", "plain true", "letters, with a changed payload. "),
        ("redrive_reopening('q', '{}', 'pa*')", "reopen pa* false", "letters, with reopened steps. "),
        ("redrive_from_step('q', '{}', 'paid')", "from_step paid false", "letters, from an earlier step. "),
        (
            "redrive_from_start('q', '{}', message => '2')",
            "from_start true",
            "start, with a changed payload. ",
        ),
    ] {
        let s = with_notices("null").await;
        s.run(
            r#"SELECT vtq.set_queue('q', '{"on_redrive": {"queue": "alerts", "chat": true}}');
            SELECT vtq.send('q', '1'); SELECT vtq.read('q'); SELECT vtq.suspend('q', 1, 1, 'paid', 'signal', '1 ms');
            SELECT pg_sleep(0.01); SELECT vtq.read('q'); SELECT vtq.step_load('q', 1, 2); SELECT vtq.dead_letter('q', 1, 2)"#,
        )
        .await;

        s.run(&format!("SELECT vtq.{retry}")).await;

        assert_eq!(s.values::<String>(DESCRIPTION).await, [description]);
        let shown: String = s.value("SELECT message ->> 'text' FROM vtq.alerts").await;
        assert!(shown.contains(text), "{shown}");
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn doctor_accepts_a_worker_that_sends_notices_and_a_backup_role() {
    let s = with_notices(r#""alerts""#).await;
    let db = s.database();

    s.run(&format!(
        "CREATE ROLE {db}_worker; SELECT vtq.grant('q', '{db}_worker', 'work'); CREATE ROLE {db}_backup;
        GRANT USAGE ON SCHEMA vtq TO {db}_backup; GRANT SELECT ON ALL TABLES IN SCHEMA vtq TO {db}_backup"
    ))
    .await;

    assert_eq!(
        s.values::<String>("SELECT remedy FROM vtq.doctor() WHERE object LIKE 'role %'").await,
        [""; 0]
    );
}
