//! The dead-letter page and `vtq dlq status` show the same state of a paced retry.

use serde_json::{Value, json};
use vtq_tests::{real_errors, recurring_errors};

use crate::server::vtq;
use crate::site::{Site, between};

/// `bury` adds dead letters with an error, and `cause` returns the filter for the largest cause. `work` advances the
/// retry while a consumer completes messages, or fails them if it is given an error.
pub(crate) const FUNCTIONS: &str = "
    CREATE FUNCTION bury(queue text, qty integer, error jsonb) RETURNS void LANGUAGE sql AS $$
        SELECT vtq.send(queue, to_jsonb(n), unique_key => 'order-' || n) FROM generate_series(1, qty) AS n;
        SELECT count(vtq.fail(queue, msg_id, read_ct, error)) FROM vtq.read(queue, qty => qty);
    $$;
    CREATE FUNCTION cause(queue text) RETURNS jsonb LANGUAGE sql AS $$
        SELECT jsonb_build_object('cause', c.cause) FROM vtq.dlq_causes(queue, qty => 1) AS c
    $$;
    CREATE FUNCTION work(queue text, qty integer, error jsonb DEFAULT NULL) RETURNS void LANGUAGE plpgsql AS $$
    DECLARE
        job record;
    BEGIN
        FOR n IN 1..qty LOOP
            PERFORM vtq.redrive_step(queue);
            SELECT * INTO STRICT job FROM vtq.read(queue);
            IF error IS NULL THEN
                PERFORM vtq.ack_one(queue, job.msg_id, job.read_ct);
            ELSE
                PERFORM vtq.fail(queue, job.msg_id, job.read_ct, error, '1 h');
            END IF;
        END LOOP;
        PERFORM vtq.redrive_step(queue), vtq.redrive_step(queue);
    END
    $$;
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'the tenant is frozen'; END $$;
";

const TRIAL: &str = "SELECT vtq.redrive_start('$queue', cause('$queue'), trial => 5)";
const COUNTED: &str = "SELECT vtq.redrive_start('$queue', cause('$queue'), max_failures => 5)";
const STRICT: &str =
    "SELECT vtq.redrive_start('$queue', cause('$queue'), rate => 1, per => '1 h', max_failures => 1)";
const TWO_ATTEMPTS: &str = r#"SELECT vtq.set_queue('$queue', '{"max_attempts": 2}')"#;

/// A history of a retry, and what is shown after it.
struct Case {
    dead_letters: u32,
    /// `$again` is the error of the dead letters with other IDs in it, and `$other` is the error of another cause.
    history: &'static [&'static str],
    state: &'static str,
    shown: &'static [&'static str],
    /// `$cause` is the ID of the retried cause.
    omitted: &'static [&'static str],
}

