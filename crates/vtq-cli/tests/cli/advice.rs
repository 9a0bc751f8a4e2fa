//! The commands that vtq suggests during an incident find something, and work as printed.

use serde_json::{Value, json};

use crate::support::Cli;

/// Dead-letters ten new messages with an error.
async fn dead_letter(cli: &Cli, queue: &str, error: &Value) {
    cli.sql(&format!(
        "SELECT vtq.send('{queue}', '1') FROM generate_series(1, 10);
        SELECT vtq.dead_letter('{queue}', r.msg_id, r.read_ct, 'permanent_failure', $e${error}$e$::jsonb)
        FROM vtq.read('{queue}', '1 h', 10) AS r"
    ))
    .await;
}

#[track_caller]
fn remedy(cli: &Cli, queue: &str, code: &str) -> String {
    let ran = cli.run(&["doctor", queue, "--json"]);
    let found: Vec<Value> = serde_json::from_str(&ran.stdout()).unwrap();
    let finding = found.iter().find(|finding| finding["code"] == code);
    finding.unwrap_or_else(|| panic!("{found:?}"))["remedy"].as_str().unwrap().to_owned()
}

/// Runs the command at the end of a piece of advice, and returns its output.
#[track_caller]
fn follow(cli: &Cli, advice: &str) -> String {
    let command = advice.trim().rsplit_once(": vtq ").unwrap_or_else(|| panic!("{advice}")).1;
    let ran = cli.run(&command.split(' ').collect::<Vec<_>>());
    ran.expect(0);
    ran.stdout()
}

#[tokio::test]
async fn doctor_lists_the_failures_of_a_queue_whose_messages_are_all_dead() {
    let cli = Cli::with_queues(&["plain", "open"]).await;
    let error = json!({"class": "HTTP 503", "message": "the bank is down"});
    dead_letter(&cli, "plain", &error).await;
    dead_letter(&cli, "open", &error).await;
    cli.sql(
        "SELECT vtq._worker_heartbeat('w', 'host', 1, '0.1.0', '{open}', '0', 1);
        UPDATE vtq._worker SET open_breakers = jsonb_build_object('open', now())",
    )
    .await;

    for (queue, code) in [("plain", "queue.failing"), ("open", "queue.breaker_open")] {
        let listed = follow(&cli, &remedy(&cli, queue, code));

        assert!(listed.contains("the bank is down"), "{queue}: {listed}");
    }
}

#[tokio::test]
async fn commands_for_queued_messages_that_find_none_name_the_command_for_dead_letters() {
    let cli = Cli::with_queues(&["q", "other"]).await;
    assert_eq!(cli.run(&["retry", "q", "--all"]).stderr(), "");
    cli.make_dead("q", 3).await;

    for (line, command) in [
        ("retry q --all", "vtq dlq retry-all q"),
        ("retry q --all --dry-run", "vtq dlq retry-all q"),
        ("cancel q --all --yes", "vtq dlq purge q --all"),
        ("move q --all --to other", "vtq dlq retry-all q --to other"),
        // A command for all dead letters would ignore the filter.
        ("cancel q --kind mail", "vtq dlq causes q"),
        ("messages q --min-attempts 1", "vtq dlq causes q"),
    ] {
        let ran = cli.run(&line.split(' ').collect::<Vec<_>>());

        ran.expect(1);
        let advice = ran.stderr();
        assert!(advice.contains("3 dead letters") && advice.trim().ends_with(command), "{line}: {advice}");
    }
    assert!(follow(&cli, &cli.run(&["retry", "q", "--all"]).stderr()).contains("3 dead letters retried"));
}

#[tokio::test]
async fn dlq_retry_without_ids_names_retry_all() {
    let cli = Cli::with_queues(&["q"]).await;

    for line in ["dlq retry q --all", "dlq retry --all", "dlq retry q --cause 1adf032e", "dlq retry q"] {
        let refusal = cli.run(&line.split(' ').collect::<Vec<_>>()).failed();

        assert!(refusal.contains("`vtq dlq retry-all"), "{line}: {refusal}");
    }
}

#[tokio::test]
async fn doctor_names_the_rate_only_for_dead_letters_with_status_429() {
    let throttled = [
        json!({"class": "HTTP 429", "code": "http-429", "message": "slow down"}),
        json!({"class": "exit 22", "message": "curl: (22) The requested URL returned error: 429"}),
        json!({"class": "HTTPError", "message": "429 Client Error:  for url: https://api.example/v1"}),
        json!({"class": "HTTPError", "message": "HTTP Error 429: Too Many Requests"}),
        json!({"class": "AxiosError", "message": "Request failed with status code 429"}),
        json!({"class": "ApiError", "message": "Error code: 429 - {'type': 'error'}"}),
        json!({"class": "Error", "message": "{\n  \"error\": {\n    \"code\": 429,\n    \"message\": \"Quota\"\n  }\n}"}),
        json!({"class": "Faraday::TooManyRequestsError", "message": "no"}),
        json!({"class": "ApiError", "code": "429", "message": "no"}),
    ];
    let others = [
        json!({"class": "NotFound", "message": "order 429 does not exist"}),
        json!({"class": "HTTPError", "message": "404 Client Error: Not Found for url: https://api.example/orders/429"}),
        json!({"class": "Error", "message": "invalid area code 429"}),
        json!({"class": "Error", "message": "error: 429 rows were rejected"}),
        json!({"class": "Error", "message": "status 4290"}),
        json!({"class": "HTTP 400", "code": "http-400", "message": "{\"code\": 429, \"message\": \"unknown sender\"}"}),
    ];
    let cli = Cli::with_queues(&[]).await;

    for (position, error) in throttled.iter().chain(&others).enumerate() {
        let queue = format!("q{position}");
        cli.run(&["queue", "create", &queue]).expect(0);
        dead_letter(&cli, &queue, error).await;

        let remedy = remedy(&cli, &queue, "queue.dead_letters");
        assert_eq!(remedy.contains("--rate"), position < throttled.len(), "{error}: {remedy}");
    }
}

#[tokio::test]
async fn advised_rate_can_be_set_and_is_below_the_current_one() {
    let cli = Cli::with_queues(&["q"]).await;
    dead_letter(&cli, "q", &json!({"class": "HTTP 429"})).await;

    for (before, after) in [("none", "10 1"), ("100/1m", "50 60"), ("1/250ms", "1 0.5")] {
        cli.run(&["queue", "set", "q", "--rate", before]).expect(0);
        follow(&cli, &remedy(&cli, "q", "queue.dead_letters"));

        let rate =
            "SELECT rate_limit || ' ' || extract(epoch FROM rate_interval)::float8 FROM vtq._setting('q')";
        assert_eq!(cli.sql(rate).await, after);
    }
}
