//! The errors of real services, in the places where a terminal shows them in short form.

use serde_json::{Value, json};
use vtq_tests::real_errors;

use crate::support::Cli;
use crate::tables::screen;

/// What a reader must learn about each line of `errors.ndjson`.
const GISTS: [&str; 34] = [
    "No such customer",
    "The amount must be at least",
    "Missing required param: currency",
    "field installation_id is required",
    "field sender is required",
    "Access Denied",
    "The provided token has expired",
    "The caller does not have permission",
    "Billing is disabled",
    "Too many tokens per minute",
    "is not valid",
    "The recipient has unsubscribed",
    "Email: is required",
    "Country: is unknown",
    "currency; Field required",
    "amount; Input should be a valid integer",
    "path: email",
    "path: items",
    "Record to update not found",
    "Unique constraint failed on the fields: (`email`)",
    "account_name_key",
    "invoice_pkey",
    "404 Client Error: Not Found",
    "503 Server Error: Service Unavailable",
    "'email'",
    "'currency'",
    "ECONNREFUSED",
    "ETIMEDOUT",
    "User unknown",
    "does not exist",
    "No such price",
    "SubscriptionRenewalService failed",
    "InvoiceReconciliationService failed",
    "no answer within",
];

/// Creates the queue `webhooks` with a dead letter for each error. Each has its own cause.
async fn with_dead_letters(errors: &[Value]) -> Cli {
    let cli = Cli::with_queues(&["webhooks"]).await;
    for error in errors {
        cli.sql(&format!(
            "SELECT vtq.send('webhooks', '1');
            SELECT vtq.dead_letter('webhooks', r.msg_id, r.read_ct, 'permanent_failure', $e${error}$e$::jsonb)
            FROM vtq.read('webhooks') AS r"
        ))
        .await;
    }
    cli.sql(
        "UPDATE vtq.webhooks_dlq
        SET headers = jsonb_set(headers, '{vtq_dead_letter,cause}', to_jsonb(lpad(msg_id::text, 8, '0')))",
    )
    .await;
    cli
}

/// Returns what a terminal of 80 columns shows, with its wrapped lines joined.
#[track_caller]
fn words(cli: &Cli, line: &str) -> String {
    screen(cli, 80, line).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn lists_of_dead_letters_show_the_gist_of_each_real_error() {
    let errors = real_errors();
    assert_eq!(errors.len(), GISTS.len());
    let cli = with_dead_letters(&errors).await;

    for line in ["dlq causes -n 50", "dlq list -n 50"] {
        let text = words(&cli, line);
        for gist in GISTS {
            assert!(text.contains(gist), "`{line}` lacks {gist:?}");
        }
    }
}

#[tokio::test]
async fn attempts_messages_and_health_show_the_gist_of_each_real_error() {
    let cli = Cli::with_queues(&["q"]).await;
    cli.sql("SELECT vtq.send('q', '1', max_attempts => 100)").await;
    let fail = async |error: &Value| {
        cli.sql(&format!(
            "UPDATE vtq.q SET ready_at = now(), vt = now();
            SELECT vtq.fail('q', r.msg_id, r.read_ct, $e${error}$e$::jsonb, retry_after => '1 h') FROM vtq.read('q') AS r"
        ))
        .await
    };
    // A queue is failing after five failures.
    for _ in 0..4 {
        fail(&json!({"message": "timed out"})).await;
    }

    for (position, (error, gist)) in real_errors().iter().zip(GISTS).enumerate() {
        fail(error).await;
        // The others show the same text as one of these two.
        let others: &[&str] = if position == 0 { &["doctor q", "queue show q"] } else { &[] };
        for line in ["messages q", "status"].iter().chain(others) {
            let text = words(&cli, line);
            assert!(text.contains(gist) && !text.contains("{ \""), "`{line}` lacks {gist:?}");
        }
    }

    let text = words(&cli, "attempts q/1");
    assert!(GISTS.iter().all(|gist| text.contains(gist)), "{text}");
}

#[tokio::test]
async fn causes_that_differ_late_in_their_text_look_different() {
    let filler = "the request was sent to the gateway and ".repeat(6);
    let errors = [(1, "card expired"), (2, "account frozen")].map(|(request, end)| {
        json!({"class": "Declined", "message": format!("request {request}: {filler}failed: {end}. {filler}")})
    });
    let cli = with_dead_letters(&errors).await;

    for line in ["dlq causes", "dlq list"] {
        let text = words(&cli, line);
        assert!(text.contains("card expired") && text.contains("account frozen"), "{text}");
    }
}

#[tokio::test]
async fn status_of_a_failed_curl_is_visible_and_wide_breaks_no_word() {
    let error = |status| format!("curl: (22) The requested URL returned error: {status}");
    let cli =
        with_dead_letters(&[429, 503].map(|status| json!({"class": "exit 22", "message": error(status)})))
            .await;

    for line in ["dlq causes", "dlq list", "dlq causes --wide", "dlq list --wide"] {
        let text = words(&cli, line);
        assert!(text.contains(&error(429)) && text.contains(&error(503)), "{text}");
    }
}

#[tokio::test]
async fn pipe_gets_one_line_for_each_cause_with_the_start_of_the_stored_error() {
    let cli = with_dead_letters(&real_errors()[..1]).await;

    let piped = cli.run(&["dlq", "causes"]).stdout();

    assert_eq!(piped.lines().count(), 2, "{piped}");
    assert!(piped.contains(r#"HTTP 400: {   "error": {     "code": "resource_missing","#), "{piped}");
}