const CASES: &[Case] = &[
    Case {
        dead_letters: 7,
        history: &[TRIAL, "SELECT work('$queue', 1)"],
        state: "trial running",
        shown: &["Waiting for a worker"],
        omitted: &["Purge instead"],
    },
    Case {
        dead_letters: 7,
        history: &[TRIAL, "SELECT work('$queue', 5)"],
        state: "trial succeeded",
        shown: &["Retry the remaining 2?"],
        omitted: &[],
    },
    Case {
        dead_letters: 7,
        history: &[TRIAL, "SELECT work('$queue', 4), vtq.cancel('$queue', 5), work('$queue', 0)"],
        state: "trial ended: 4 of 5 completed",
        shown: &["removed</li>", "Retry the remaining 2?"],
        omitted: &[],
    },
    Case {
        dead_letters: 7,
        history: &[TRIAL, "SELECT work('$queue', 1, $again)"],
        state: "stopped because the trial failed",
        shown: &["with the same error", "back in the dead-letter queue", "Try again"],
        omitted: &["a different error"],
    },
    Case {
        dead_letters: 7,
        history: &[TWO_ATTEMPTS, TRIAL, "SELECT work('$queue', 1, $again)"],
        state: "stopped because the trial failed",
        shown: &["with the same error", "has attempts left"],
        omitted: &["a different error"],
    },
    Case {
        dead_letters: 1,
        history: &[TRIAL, "SELECT work('$queue', 1, $other)"],
        state: "stopped because the trial failed",
        shown: &["with a different error", "1 dead letter with one cause"],
        omitted: &["the same error", "$cause"],
    },
    Case {
        dead_letters: 7,
        history: &[
            TRIAL,
            "SELECT work('$queue', 0), vtq.redrive_stop('$queue')",
            "SELECT vtq.undo('$queue', act) FROM vtq.redrive_status('$queue')",
        ],
        state: "stopped on request",
        shown: &["restored</li>"],
        omitted: &["failed again"],
    },
    Case {
        dead_letters: 7,
        history: &[TRIAL, "SELECT work('$queue', 5), vtq.redrive_continue('$queue', start_in => '1 h')"],
        state: "waiting to start",
        shown: &["You can undo until the countdown ends."],
        omitted: &[],
    },
    Case {
        dead_letters: 7,
        history: &[STRICT, "SELECT work('$queue', 1)"],
        state: "running",
        shown: &["1 of 7 are back in the queue", "1 completed"],
        omitted: &[],
    },
    Case {
        dead_letters: 7,
        history: &[STRICT, "SELECT work('$queue', 1, $again)"],
        state: "stopped after too many failures",
        shown: &["is a dead letter again with the same error"],
        omitted: &[],
    },
    Case {
        dead_letters: 7,
        history: &[
            TWO_ATTEMPTS,
            STRICT,
            "SELECT work('$queue', 1, $other)",
            "UPDATE vtq._paced_redrive SET changed_at = now() - interval '2 min' WHERE queue = '$queue'",
            "SELECT work('$queue', 0)",
        ],
        state: "stopped after too many failures of messages that have attempts left",
        shown: &["has attempts left after a failure with a different error"],
        omitted: &[],
    },
    Case {
        dead_letters: 7,
        history: &[
            COUNTED,
            "CREATE TRIGGER frozen BEFORE INSERT ON vtq.$queue FOR EACH ROW EXECUTE FUNCTION refuse()",
            "SELECT work('$queue', 0)",
        ],
        state: "stopped by an error",
        shown: &["The tenant is frozen"],
        omitted: &[],
    },
    Case {
        dead_letters: 1,
        history: &[
            "SELECT vtq.send('$queue', '1', unique_key => 'order-1')",
            TRIAL,
            "SELECT work('$queue', 0)",
        ],
        state: "nothing retried, because the unique keys are in use",
        shown: &["Try again"],
        omitted: &[],
    },
    Case {
        dead_letters: 7,
        history: &[COUNTED, "SELECT work('$queue', 7)"],
        state: "finished: 7 completed",
        shown: &["No dead letters remain."],
        omitted: &["Purge instead", "Try again"],
    },
    Case {
        dead_letters: 7,
        history: &[
            TRIAL,
            "SELECT work('$queue', 5), vtq.redrive_continue('$queue', max_failures => 5), work('$queue', 2, $other)",
        ],
        state: "finished: 5 completed, 2 failed again",
        shown: &["is a dead letter again with a different error"],
        omitted: &["$cause"],
    },
    Case {
        dead_letters: 60,
        history: &[COUNTED, "SELECT work('$queue', 58), work('$queue', 2, $again)"],
        state: "finished: 58 completed, 2 failed again",
        shown: &["is a dead letter again with the same error", "Type <b>2</b>", "Try again"],
        omitted: &[],
    },
    Case {
        dead_letters: 3,
        history: &[TWO_ATTEMPTS, COUNTED, "SELECT work('$queue', 2), work('$queue', 1, $again)"],
        state: "finished: 2 completed, 1 pending",
        shown: &["has attempts left after a failure with the same error"],
        omitted: &[],
    },
    Case {
        dead_letters: 2,
        history: &[
            "SELECT vtq.send('$queue', '1', delay => '1 h', unique_key => 'order-1')",
            COUNTED,
            "SELECT work('$queue', 1)",
        ],
        state: "finished: 1 completed, 1 skipped",
        shown: &["their unique keys are in use"],
        omitted: &[],
    },
    Case {
        dead_letters: 3,
        history: &["SELECT vtq.redrive_start('$queue', cause('$queue')), work('$queue', 0)"],
        state: "finished: 3 retried",
        shown: &[],
        omitted: &["completed"],
    },
];

pub(crate) fn literal(error: &Value) -> String {
    format!("$json${error}$json$")
}

/// Returns the state of the retry on a dead-letter page, as the CLI writes it.
pub(crate) fn shown_state(page: &str) -> String {
    page.split_once("<h2 id=\"retry\">").map_or("", |(_, rest)| between(rest, "", "</h2>")).to_lowercase()
}

/// Returns the column STATE of a queue in the output of `vtq dlq status`.
pub(crate) fn printed_state(output: &str, queue: &str) -> String {
    let line = output.lines().find_map(|line| line.strip_prefix(&format!("{queue} ")));
    between(line.unwrap_or_else(|| panic!("no {queue} in {output}")).trim_start(), "", "  ").to_owned()
}

