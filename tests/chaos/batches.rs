//! A thousand batches run while workers are killed, the server restarts, and an operator interferes.

use std::time::Duration;

use tokio_postgres::{Client, NoTls};
use vtq_dev::StopMode;
use vtq_tests::wait_until;

use crate::child::Child;
use crate::harness::{Dice, Stage, short_lease};
use crate::verdict::number;

const ROUNDS: u64 = 20;
const BATCHES_PER_ROUND: u64 = 50;
const QUEUES: &str = "q,other";

/// Creates the other queues, and logs every insert and delete of a member. A member is identified by its payload's `n`.
const SETUP: &str = r#"
    SELECT vtq.create_queue('follow_ups'), vtq.create_queue('other', '{"visibility_timeout": 2, "max_attempts": 10}');
    CREATE TABLE change (batch_id bigint, n text, is_insert boolean, xid xid8, at timestamptz);
    CREATE FUNCTION log_change() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE
        m record := coalesce(NEW, OLD);
    BEGIN
        INSERT INTO public.change VALUES (m.batch_id, m.message ->> 'n', TG_OP = 'INSERT', pg_current_xact_id(), clock_timestamp());
        RETURN NULL;
    END $$;
    CREATE TRIGGER log_change AFTER INSERT OR DELETE ON vtq.q FOR EACH ROW EXECUTE FUNCTION log_change();
    CREATE TRIGGER log_change AFTER INSERT OR DELETE ON vtq.other FOR EACH ROW EXECUTE FUNCTION log_change();
    -- The runs of both queues are recorded by message ID.
    ALTER TABLE vtq.other ALTER msg_id RESTART 1000000"#;

