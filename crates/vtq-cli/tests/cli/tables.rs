//! Tables and findings on terminals of 80 and 120 columns. `--nocapture` prints every screen.

use unicode_width::UnicodeWidthStr;
use vtq_tests::pgmq_itself;

use crate::support::Cli;

/// A queue name of the maximum length.
const LONG: &str = "customer-notifications-europe-west-transactions";
const ERROR: &str = "決済に失敗しました 💳 the payment gateway has declined the card, because its issuer did not answer \
    within thirty seconds, and no other route was available THE-END";

/// Returns what a terminal shows, without its colours, and checks that no line overflows.
#[track_caller]
pub(crate) fn screen(cli: &Cli, width: u16, line: &str) -> String {
    let coloured = cli.run_in_columns(width, &line.split(' ').collect::<Vec<_>>()).replace('\r', "");
    let mut parts = coloured.split('\u{1b}');
    let start = parts.next();
    let text: String = start.into_iter().chain(parts.map(|part| part.split_once('m').unwrap().1)).collect();
    eprintln!("{width}$ vtq {line}\n{text}");
    // A fix stays on one line, so that it can be copied.
    let is_fix = |row: &str| {
        line.starts_with("doctor") && ["vtq ", "SELECT "].iter().any(|start| row.trim().starts_with(start))
    };
    assert!(text.lines().all(|row| row.width() <= width.into() || is_fix(row)), "{line}:\n{text}");
    text
}

/// Checks that a list has one line for each row, apart from the errors below them, and shows a text.
#[track_caller]
fn assert_list(cli: &Cli, line: &str, expected: &str) {
    let piped = cli.run(&line.split(' ').collect::<Vec<_>>()).stdout();
    let is_below =
        |row: &str| row.strip_prefix("    ").is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    for width in [80, 120] {
        let text = screen(cli, width, line);
        let rows = text.lines().filter(|row| !row.starts_with("Use --wide") && !is_below(row)).count();
        assert!(rows == piped.lines().count() && text.contains(expected), "{line}:\n{text}\n{piped}");
    }
}

#[track_caller]
fn assert_shows(cli: &Cli, line: &str, expected: &str) {
    for width in [80, 120] {
        let text = screen(cli, width, line);
        assert!(text.contains(expected), "{line}:\n{text}");
    }
}

/// Messages 1 and 2 are dead, with and without an error. Message 3 is retrying, 4 is running, and 5 and 6 are ready.
async fn with_messages(queue: &str) -> Cli {
    let cli = Cli::with_queues(&[queue]).await;
    let error = format!(r#"'{{"class": "Gateway::Declined", "message": "{ERROR}"}}'::jsonb"#);
    cli.sql(&format!(
        r#"SELECT vtq.send('{queue}', '{{"to": "ann", "note": "{}"}}', headers => '{{"vtq_kind": "請求書を送る"}}',
            unique_key => '顧客/' || n) FROM generate_series(1, 6) AS n"#,
        "請求".repeat(15)
    ))
    .await;
    cli.sql(&format!(
        "SELECT vtq.read('{queue}', '1 h', 4);
        SELECT vtq.step_save('{queue}', 1, 1, '在庫を確保する', '1');
        SELECT vtq.dead_letter('{queue}', 1, 1, 'permanent_failure', {error}), vtq.dead_letter('{queue}', 2, 1, 'by_operator');
        SELECT vtq.fail('{queue}', 3, 1, {error}, retry_after => '1 h'), vtq.report_progress('{queue}', 4, 1, 40, '{ERROR}');
        UPDATE vtq.\"{queue}_dlq\" SET dead_lettered_at = now() - interval '150 h'"
    ))
    .await;
    cli
}

#[tokio::test]
async fn lists_of_messages_have_one_line_for_each_row_and_whole_names() {
    for queue in ["orders", LONG] {
        let cli = with_messages(queue).await;
        cli.run(&["cancel", queue, "--unique-key", "顧客/6"]).expect(0);
        cli.run(&["peek", queue, "--reveal"]).done();

        for (line, expected) in [
            ("queues", "@ "),
            ("queue list", "@ "),
            ("dlq list", "決済に失敗"),
            ("dlq list @", "by_operator"),
            ("dlq causes", "by_operator"),
            ("messages @", "@/3 "),
            ("messages @ --running", "@/4 "),
            ("messages @ --waiting", "retrying"),
            ("messages @ --common", "ann"),
            ("search ann", "@/1 "),
            ("keys @", "顧客/3 "),
            ("attempts @/3", "Gateway::Declined"),
            ("undo", "@/"),
            ("audit", "view_secrets"),
        ] {
            assert_list(&cli, &line.replace('@', queue), &expected.replace('@', queue));
        }
        cli.run(&["dlq", "retry-all", queue, "--rate", "100/s"]).expect(0);
        assert_list(&cli, "dlq status", queue);
    }
}

