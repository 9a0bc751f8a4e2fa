//! A job that waits for a step is not reported as late, stuck or failing. A job that only looks similar still is.

use crate::support::Cli;

const FINDINGS: &str = "SELECT string_agg(code, ' ' ORDER BY code) FROM vtq._diagnose(NULL) WHERE code ~ '^(queue|message|batch)[.]'";
const FAIL: &str = r#"vtq.fail('q', m.msg_id, m.read_ct, '{"class": "Busy"}', '0')"#;
const SLEEP: &str = "vtq.suspend('q', m.msg_id, m.read_ct, 'nap ' || m.read_ct, 'sleep', '0')";
const WAIT: &str = "vtq.suspend('q', m.msg_id, m.read_ct, 'approved')";
const DEFER: &str = "vtq.defer('q', m.msg_id, m.read_ct, '0')";
const DEFER_FOR_LONG: &str = "vtq.defer('q', m.msg_id, m.read_ct, '7 days')";

/// Gives each ready message this outcome, `times` times.
async fn deliver(cli: &Cli, times: u32, outcome: &str) {
    let once = format!("SELECT {outcome} FROM vtq.read('q', qty => 100) AS m;");
    cli.sql(&once.repeat(times as usize)).await;
}

/// Moves everything that has happened three days into the past.
async fn age(cli: &Cli) {
    cli.sql(
        "UPDATE vtq.q SET enqueued_at = enqueued_at - interval '3 days', last_read_at = last_read_at - interval '3 days';
        UPDATE vtq._step AS s SET run = vtq._step_run(m) FROM vtq.q AS m WHERE s.queue = 'q' AND s.msg_id = m.msg_id AND s.run <> 0;
        UPDATE vtq.q_attempts SET ended_at = ended_at - interval '3 days';
        UPDATE vtq._batch SET created_at = created_at - interval '3 days', sealed_at = sealed_at - interval '3 days';
        UPDATE vtq._batch_count SET counted_at = counted_at - interval '3 days'",
    )
    .await;
}

#[tokio::test]
async fn suspensions_are_not_counted_as_deferrals() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.sql("SELECT vtq.send('q', '1')").await;
    deliver(&cli, 25, SLEEP).await;
    cli.sql("SELECT vtq.read('q', '1 h')").await;
    assert_eq!(cli.sql(FINDINGS).await, "", "while it runs");

    cli.sql("SELECT vtq.release('q', '{1}', '{26}')").await;
    // An operator makes it due again and again, and it suspends on the same step each time.
    deliver(&cli, 25, &format!("{WAIT}, vtq.run_now('q', m.msg_id)")).await;
    deliver(&cli, 1, WAIT).await;
    age(&cli).await;
    assert_eq!(cli.sql(FINDINGS).await, "", "while it waits");

    cli.sql("SELECT vtq.cancel('q', 1), vtq.send('q', '2')").await;
    deliver(&cli, 1, SLEEP).await;
    deliver(&cli, 20, DEFER).await;
    deliver(&cli, 1, DEFER_FOR_LONG).await;
    assert_eq!(cli.sql(FINDINGS).await, "message.deferred");
}

#[tokio::test]
async fn failures_before_a_wait_do_not_make_a_queue_or_a_kind_fail() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.sql(
        r#"SELECT vtq.send('q', '1', '{"vtq_kind": "ship"}') FROM generate_series(1, 5);
        INSERT INTO vtq._kind_figure VALUES ('q', 1, now(), 'ship', 0, 5, 0, '{}', 0, '{}', 0)"#,
    )
    .await;
    let health =
        "SELECT concat_ws(' ', state, (SELECT kind FROM vtq.failing_kinds('q'))) FROM vtq.health('q')";
    deliver(&cli, 1, FAIL).await;
    deliver(&cli, 1, DEFER_FOR_LONG).await;
    assert_eq!(cli.sql(health).await, "failing ship");

    cli.run(&["retry", "q", "1", "2", "3", "4", "5"]).done();
    deliver(&cli, 1, WAIT).await;

    assert_eq!(cli.sql(health).await, "healthy");
    let facts = cli.run(&["explain", "q/1", "--json"]).json();
    assert_eq!(facts["state"], "retrying");
    assert!(facts["why"].as_str().unwrap().starts_with("waiting for the signal"), "{facts}");
}

#[tokio::test]
async fn batches_and_groups_behind_a_wait_of_days_are_healthy() {
    let cli = Cli::with_queues(&["q"]).await;
    // q/1 is a member of a batch and the parent of q/4. q/2 heads a group. All three have failed once.
    cli.sql(
        "SELECT vtq.fan_out('q', ARRAY['1'::jsonb]);
        SELECT vtq.send('q', '2', group_key => 'g'); SELECT vtq.send('q', '3', group_key => 'g')",
    )
    .await;
    deliver(&cli, 1, FAIL).await;
    cli.sql(
        r#"SELECT vtq.read('q', qty => 2); SELECT vtq.suspend('q', 2, 2, 'approved');
        SELECT vtq.step_start('q', 1, 2, 'kids', '[{"queue": "q", "payload": 4}]'); SELECT vtq.suspend('q', 1, 2, 'kids', 'children')"#,
    )
    .await;
    deliver(&cli, 1, FAIL).await;
    deliver(&cli, 1, WAIT).await;

    age(&cli).await;

    assert_eq!(cli.sql(FINDINGS).await, "");
    let metrics =
        "SELECT concat_ws(' ', ready, oldest_ready_age, (vtq.health('q')).state) FROM vtq.metrics('q')";
    assert_eq!(cli.sql(metrics).await, "0 healthy");
    assert!(cli.run(&["explain", "q/3"]).done().contains("behind message 2, which is suspended on a step"));
    // The time of the wait does not count as time in the backlog.
    cli.run(&["signal", "q/2", "approved"]).done();
    assert_eq!(cli.sql("SELECT oldest_ready_age < '1 day' FROM vtq.metrics('q')").await, "t");
    // Without its steps, the child is an ordinary message that is waiting for a retry.
    cli.sql("DELETE FROM vtq._step WHERE msg_id = 4").await;
    assert!(cli.sql(FINDINGS).await.contains("batch.stalled"));
}

#[tokio::test]
async fn list_names_the_step_of_a_suspended_job() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.sql("SELECT vtq.send('q', '1'), vtq.send('q', '2', delay => '1 h')").await;
    assert!(!cli.run(&["messages", "q"]).done().contains("WAIT REASON"));
    deliver(&cli, 1, WAIT).await;

    for words in [&["messages", "q"][..], &["messages", "q", "--waiting"], &["search", "1"]] {
        let table = cli.run(words).done();
        assert_eq!(table.matches(r#"suspended on signal "approved""#).count(), 1, "{table}");
    }
    assert!(!cli.run(&["messages", "q", "--payload"]).done().contains("WAIT REASON"));
}

#[tokio::test]
async fn trial_counts_a_suspended_job_as_its_status_does() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.make_dead("q", 1).await;
    let trial = cli.command(&["dlq", "retry-all", "q", "--trial", "1", "--json"]);
    let trial = tokio::task::spawn_blocking(|| crate::support::run(trial));

    while !trial.is_finished() {
        deliver(&cli, 1, WAIT).await;
    }

    assert_eq!(trial.await.unwrap().json()["done"], 1);
    assert_eq!(cli.sql("SELECT done_ct::text FROM vtq._paced_redrive").await, "1");
}
