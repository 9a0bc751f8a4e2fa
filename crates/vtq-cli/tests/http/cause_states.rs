//! The verdict on a cause needs a failure or a success since its last dead letter.

use vtq_tests::{real_errors, recurring_errors};

use crate::retry_states::{FUNCTIONS, literal};
use crate::site::{Site, between};

#[tokio::test]
async fn verdict_follows_what_has_happened_since_the_last_dead_letter() {
    let fail = |error| {
        format!(
            "SELECT vtq.send('$queue', '1', max_attempts => 2);
            SELECT vtq.fail('$queue', msg_id, read_ct, {}, '1 h') FROM vtq.read('$queue');",
            literal(error)
        )
    };
    let (errors, recurring) = (real_errors(), recurring_errors());
    let (fail_again, fail_otherwise) = (fail(&recurring[22]), fail(&errors[23]));
    let succeed = "SELECT vtq.send('$queue', '1'); SELECT vtq.ack_one('$queue', msg_id, read_ct) FROM vtq.read('$queue');";
    let wait = "UPDATE vtq.$queue_dlq SET dead_lettered_at = dead_lettered_at - interval '10 min';
        UPDATE vtq.$queue_attempts SET ended_at = ended_at - interval '10 min';";
    let cases: [(&[&str], &str); 9] = [
        (&[], "Not known to be fixed"),
        (&[wait], "Not known to be fixed"),
        (&[succeed], "Not known to be fixed"),
        (&[wait, &fail_otherwise], "Not known to be fixed"),
        (&[wait, &fail_again], "Still failing"),
        (&[&fail_again, wait], "Still failing"),
        (&[wait, &fail_again, succeed], "Still failing"),
        (&[wait, succeed], "Appears resolved"),
        (&[&fail_again, wait, succeed], "Appears resolved"),
    ];
    let site = Site::new().await;
    site.sql(FUNCTIONS).await;
    let bury = format!(
        r#"SELECT vtq.create_queue('$queue', '{{"max_attempts": 1}}'), bury('$queue', 2, {});"#,
        literal(&errors[22])
    );
    for (number, (history, _)) in cases.iter().enumerate() {
        site.sql(&format!("{bury} {}", history.concat()).replace("$queue", &format!("case_{number}"))).await;
    }

    let mut verdicts = Vec::new();
    for number in 0..cases.len() {
        let page = site.dead_letter_page(&format!("case_{number}")).await;
        verdicts.push(between(between(&page, "class=\"box\"", "<p>"), "<h2>", "</h2>").to_owned());
    }

    assert_eq!(verdicts, cases.map(|(_, verdict)| verdict));
}

#[tokio::test]
async fn past_outage_is_not_resolved_without_a_success() {
    let site = Site::new().await;
    site.sql(&format!(
        r#"{FUNCTIONS} SELECT vtq.set_queue('orders', '{{"max_attempts": 1}}'), bury('orders', 20, {});
        UPDATE vtq.orders_dlq SET dead_lettered_at = now() - interval '10 min';
        UPDATE vtq.orders_attempts SET ended_at = now() - interval '10 min'"#,
        literal(&real_errors()[23])
    ))
    .await;

    let page = site.page_with("/", " failed from ").await;

    assert!(between(&page, "<h1>", "</h1>").ends_with("No job has been seen to succeed since."), "{page}");
}