#[tokio::test]
async fn one_item_and_wide_have_the_whole_error_and_a_list_has_ages() {
    let cli = with_messages(LONG).await;

    assert_shows(&cli, &format!("dlq show {LONG}/1"), "THE-END");
    assert_shows(&cli, &format!("explain {LONG}/3"), "THE-END");
    let list = screen(&cli, 60, "dlq list");
    assert!(list.contains("6d ago") && list.contains("…\n") && list.contains("\nUse --wide for "), "{list}");
    let wide = cli.run_on_terminal(&["dlq", "list", "--wide"]);
    assert!(wide.contains(ERROR) && wide.contains("REDRIVES") && wide.contains('\u{1b}'), "{wide}");
    let piped = cli.run(&["dlq", "list"]).done();
    assert!(
        piped.contains("DEAD-LETTERED") && !piped.contains("ago") && !piped.contains("THE-END"),
        "{piped}"
    );
}

#[tokio::test]
async fn tables_of_settings_and_workers_fit() {
    let cli = Cli::with_queues(&[LONG]).await;
    for line in [
        "schedule add 毎晩の請求書 --every 90m --queue @ --message 1 --kind 請求書を送る",
        "schedule run 毎晩の請求書",
        "start --queues @ --once --exec true",
        "topic subscribe @ orders.europe.created",
        "token create continuous-deployment --scope view --queue @",
        "batch create --name 十二月の請求書をすべて送る",
        "queue set @ --jitter none",
    ] {
        cli.run(&line.replace('@', LONG).split(' ').collect::<Vec<_>>()).expect(0);
    }
    cli.run(&["schedule", "pause", "毎晩の請求書", "--reason", ERROR]).done();
    cli.run(&["pause", LONG, "--reason", ERROR]).done();
    let worker = "billing-worker-7d9f8c6b54-x2k9p:1:0f6eb7ea";
    cli.sql(&format!(
        r#"SELECT vtq._worker_heartbeat('{worker}', 'host', 1, '0.1.0', '{{{LONG},a,b}}', '0', 1);
        SELECT vtq._record_stuck_handlers('{worker}',
            '[{{"queue": "{LONG}", "msg_id": 7, "kind": "請求", "attempt": 1, "seconds": 900}}]')"#
    ))
    .await;

    assert_list(&cli, "schedule list", "@every 90m");
    assert!(cli.run(&["schedule", "list"]).done().contains("@every 5400s"));
    assert_list(&cli, "schedule runs 毎晩の請求書", "done");
    assert_list(&cli, "topic list", "orders.europe.created");
    assert_list(&cli, "token list", "continuous-deployment");
    assert_list(&cli, "batch list", "十二月の請求書をすべて送る");
    assert_list(&cli, "status", worker);
    assert_list(&cli, &format!("shards list --shard-urls {}", cli.db.url()), cli.db.name());
    assert_shows(&cli, &format!("backoff {LONG}"), "WAIT P50");
    assert_shows(&cli, "batch show 1", "十二月の請求書をすべて送る");
    assert_shows(&cli, &format!("queue show {LONG}"), "THE-END");
    assert_shows(&cli, "queue show --all", "max_attempts");
    assert_shows(&cli, "lint", "jitter");
    assert_shows(&cli, "doctor", "THE-END");
}

#[tokio::test]
async fn reports_fit() {
    let cli = Cli::with_queues(&[]).await;
    cli.sql(pgmq_itself()).await;
    cli.sql("SELECT pgmq.create('orders')").await;

    assert_list(&cli, "import pgmq --dry-run", "orders");
    assert_shows(&cli, "bench --duration 1s --rate 20", "server CPU");
    assert_shows(&cli, "demo --yes --file tests/fixtures/orders.ndjson", "Deliveries by outcome");
}