async fn site() -> Site {
    let site = Site::new().await;
    site.sql(FUNCTIONS).await;
    site.sql(r#"SELECT vtq.set_queue('orders', '{"max_attempts": 1}')"#).await;
    site
}

#[tokio::test]
async fn page_and_command_show_the_same_state_after_every_history() {
    let site = site().await;
    let (errors, recurring) = (real_errors(), recurring_errors());
    let mut causes = Vec::new();
    for (number, case) in CASES.iter().enumerate() {
        let queue = format!("case_{number}");
        let create = format!(
            r#"SELECT vtq.create_queue('{queue}', '{{"max_attempts": 1}}'), bury('{queue}', {}, {});
            SELECT cause('{queue}') ->> 'cause'"#,
            case.dead_letters,
            literal(&errors[number])
        );
        causes.push(site.sql(&create).await);
        let history = case.history.join("; ").replace("$queue", &queue);
        let history = history.replace("$again", &literal(&recurring[number]));
        site.sql(&history.replace("$other", &literal(&errors[number + 1]))).await;
    }
    let output = String::from_utf8(vtq(site.db.url(), &["dlq", "status"]).output().unwrap().stdout).unwrap();

    let mut wrong = Vec::new();
    for (number, case) in CASES.iter().enumerate() {
        let queue = format!("case_{number}");
        let page = site.dead_letter_page(&queue).await;
        let printed = printed_state(&output, &queue).replace(": the tenant is frozen", "");
        if [shown_state(&page).as_str(), &printed] != [case.state; 2] {
            wrong.push(format!("{queue}: {:?} and {printed:?}, not {:?}", shown_state(&page), case.state));
        }
        for text in case.shown.iter().filter(|text| !page.contains(**text)) {
            wrong.push(format!("{queue}: the page lacks {text:?}"));
        }
        let omitted = case.omitted.iter().chain(&["Resolved", "Still failing", "Appears resolved"]);
        for text in omitted.filter(|text| page.contains(&text.replace("$cause", &causes[number]))) {
            wrong.push(format!("{queue}: the page has {text:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Returns the heading of a trial in which a dead letter with one error fails with another.
async fn failed_trial(site: &Site, before: &Value, after: &Value) -> String {
    let trial = TRIAL.replace("$queue", "orders");
    let (before, after) = (literal(before), literal(after));
    site.sql(&format!(
        "DELETE FROM vtq.orders_dlq; SELECT bury('orders', 1, {before}); {trial}; SELECT work('orders', 1, {after})"
    ))
    .await;
    between(&site.dead_letter_page("orders").await, " failed with ", "</h3>").to_owned()
}

#[tokio::test]
async fn real_error_is_the_same_with_other_ids_and_differs_from_its_neighbor() {
    let site = site().await;
    let (errors, recurring) = (real_errors(), recurring_errors());

    for (pair, recurring) in errors.chunks(2).zip(recurring.chunks(2)) {
        let heading = failed_trial(&site, &pair[0], &recurring[0]).await;
        assert!(heading.starts_with("the same error"), "{pair:?}: {heading}");

        let heading = failed_trial(&site, &pair[0], &pair[1]).await;
        assert!(heading.starts_with("a different error"), "{pair:?}: {heading}");
        assert_ne!(between(&heading, "“", "”"), between(&heading, "instead of “", "”"));
    }
}

#[tokio::test]
async fn failed_trial_quotes_the_part_of_the_error_that_differs() {
    let site = site().await;
    let long = |status: &str| {
        let context =
            "cannot synchronize the subscription of the customer with the billing provider: ".repeat(2);
        json!({"class": "SyncError", "message": format!("{context}the request ended with status {status}")})
    };
    let coded = |code: &str| json!({"class": "SmtpError", "code": code, "message": "the mail was rejected"});

    let heading = failed_trial(&site, &long("503"), &long("401")).await;
    assert!(heading.starts_with("a different error"), "{heading}");
    assert!(heading.contains("status 401”, instead of") && heading.contains("status 503”"), "{heading}");

    let heading = failed_trial(&site, &coded("451"), &coded("550")).await;
    assert_eq!(heading, "a different error: “SmtpError 550”, instead of “SmtpError 451”");
}

#[tokio::test]
async fn burst_of_dead_letters_gets_no_advice_from_the_length_of_an_outage() {
    let site = site().await;
    let error = literal(&real_errors()[23]);
    site.sql(&format!("SELECT bury('orders', 320, {error})")).await;
    assert!(!site.page_with("/q/orders", "Time to dead letter").await.contains("outlasted"));

    site.sql("SELECT vtq.redrive_start('orders', cause('orders')), work('orders', 0)").await;

    let page = site.page_with("/q/orders/dead", "320 messages retried").await;
    assert!(!page.contains("outage lasted") && !page.contains("--max-attempts"), "{page}");
}
