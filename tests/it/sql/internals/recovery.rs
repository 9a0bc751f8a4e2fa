//! How suspects are isolated after lost workers, and how reads pass over them.

use crate::sql::session::Session;

const LOSE: &str = "SELECT vtq.read('q', '1 ms', 2000); SELECT pg_sleep(0.002);";
const BOTH: &str = "{only_suspect,worker}";

async fn after_losses(options: &str, message_ct: i32, loss_ct: usize) -> Session {
    let s = Session::with_queue(options).await;
    s.run(&format!("SELECT vtq.send_batch('q', array_fill('1'::jsonb, '{{{message_ct}}}'))")).await;
    s.run(&LOSE.repeat(loss_ct)).await;
    s
}

async fn read(s: &Session, skipped: &str) -> Vec<i64> {
    let terms = format!("NULL, NULL, NULL, '{skipped}', true");
    s.values(&format!(r#"SELECT msg_id FROM vtq."_q.claim"('1 hour', 10, NULL, NULL, 7, {terms})"#)).await
}

async fn isolation(s: &Session, is_next: bool) -> String {
    s.value(&format!("SELECT isolation FROM vtq._describe_suspects('q', '{{1}}', {is_next}, true)")).await
}

#[tokio::test]
async fn rule_depends_on_expired_leases_crashes_and_attempts() {
    let s = Session::new().await;
    // The arguments are lapsed_ct, crash_ct, charged_ct and max_attempts.
    for (arguments, with_processes, without) in [
        ("1, NULL, 2, 3", "none", "none"),
        ("1, NULL, 2, 2", "worker", "worker"),
        ("2, NULL, 3, 5", "only_suspect", "only_suspect"),
        ("2, NULL, 3, 3", "worker", "worker"),
        ("3, NULL, 4, 9", "worker", "worker"),
        ("0, NULL, 2, 5", "none", "none"),
        ("0, NULL, 3, 5", "none", "worker"),
        ("0, 2, 1, 1", "process", "worker"),
        ("1, 2, 1, 5", "none", "worker"),
        ("1, 2, 1, 1", "worker", "worker"),
        ("2, 2, 1, 5", "only_suspect", "worker"),
    ] {
        let rule =
            format!("SELECT vtq._suspect_isolation({arguments}, p) FROM unnest('{{t,f}}'::boolean[]) AS p");
        assert_eq!(s.values::<String>(&rule).await, [with_processes, without], "{arguments}");
    }
}

#[tokio::test]
async fn isolation_is_the_same_after_a_sweep_a_read_and_a_release() {
    let s = after_losses("{}", 1, 0).await;
    for expected in ["none", "only_suspect", "worker"] {
        s.run(LOSE).await;
        assert_eq!(isolation(&s, true).await, expected);
        s.run("SELECT vtq.sweep('q')").await;
        assert_eq!(isolation(&s, true).await, expected);
        assert_eq!(read(&s, "{}").await, [1]);
        assert_eq!(isolation(&s, false).await, expected);
        s.run("SELECT vtq.release('q', '{1}', ARRAY(SELECT read_ct FROM vtq.q))").await;
        assert_eq!(isolation(&s, true).await, expected);
    }
}

#[tokio::test]
async fn failure_ends_a_series_of_expired_leases() {
    let s = after_losses(r#"{"max_attempts": 9}"#, 1, 2).await;

    s.run("SELECT vtq.fail('q', 1, read_ct, 'declined', '0 s') FROM vtq.read('q')").await;
    s.run(LOSE).await;

    assert_eq!(isolation(&s, true).await, "none");
}

#[tokio::test]
async fn waiting_suspects_keep_their_place_and_use_no_limit_or_history() {
    let s = after_losses("{}", 1100, 2).await;
    s.run(r#"SELECT vtq.set_queue('q', '{"rate": {"limit": 3, "interval": "1 day"}, "max_in_flight": 3}')"#)
        .await;
    let later = s.send().await;

    assert_eq!(read(&s, "{}").await, [1]);
    assert_eq!(read(&s, BOTH).await, [later]);
    assert!(read(&s, BOTH).await.is_empty());
    let why: String = s.value("SELECT vtq.explain('q', 2) ->> 'why'").await;
    assert!(why.contains("waits for a worker without another suspect"), "{why}");
    s.send().await;
    assert_eq!(read(&s, "{worker}").await, [2]);

    assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.q WHERE read_ct = 2").await, 1098);
    assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.q_attempts WHERE outcome <> 'abandoned'").await, 0);
}

#[tokio::test]
async fn waiting_suspect_keeps_the_turn_of_its_group() {
    let s = Session::with_queue(r#"{"max_attempts": 2}"#).await;
    s.run("SELECT vtq.send('q', '1', group_key => 'a') FROM generate_series(1, 2)").await;
    s.run(LOSE).await;
    s.run("SELECT vtq.send('q', '1', group_key => 'b')").await;

    assert_eq!(read(&s, "{worker}").await, [3]);
    assert_eq!(read(&s, "{}").await, [1]);
}

#[tokio::test]
async fn other_readers_get_all_suspects() {
    let s = after_losses("{}", 3, 2).await;
    assert!(read(&s, BOTH).await.is_empty());

    assert_eq!(s.read(10).await, [1, 2, 3]);
}

#[tokio::test]
async fn open_breaker_lets_no_message_through_in_place_of_a_waiting_suspect() {
    let s = after_losses("{}", 3, 2).await;
    let overdue = |skipped| format!("SELECT overdue_ct FROM vtq._overdue_v2('q', '0', 9, '{skipped}', true)");

    assert_eq!(s.values::<i32>(&overdue("{}")).await, [3]);
    assert!(s.values::<i32>(&overdue(BOTH)).await.is_empty());
}