#[tokio::test]
async fn equal_findings_are_grouped_and_different_ones_are_not() {
    let cli = Cli::with_queues(&["mails", "start", "worker", "x", "y"]).await;
    cli.sql(
        "SELECT vtq.send(q, '1') FROM unnest('{mails,mails,start,worker}'::text[]) AS q;
        UPDATE vtq.mails SET ready_at = now() - interval '150 h', vt = now() - interval '150 h';
        UPDATE vtq.start SET ready_at = now() - interval '90 min', vt = now() - interval '90 min';
        UPDATE vtq.worker SET ready_at = now() - interval '1 day', vt = now() - interval '1 day';
        SELECT vtq.pause('x', 'stocktaking'), vtq.pause('y', 'holiday')",
    )
    .await;

    let [doctor, status, queues] = ["doctor", "status", "queues"].map(|line| screen(&cli, 80, line));

    for text in [&doctor, &status] {
        assert_eq!(text.matches("no worker").count(), 1, "{text}");
        assert!(text.contains("queue mails: ") && text.contains("2 more: worker, start\n"), "{text}");
    }
    for once in ["Start the worker", " vtq start --queues QUEUE --exec COMMAND\n", "stocktaking", "holiday"] {
        assert_eq!(doctor.matches(once).count(), 1, "{doctor}");
    }
    assert!(queues.contains(" 6d ") && queues.contains(" no worker\n"), "{queues}");
    for text in [cli.run(&["doctor"]).stdout(), cli.run_in_columns(80, &["doctor", "--wide"])] {
        assert_eq!(text.matches("Start the worker").count(), 3, "{text}");
    }
}

#[tokio::test]
async fn group_of_findings_shows_the_longest_wait() {
    let cli = Cli::with_queues(&["hours", "days", "minutes"]).await;
    cli.sql(
        "SELECT vtq.send(q, '1') FROM unnest('{hours,hours,days,minutes,minutes,minutes}'::text[]) AS q;
        UPDATE vtq.hours SET ready_at = now() - interval '5 h', vt = now() - interval '5 h';
        UPDATE vtq.days SET ready_at = now() - interval '72 h', vt = now() - interval '72 h';
        UPDATE vtq.minutes SET ready_at = now() - interval '40 min', vt = now() - interval '40 min'",
    )
    .await;

    for line in ["doctor", "status"] {
        let text = screen(&cli, 120, line);
        assert!(text.contains("3 days") && text.contains("2 more: hours, minutes\n"), "{text}");
    }
}

#[tokio::test]
async fn findings_that_cannot_be_ranked_each_keep_their_sentence() {
    let cli = Cli::with_queues(&["few", "many"]).await;
    cli.make_dead("few", 12).await;
    cli.make_dead("many", 40).await;

    let text = screen(&cli, 120, "doctor");

    for once in ["12 in total", "40 in total", " vtq dlq retry-all QUEUE\n"] {
        assert_eq!(text.matches(once).count(), 1, "{text}");
    }
}

#[tokio::test]
async fn short_help_of_start_fits_one_screen() {
    let cli = Cli::empty().await;

    let [short, long] = ["start -h", "start --help"].map(|line| screen(&cli, 80, line));

    assert!(
        short.lines().count() < 24 && short.contains("--exec <") && !short.contains("--grace"),
        "{short}"
    );
    for text in ["Leases and shutdown:", "--grace <", "Global options:", "--database-url <"] {
        assert_eq!(long.matches(text).count(), 1, "{long}");
    }
}

#[tokio::test]
async fn dumb_terminal_gets_no_colours_unless_they_are_requested() {
    let cli = Cli::with_queues(&["q"]).await;
    let is_coloured =
        |term, args: &[&str]| cli.run_on_terminal_with(80, &[("TERM", term)], args).contains('\u{1b}');

    assert!(is_coloured("xterm", &["queues"]));
    assert!(!is_coloured("dumb", &["queues"]));
    assert!(is_coloured("dumb", &["queues", "--color=always"]));
}

#[tokio::test]
async fn columns_overrides_the_width_of_a_terminal_but_not_piped_output() {
    let cli = Cli::with_queues(&[LONG]).await;
    let table = |width, columns| cli.run_on_terminal_with(width, &[("COLUMNS", columns)], &["queue", "list"]);
    let mut piped = cli.command(&["queue", "list"]);
    piped.env("COLUMNS", "50");

    assert_ne!(table(200, ""), table(50, ""));
    assert_eq!(table(200, "50"), table(50, ""));
    for invalid in ["0", "-1", "wide"] {
        assert_eq!(table(200, invalid), table(200, ""));
    }
    assert_eq!(crate::support::run(piped).stdout(), cli.run(&["queue", "list"]).stdout());
}