/// What each batch has really done, without the counts that vtq keeps. A move is not an exit.
const FACTS: &str = "
    CREATE TABLE member AS
    SELECT t.batch_id, t.n, min(t.at) AS entered_at, min(t.at) FILTER (WHERE t.gain < 0) AS first_exit_at
    FROM (SELECT batch_id, n, max(at) AS at, sum(CASE WHEN is_insert THEN 1 ELSE -1 END) AS gain FROM change GROUP BY 1, 2, xid) AS t
    GROUP BY 1, 2;
    CREATE TABLE done AS
    SELECT message ->> 'n' AS n, archived_at FROM vtq.q_archive UNION ALL SELECT message ->> 'n', archived_at FROM vtq.other_archive;
    CREATE TABLE follow_up AS
    SELECT (headers #> '{vtq_batch_summary,batch_id}')::bigint AS batch_id, message #>> '{}' AS event, enqueued_at FROM vtq.follow_ups;
    ANALYZE member, done, follow_up;
    CREATE TABLE fact AS
    SELECT s.*, f.on_end_ct, f.on_success_ct, m.member_ct, m.done_ct, m.last_done_at
    FROM vtq.batches(qty => 10000) AS s
    LEFT JOIN (
        SELECT batch_id, count(*) FILTER (WHERE event = 'end') AS on_end_ct, count(*) FILTER (WHERE event = 'success') AS on_success_ct
        FROM follow_up GROUP BY 1
    ) AS f USING (batch_id)
    LEFT JOIN (
        SELECT batch_id, count(*) AS member_ct, count(archived_at) AS done_ct, max(archived_at) AS last_done_at
        FROM member LEFT JOIN done USING (n) GROUP BY 1
    ) AS m USING (batch_id)";

/// Each rule, and the rows that violate it.
const RULES: [(&str, &str); 5] = [
    ("on_end is sent once", "fact WHERE on_end_ct IS DISTINCT FROM 1"),
    (
        "on_success is sent once if all members have succeeded",
        "fact WHERE on_success_ct <> (done_ct = member_ct AND cancelled_at IS NULL)::integer",
    ),
    ("the counts are exact", "fact WHERE (total, succeeded) IS DISTINCT FROM (member_ct, done_ct)"),
    (
        "on_success follows the last acknowledgement",
        "fact JOIN follow_up USING (batch_id) WHERE event = 'success' AND enqueued_at < last_done_at",
    ),
    (
        "on_end follows the seal, and the exit of every member",
        "fact JOIN follow_up USING (batch_id) JOIN member USING (batch_id)
        WHERE event = 'end' AND (enqueued_at < sealed_at OR entered_at < enqueued_at AND first_exit_at > enqueued_at)",
    ),
];

/// Runs statements on a new connection, and retries after a restart or a deadlock. They must be safe to repeat.
pub(crate) async fn run(url: &str, sql: &str) {
    let has_run = async || {
        let Ok((client, connection)) = tokio_postgres::connect(url, NoTls).await else { return false };
        tokio::spawn(connection);
        let Err(error) = client.batch_execute(sql).await else { return true };
        let is_transient = error.code().is_none_or(|code| ["08", "40", "57"].contains(&&code.code()[..2]));
        assert!(is_transient, "{sql}\n{error:?}");
        false
    };
    wait_until(Duration::from_secs(60), sql, has_run).await;
}

/// Creates batches of three members. Every other one stays open until the next round. Some members fail, and some add one more.
fn send_round(round: u64) -> String {
    let (first, last) = (round * BATCHES_PER_ROUND, (round + 1) * BATCHES_PER_ROUND - 1);
    format!(
        r#"SELECT vtq.batch_seal(batch_id) FROM vtq.batches('open') WHERE name::integer < {first};
        WITH created AS MATERIALIZED (
            SELECT b, vtq.batch_create(
                b::text, '{{"queue": "follow_ups", "message": "end"}}', '{{"queue": "follow_ups", "message": "success"}}'
            ) AS id
            FROM generate_series({first}, {last}) AS b
            WHERE NOT EXISTS (SELECT FROM vtq._batch WHERE name = '{first}')
        )
        SELECT (
            SELECT count(*) FROM vtq.send_batch('q', ARRAY(
                SELECT jsonb_build_object('n', n, 'takes_ms', n % 20, 'adds_member', n % 13 = 0 AND n % 11 <> 0, 'fate', CASE
                    WHEN n % 11 = 0 THEN 'permanent' WHEN n % 17 = 0 THEN 'retry' ELSE 'done'
                END)
                FROM generate_series(3 * b + 1, 3 * b + 3) AS n
            ), array_fill(jsonb_build_object('vtq_batch_id', id), '{{3}}'), delay => b % 4 * interval '100 ms')
        ), CASE WHEN b % 2 = 0 THEN vtq.batch_seal(id) END
        FROM created"#
    )
}

/// One of each kind of interference, each in its own transaction.
fn operations(dice: &mut Dice) -> [String; 6] {
    let mut some_batch =
        || format!("SELECT DISTINCT batch_id FROM vtq.q ORDER BY 1 DESC OFFSET {} LIMIT 1", dice.below(10));
    let (first, second) = (some_batch(), some_batch());
    let queue = ["q", "other"][dice.below(2) as usize];
    [
        format!("SELECT vtq.batch_cancel(batch_id) FROM ({first}) AS b"),
        format!("SELECT vtq.cancel_all('q', jsonb_build_object('batch_id', batch_id)) FROM ({second}) AS b"),
        "SELECT vtq.move_all('q', 'other', '{\"is_due\": false}', 15)".into(),
        format!("SELECT vtq.redrive_with('{queue}', '{{}}', '{{\"fate\": \"done\"}}', qty => 8)"),
        format!("SELECT vtq.dlq_purge_all('{queue}', '{{}}', 1)"),
        format!(
            "SELECT vtq.undo('q', act) FROM (SELECT act FROM vtq.acts('q') OFFSET {} LIMIT 2) AS a",
            dice.below(4)
        ),
    ]
}

pub(crate) async fn count(client: &Client, rows: &str) -> i64 {
    number(client, &format!("SELECT count(*) FROM {rows}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_follow_up_is_sent_once_and_never_early() {
    let mut stage = Stage::new("batches", short_lease(2)).await;
    let url = stage.cluster.url();
    run(&url, SETUP).await;
    let mut children = [Child::on_queues(&stage, QUEUES), Child::on_queues(&stage, QUEUES)];

    for round in 0..ROUNDS {
        run(&url, &send_round(round)).await;
        for operation in operations(&mut stage.dice) {
            run(&url, &operation).await;
        }
        stage.dice.wait(50, 300).await;
        if round % 7 == 6 {
            stage.cluster.restart([StopMode::Fast, StopMode::Immediate][round as usize % 2]).unwrap();
        } else if round % 2 == 1 {
            let place = stage.dice.below(2) as usize;
            std::mem::replace(&mut children[place], Child::on_queues(&stage, QUEUES)).kill(&stage.runs);
        }
    }
    run(&url, "SELECT vtq.batch_seal(batch_id) FROM vtq.batches('open')").await;

    // Only the workers may finish the batches.
    let client = stage.client().await;
    let unfinished = "(SELECT FROM vtq.q UNION ALL SELECT FROM vtq.other UNION ALL SELECT FROM vtq._batch_count WHERE is_pending) AS u";
    wait_until(Duration::from_secs(180), "every batch to be finished", async || {
        count(&client, unfinished).await == 0
    })
    .await;
    for child in children {
        child.stop();
    }
    client.batch_execute(FACTS).await.unwrap();
    assert_eq!(count(&client, "fact WHERE state IN ('ended', 'succeeded')").await, 1000);
    for (rule, violations) in RULES {
        assert_eq!(count(&client, violations).await, 0, "{rule}");
    }
    for (what, condition) in [
        ("succeeded", "state = 'succeeded'"),
        ("succeeded after their end", "succeeded_at > ended_at"),
        ("have dead members", "dead > 0"),
        ("have dropped members", "dropped > 0"),
        ("were cancelled", "cancelled_at IS NOT NULL"),
        ("were moved", "cardinality(queues) = 2"),
        ("have added members", "total > 3"),
    ] {
        eprintln!("batches: {} {what}", count(&client, &format!("fact WHERE {condition}")).await);
    }
    assert!(count(&client, "fact WHERE state = 'succeeded' AND total > 3").await > 0);
    assert!(count(&client, "fact WHERE state = 'ended'").await > 0);
}
