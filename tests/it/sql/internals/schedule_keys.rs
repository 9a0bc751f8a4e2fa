//! Schedules with keys, fired as a worker fires them.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::Session;

const COMPLETE: &str = "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 9)";

async fn with_schedule(options: &str) -> Session {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "SELECT vtq.schedule_add_v2('s', '0 0 * * *', 'q', '1', {options});
        UPDATE vtq._schedule SET next_at = '2020-01-01 00:00+00', due_at = '2020-01-01 00:00+00', added_at = '2019-01-01'"
    ))
    .await;
    s
}

/// The call that fires the run of a day in January 2020.
fn call(day: u32) -> String {
    let (tick, next) = (format!("2020-01-{day:02} 00:00+00"), format!("2020-01-{:02} 00:00+00", day + 1));
    format!(
        "SELECT f.msg_id FROM vtq._due_for('{{q}}', 1) AS d, vtq._fire('s', d.revision, '{tick}', '{{{tick}}}', '{next}', 0) AS f"
    )
}

/// Fires a run, and returns the number of messages sent.
async fn fire(s: &Session, day: u32) -> usize {
    s.values::<i64>(&call(day)).await.len()
}

#[tokio::test]
async fn a_unique_key_skips_runs_until_the_previous_message_is_completed() {
    let s = with_schedule("unique_key => 'k'").await;

    assert_eq!([fire(&s, 1).await, fire(&s, 2).await], [1, 0], "queued");
    s.read(1).await;
    assert_eq!(fire(&s, 3).await, 0, "running");
    s.run("SELECT vtq.fail('q', 1, 1)").await;
    assert_eq!(fire(&s, 4).await, 0, "waiting for a retry");

    let listed = "SELECT sent_ct, skipped_ct, overlap_ct, last_msg_id, last_tick_at = '2020-01-01 00:00+00' AS is_first_sent,
        last_overlap_at = '2020-01-04 00:00+00' AS is_last_skipped FROM vtq.schedule_list_v2()";
    let expected = json!({
        "sent_ct": 1, "skipped_ct": 0, "overlap_ct": 3, "last_msg_id": 1, "is_first_sent": true, "is_last_skipped": true
    });
    assert_eq!(s.row(listed).await, expected);
    assert_eq!(
        s.refusal("SELECT vtq.schedule_run('s')").await,
        "VT007 schedule \"s\" cannot run now: its unique_key \"k\" is taken by message 1 of queue \"q\""
    );
    s.run(&format!("SELECT vtq.run_now('q', 1); {COMPLETE}")).await;
    assert_eq!(fire(&s, 5).await, 1);
}

#[tokio::test]
async fn a_message_that_cannot_run_any_more_skips_no_run() {
    let s = with_schedule("unique_key => 'k'").await;
    s.run("SELECT vtq.send('q', '0', unique_key => 'k', unique_until => 'started')").await;
    s.run("SELECT vtq.fail('q', msg_id, read_ct) FROM vtq.read('q'); SELECT vtq.run_now('q', 1)").await;

    assert_eq!(fire(&s, 1).await, 1, "it supersedes the retry");
    s.run("UPDATE vtq.q SET expires_at = now() - interval '1 s' WHERE msg_id = 2").await;
    assert_eq!(fire(&s, 2).await, 1, "the previous run has expired");

    assert_eq!(s.read(9).await, [3]);
}

#[tokio::test]
async fn with_a_group_key_or_an_exclusive_key_each_run_waits() {
    for key in ["group_key => 'k'", "exclusive_key => 'k'"] {
        let s = with_schedule(key).await;

        assert_eq!([fire(&s, 1).await, fire(&s, 2).await], [1, 1]);

        assert_eq!([s.read(9).await, s.read(9).await], [vec![1], vec![]], "{key}");
        s.run("SELECT vtq.ack_one('q', 1, 1)").await;
        assert_eq!(s.read(9).await, [2], "{key}");
    }
}

#[tokio::test]
async fn due_runs_keep_their_keys_when_the_schedule_is_replaced() {
    let s = with_schedule("unique_key => 'k'").await;

    s.run("SELECT vtq.schedule_add('s', '0 1 * * *', 'q', '2')").await;
    s.run("SELECT vtq._fire('s', (SELECT revision FROM vtq._schedule), NULL, '{}', '2100-01-01', 0)").await;

    assert_eq!([fire(&s, 1).await, fire(&s, 2).await], [1, 0]);
    assert_eq!(s.value::<Option<String>>("SELECT unique_key FROM vtq.schedule_list_v2()").await, None);
    for keys in ["unique_key => ''", "group_key => 'a', exclusive_key => 'b'"] {
        assert_eq!(
            s.code(&format!("SELECT vtq.schedule_add_v2('t', '@daily', 'q', '1', {keys})")).await,
            "22023"
        );
    }
}

#[tokio::test]
async fn a_worker_role_sends_keyed_runs_only_through_the_owners_functions() {
    let owner = with_schedule("unique_key => 'k', group_key => 'g'").await;
    let role = Role::create(&owner, "worker").await;
    let name = role.name();
    owner.run(&format!("SELECT vtq.grant('q', '{name}', 'work')")).await;
    let worker = owner.another().await;
    worker.run(&format!("SET SESSION AUTHORIZATION {name}")).await;

    assert_eq!([fire(&worker, 1).await, fire(&worker, 2).await], [1, 0]);
    owner.run(&format!("SELECT vtq.grant('q', '{name}', 'fire'); {COMPLETE}")).await;
    assert_eq!(fire(&worker, 3).await, 1);

    owner.run(&format!("ALTER FUNCTION vtq.\"_q.enqueue_v2\" OWNER TO {name}")).await;
    assert!(
        worker.refusal(&call(4)).await.starts_with("42501 only the owner of queue \"q\" can send schedule")
    );
    owner.run("ALTER FUNCTION vtq.\"_q.enqueue_v2\" OWNER TO CURRENT_USER").await;

    owner.run(&format!("SELECT vtq.grant('q', '{name}', 'send_unique'); {COMPLETE}")).await;
    assert_eq!([fire(&worker, 4).await, fire(&worker, 5).await], [1, 0]);
    role.drop(&owner).await;
}
