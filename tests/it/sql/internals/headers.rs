//! The quick test of a send's headers agrees with the one that explains a rejection.

use serde_json::{Value, json};

use crate::sql::session::Session;

#[tokio::test]
async fn both_tests_accept_the_same_headers() {
    let s = Session::new().await;
    let texts = [String::new(), "a".to_owned(), "é".repeat(200), "é".repeat(201)].map(Value::from);
    let others =
        [json!(null), json!(1), json!(true), json!([]), json!(["a"]), json!({}), json!({"vtq_a": 1})];
    let mut cases = vec![json!([{"a": 1}])];
    for value in texts.into_iter().chain(others) {
        for key in ["vtq_kind", "vtq_topic", "vtq_batch_id", "vtq_", "vtq", "VTQ_a", ""] {
            cases.push(json!({key: value}));
            cases.push(json!({"a": 1, "vtq_kind": "k", "vtq_topic": "t", key: value}));
        }
        cases.push(value);
    }
    s.run(
        "CREATE FUNCTION is_accepted(headers jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
        BEGIN
            PERFORM vtq._check_headers(headers);
            RETURN true;
        EXCEPTION WHEN invalid_parameter_value THEN
            RETURN false;
        END $$",
    )
    .await;

    let differing = format!(
        "SELECT h::text FROM (SELECT jsonb_array_elements('{}') UNION ALL SELECT NULL) AS c (h)
        WHERE vtq._are_valid_headers(h) IS DISTINCT FROM is_accepted(h)",
        Value::from(cases)
    );
    assert_eq!(s.values::<Option<String>>(&differing).await, []);
}
