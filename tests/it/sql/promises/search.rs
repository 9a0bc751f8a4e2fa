//! `vtq.search` finds a plain value in all queues and states, and says what it has not searched.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::sql::session::Session;

async fn found(s: &Session, value: &str) -> Vec<String> {
    s.values(&format!(
        "SELECT concat_ws(' ', m ->> 'queue', m ->> 'msg_id', m ->> 'where', m ->> 'step')
        FROM jsonb_array_elements(vtq.search($v${value}$v$) -> 'matches') AS m ORDER BY 1"
    ))
    .await
}

#[tokio::test]
async fn value_is_found_in_every_queue_state_and_part() {
    let s = Session::with_queue("{}").await;
    s.run(
        r#"SELECT vtq.create_queue('r');
        SELECT vtq.send_batch('q', ARRAY['{"a": [{"b": 4711}]}', '"4711"', '{"id": "Order_4711"}', '4711.0']::jsonb[]);
        SELECT vtq.read('q', '1 h', 3);
        SELECT vtq.ack_one('q', 1, 1), vtq.dead_letter('q', 2, 1, 'permanent_failure'), vtq.suspend('q', 3, 1, 'ok');
        SELECT vtq.send('r', '1', '{"customer": "4711"}'), vtq.send('r', '1', exclusive_key => 'customer/4711');
        SELECT vtq.send('r', '{"4711": 47110, "text": "14711 4711a"}')"#,
    )
    .await;

    let expected = ["q 1 archive", "q 2 dead_letter", "q 3 live ok", "q 4 live", "r 1 live", "r 2 live"];
    assert_eq!(found(&s, "4711").await, expected);
    assert_eq!(filtered(&s, "4711").await, [2, 1, 1]);
    assert_eq!(found(&s, " ORDER_4711 ").await, ["q 3 live ok"]);
    assert_eq!(found(&s, "3").await, ["q 3 live ok", "r 3 live"]);
    assert_eq!(s.value::<i32>("SELECT jsonb_array_length(vtq.search('4711', '{r}') -> 'matches')").await, 2);
}

#[tokio::test]
async fn completed_message_is_found_by_its_exclusive_key() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', exclusive_key => 'customer/4711')").await;
    s.run("SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')").await;

    assert_eq!(found(&s, "4711").await, ["q 1 archive"]);
    assert_eq!(filtered(&s, "4711").await, [0, 0, 1]);
}

#[tokio::test]
async fn word_ends_at_an_escape_or_at_another_script_and_an_id_has_no_leading_zero() {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.send('q', to_jsonb(t)) FROM unnest(ARRAY['"order\n4711"', '订单4711已发货', 'n4711']) AS t"#).await;

    assert_eq!(found(&s, "4711").await, ["q 1 live", "q 2 live"]);
    assert_eq!(found(&s, "002").await, [""; 0]);
}

#[tokio::test]
async fn any_text_finds_itself_and_is_not_a_pattern() {
    const PARTS: [&str; 20] = [
        "a", "é", "7", "-", ".", "*", "\\", "\"", "'", "(", "[", "]", "{", "^", "$", "|", "?", "%", "@", "+",
    ];
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.send('q', '"other"')"#).await;
    let mut random = StdRng::seed_from_u64(63);
    for _ in 0..60 {
        let length = random.random_range(1..5);
        let text: String = (0..length).map(|_| PARTS[random.random_range(0..PARTS.len())]).collect();
        let id: i64 = s.value(&format!("SELECT vtq.send('q', to_jsonb($v$see {text} here$v$::text))")).await;

        assert_eq!(found(&s, &format!("{text} ")).await, [format!("q {id} live")], "{text}");
        s.run(&format!("SELECT vtq.cancel('q', {id})")).await;
    }
}

#[tokio::test]
async fn what_was_not_searched_is_listed() {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.send_batch('q', array_fill('"x"'::jsonb, '{20000}'))"#).await;
    let gap = |why: &str, place: &str| json!({"queue": "q", "where": place, "why": why});

    let enough: Value = s.value("SELECT vtq.search('x', qty => 3) -> 'unsearched'").await;
    let late: Value = s.value("SELECT vtq.search('y', time_limit => '1 ms') -> 'unsearched' -> 0").await;
    let whole: Value = s.value("SELECT vtq.search('y', time_limit => '5 min')").await;
    let other = s.another().await;
    other.run("BEGIN; LOCK vtq.q_dlq").await;
    let locked: Value =
        s.value("SELECT (vtq.search('y', time_limit => '5 min') -> 'unsearched' -> 0) - 'error'").await;

    let rest = json!({"queue": "q", "where": "live", "why": "qty", "below_id": 19998});
    assert_eq!(enough, json!([rest, gap("qty", "dead_letter"), gap("qty", "archive")]));
    assert_eq!((&late["where"], &late["why"]), (&json!("live"), &json!("time_limit")));
    assert_eq!(whole, json!({"matches": [], "unsearched": []}));
    assert_eq!(locked, gap("unreadable", "dead_letter"));
}

#[tokio::test]
async fn invalid_arguments_are_rejected() {
    let s = Session::with_queue("{}").await;

    for arguments in ["' '", "NULL", "repeat('x', 1001)", "'x', qty => 0", "'x', time_limit => '0'"] {
        assert_eq!(s.code(&format!("SELECT vtq.search({arguments})")).await, "22023", "{arguments}");
    }
    assert_eq!(s.code("SELECT vtq.search('x', '{missing}')").await, "VT001");
}

/// Counts the queued messages, dead letters and archived messages of `q` that the filter key `search` selects.
async fn filtered(s: &Session, value: &str) -> Vec<i64> {
    s.value(&format!(
        r#"SELECT ARRAY[vtq.count('q', f), vtq.dlq_count('q', f), vtq.count('q', f || '{{"state": "done"}}')]
        FROM jsonb_build_object('search', '{value}') AS f"#
    ))
    .await
}

#[tokio::test]
async fn last_error_is_found_by_the_search_and_by_the_filter() {
    let s = Session::with_queue("{}").await;
    s.run(
        r#"SELECT vtq.send('q', '{}', max_attempts => n) FROM generate_series(1, 4) AS n;
        SELECT vtq.fail('q', msg_id, read_ct, '{"class": "OSError", "code": "E2", "message": "a font is missing"}', '1 h')
        FROM vtq.read('q', qty => 3);
        SELECT vtq.read('q'); SELECT vtq.run_now('q', 3); SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')"#,
    )
    .await;

    for value in ["Font is", "OSError: a font", "E2"] {
        assert_eq!(found(&s, value).await, ["q 1 dead_letter", "q 2 live", "q 3 archive"], "{value}");
        assert_eq!(filtered(&s, value).await, [1, 1, 1], "{value}");
    }
    assert_eq!(filtered(&s, "fon").await, [0, 0, 0]);
    for value in ["\" \"", "7", "null"] {
        assert_eq!(s.code(&format!(r#"SELECT vtq.cancel_all('q', '{{"search": {value}}}')"#)).await, "22023");
    }
}
