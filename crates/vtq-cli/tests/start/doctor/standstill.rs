//! Findings about work that stands still although no message is ready and no attempt fails.

use super::Site;

/// Makes the messages three hours old, including their positions in their lanes.
const AGE: &str =
    "UPDATE vtq.q SET enqueued_at = enqueued_at - interval '3 h', lane_place = lane_place - 3 * 3600e6,
        arrives_at = arrives_at - interval '3 h';
    UPDATE vtq._step AS s SET run = vtq._step_run(m) FROM vtq.q AS m WHERE s.msg_id = m.msg_id";
const IS_HEALTHY: &str = "SELECT state = 'healthy' FROM vtq.health('q')";

#[tokio::test(flavor = "multi_thread")]
async fn key_behind_its_rate_limit_is_named_with_the_limit() {
    let site = Site::new(r#"{"key_rate": {"limit": 1, "interval": "1 h"}}"#).await;
    site.sql(
        "SELECT vtq.send('q', '1', exclusive_key => 'acme') FROM generate_series(1, 30);
        SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q')",
    )
    .await;
    site.until(IS_HEALTHY).await;
    site.sql(AGE).await;

    let finding = site.finding("queue.key_starved").await;

    for words in ["29 messages", "1 per 1 h (key_rate)", "due for 3 h", "Key: acme"] {
        assert!(finding.text.contains(words), "{finding:?}");
    }
    site.until("SELECT state = 'falling_behind' AND detail !~ 'acme' FROM vtq.health('q')").await;
    site.apply(&finding.fix).await;
    let _worker = site.shell("vtq start --queues q --exec true");
    site.gone(&finding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_that_stands_still_names_its_first_message() {
    for (outcome, cause) in [
        ("SELECT vtq.suspend('q', 1, 1, 'approved')", "q/1, which is suspended"),
        ("SELECT vtq.fail('q', 1, 1, '\"no\"', '1 day')", "q/1, which is retrying"),
        ("SELECT vtq.dead_letter('q', 1, 1, 'permanent_failure')", "dead letter q/1"),
        ("", "q/1, which is running"),
    ] {
        let site = Site::new(r#"{"group_on_dead": "pause"}"#).await;
        site.sql("SELECT vtq.send('q', '1', group_key => 'g') FROM generate_series(1, 2); SELECT vtq.read('q', '1 h')").await;
        site.sql(&format!("{outcome}; {AGE}")).await;

        let finding = site.finding("queue.key_starved").await;

        assert!(finding.text.contains(cause), "{finding:?}");
        site.apply(&finding.fix).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_starved_key_hides_no_other_even_if_a_retried_dead_letter_waits() {
    let site = Site::new("{}").await;
    site.sql(&format!(
        "SELECT vtq.send('q', '1', group_key => key) FROM unnest('{{a,a,b,b}}'::text[]) AS key; SELECT vtq.read('q', '1 h', 2);
        SELECT vtq.dead_letter('q', 3, 1, 'permanent_failure'); SELECT vtq.read('q', '1 h'); SELECT vtq.redrive('q', 3);
        {AGE}; UPDATE vtq.q SET last_read_at = last_read_at - interval '3 h'"
    ))
    .await;

    site.until("SELECT array_agg(error_message) = '{a,b}' FROM vtq._diagnose('{q}') WHERE code = 'queue.key_starved'").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keyed_jobs_that_wait_as_intended_are_healthy() {
    let site = Site::new(r#"{"key_rate": {"limit": 1, "interval": "1 min"}}"#).await;
    site.sql(&format!(
        "SELECT vtq.send('q', '1', group_key => 'g'), vtq.send('q', '2', exclusive_key => 'x');
        SELECT vtq.suspend('q', msg_id, read_ct, 'approved') FROM vtq.read('q', qty => 2);
        SELECT vtq.send('q', '3', group_key => 'g', delay => '1 day'); {AGE};
        SELECT vtq.send('q', '4', group_key => 'g'); UPDATE vtq.q SET enqueued_at = now() - interval '1 day' WHERE msg_id = 4"
    ))
    .await;

    site.until(IS_HEALTHY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_that_keeps_skipping_names_the_job_with_its_key() {
    let site = Site::new("{}").await;
    site.sql(
        "SELECT vtq.send('q', '1', unique_key => 'k'); SELECT vtq.suspend('q', msg_id, read_ct, 'ok') FROM vtq.read('q');
        SELECT vtq.schedule_add_v2('sync', '* * * * *', 'q', '1', unique_key => 'k')",
    )
    .await;
    let skip = |first: u32, last: u32| {
        format!(
            "SELECT vtq._fire(s.name, s.revision, nullif(s.next_at, '-infinity'),
                ARRAY(SELECT date_trunc('minute', now()) - (20 - n) * interval '1 min' FROM generate_series({first}, {last}) AS n),
                now() + interval '1 day', 0)
            FROM vtq._schedule AS s"
        )
    };
    site.sql(&skip(1, 3)).await;
    site.until("SELECT overlap_ct = 3 FROM vtq.schedule_list_v2()").await;
    site.wait(&site.url, "schedule.blocked", false).await;
    site.sql(&skip(6, 15)).await;

    let finding = site.fix("schedule.blocked").await;

    assert!(
        finding.text.contains("13 runs in a row, because q/1") && finding.text.contains("suspended"),
        "{finding:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_is_unhealthy_while_its_outcomes_cannot_be_recorded() {
    let site = Site::new("{}").await;
    site.sql(
        "CREATE FUNCTION public.is_full() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
        CREATE TRIGGER is_full BEFORE INSERT ON vtq.q_archive FOR EACH ROW EXECUTE FUNCTION public.is_full();
        SELECT vtq.send('q', '1')",
    )
    .await;
    let _worker = site.shell("vtq start --queues q --exec true");

    let finding = site.finding("queue.outcomes_not_recorded").await;

    assert!(
        finding.severity == "error" && finding.text.contains("disk of the database is full"),
        "{finding:?}"
    );
    site.until("SELECT state = 'failing' FROM vtq.health('q')").await;
    site.sql("DROP FUNCTION public.is_full CASCADE").await;
    site.gone(&finding).await;
    site.until(IS_HEALTHY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_is_unhealthy_while_postponed_suspects_wait() {
    let site = Site::new("{}").await;
    site.sql("SELECT vtq.send('q', '1')").await;
    for (read_ct, delay) in (1..).zip(["0", "0", "0", "0", "1 h"]) {
        site.sql(&format!("SELECT vtq.read('q'); SELECT vtq._postpone_suspects('q', '{{1}}', '{{{read_ct}}}', '{delay}', NULL)")).await;
    }

    let finding = site.finding("queue.suspects_waiting").await;

    assert!(finding.text.contains("at least 1 job waiting for an extra process"), "{finding:?}");
    site.wait(&site.url, "message.interrupted", false).await;
    site.sql("SELECT vtq.run_now('q', 1)").await;
    let _worker = site.shell("vtq start --queues q --exec true");
    site.gone(&finding).await;
    site.until(IS_HEALTHY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kind_without_a_handler_is_a_warning_once_no_deployment_explains_it() {
    let site = Site::new("{}").await;
    site.sql(r#"SELECT vtq.send('q', '1', '{"vtq_kind": "reset"}')"#).await;
    let deferral = r#"[{"msg_id": 1, "read_ct": 1, "verb": "defer", "wait": 3600, "lacks_handler": true}]"#;
    site.sql(&format!("SELECT vtq.read('q'); SELECT vtq._fail_many('q', '{deferral}', false, NULL)")).await;
    site.until("SELECT wait_reason = 'unknown_kind' FROM vtq.wait_reasons('q', '{1}')").await;
    site.until(IS_HEALTHY).await;

    site.sql("UPDATE vtq.q_attempts SET ended_at = ended_at - interval '20 min'").await;

    let finding = site.finding("queue.unknown_kind").await;
    assert!(finding.severity == "warning" && finding.text.contains(r#"the kind "reset""#), "{finding:?}");
    site.apply(&finding.fix).await;
    site.sql(r#"SELECT vtq.cancel_all('q', '{"wait_reason": "unknown_kind"}')"#).await;
    site.gone(&finding).await;
}
