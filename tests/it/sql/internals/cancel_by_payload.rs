//! `vtq._cancel_by_payload`, which the packages call for `cancel_all`.

use crate::sql::session::Session;

#[tokio::test]
async fn matches_beyond_one_batch_are_cancelled_as_one_operation() {
    let s = Session::with_queue("{}").await;
    s.run(r#"SELECT vtq.send('q', '{"user": 8}')"#).await;
    s.run(r#"SELECT vtq.send_batch('q', array_fill('{"user": 7, "page": 1}'::jsonb, '{1001}'))"#).await;
    s.run("SELECT vtq.read('q', qty => 2)").await;

    let cancel = r#"SELECT vtq._cancel_by_payload('q', '{"message": {"user": 7}}', NULL, 0)"#;

    assert_eq!(s.values::<i64>(cancel).await, [1001]);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q").await, [1]);
    assert_eq!(s.count("vtq.acts('q')").await, 1);
}

#[tokio::test]
async fn time_matches_in_any_zone() {
    let s = Session::with_queue("{}").await;
    for time in ["12:00:00Z", "14:00:00+02:00", "12:00:00+02:00", "12:00:01Z"] {
        s.run(&format!(r#"SELECT vtq.send('q', '{{"at": "2030-01-01T{time}"}}')"#)).await;
    }
    let filter = r#"{"message": {"at": "2030-01-01T12:00:00Z"}}"#;
    let types = r#"{"items": {"at": {"type": "instant"}}}"#;

    s.run(&format!("SELECT vtq._cancel_by_payload('q', '{filter}', '{types}', NULL)")).await;

    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q ORDER BY msg_id").await, [3, 4]);
}
