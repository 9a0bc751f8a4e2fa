//! The manual's tables that are generated from the database.

use super::psql::Session;
use super::{catalogs, clock, filters, options, send_options};

/// The public functions, grouped by task. A function that is missing here fails the test.
const GROUPS: [(&str, &[&str]); 13] = [
    (
        "Queues",
        &[
            "create_queue",
            "set_queue",
            "set_defaults",
            "defaults",
            "settings",
            "queue_options",
            "rename_queue",
            "drop_queue",
            "pause",
            "resume",
            "grant",
            "revoke",
            "grant_topic",
            "revoke_topic",
            "create_token",
            "revoke_token",
            "tokens",
            "tokens_v2",
        ],
    ),
    ("Sending", &["enqueue", "send", "send_report", "send_batch", "send_batch_report", "shard_of", "shard"]),
    ("Topics", &["subscribe", "unsubscribe", "subscriptions", "publish", "publish_batch"]),
    ("Reading", &["read", "peek", "wait", "leave", "report_deliveries"]),
    (
        "Recording outcomes and extending leases",
        &["ack", "ack_one", "fail", "defer", "release", "extend", "dead_letter"],
    ),
    (
        "Results and progress",
        &["request_result", "ack_with_result", "results", "watch_results", "report_progress", "progress"],
    ),
    (
        "Steps",
        &[
            "signal",
            "signal_by_key",
            "steps",
            "step_load",
            "step_save",
            "step_start",
            "suspend",
            "step_give_up",
            "family",
            "redrive_family",
            "redrive_with_ancestors",
        ],
    ),
    (
        "Finding and managing messages",
        &[
            "find",
            "search",
            "count",
            "running",
            "backlog",
            "wait_reasons",
            "wait_counts",
            "cancel_all",
            "run_now_all",
            "move_all",
            "acts",
            "kept",
            "undo",
            "keys",
        ],
    ),
    (
        "Single messages and dead letters",
        &[
            "cancel",
            "cancel_with_undo",
            "restore",
            "run_now",
            "reschedule",
            "reschedule_by_key",
            "lookup_by_key",
            "interrupt",
            "resend",
            "attempts",
            "outcomes",
            "show",
            "dlq_causes",
            "dlq_list",
            "dlq_find",
            "dlq_count",
            "dlq_show",
            "dlq_minutes",
            "dlq_common",
            "redrive",
            "redrive_all",
            "redrive_batch",
            "redrive_taken",
            "redrive_to",
            "redrive_with",
            "redrive_from_start",
            "redrive_from_step",
            "redrive_reopening",
            "redrive_start",
            "redrive_step",
            "redrive_stop",
            "redrive_continue",
            "redrive_status",
            "dlq_export",
            "dlq_import",
            "dlq_purge",
            "try_on_dead",
            "dlq_purge_all",
            "archive_purge",
        ],
    ),
    (
        "Batches",
        &[
            "fan_out",
            "batch_create",
            "batch_seal",
            "batch_cancel",
            "batch_resolve",
            "batch_status",
            "batches",
            "batches_v2",
            "batch_finish",
        ],
    ),
    (
        "Schedules",
        &[
            "schedule_add",
            "schedule_add_v2",
            "schedule_list",
            "schedule_list_v2",
            "schedule_pause",
            "schedule_resume",
            "schedule_run",
            "schedule_runs",
            "schedule_outcomes",
            "schedule_remove",
        ],
    ),
    ("Test helpers", &["inline_read", "inline_step", "inline_settle"]),
    (
        "Monitoring and maintenance",
        &[
            "doctor",
            "health",
            "metrics",
            "metrics_all",
            "failures",
            "errors",
            "throughput",
            "figures",
            "kind_figures",
            "kind_run_times",
            "failing_kinds",
            "explain",
            "workers",
            "stuck_handlers",
            "audit_log",
            "sweep",
            "maintain",
            "lint",
            "time_to_dlq",
            "backoff",
            "simulate_backoff",
        ],
    ),
];

pub(super) async fn generated(name: &str, session: &Session) -> String {
    match name {
        "functions" => functions(session).await.trim_end().to_owned(),
        "events" => catalogs::events(),
        "doctor findings" => catalogs::doctor_findings(),
        "options" => options::table(session).await,
        "send options" => send_options::table(session).await,
        "filters" => filters::table(session).await,
        "clock changes" => clock::changes(session).await,
        other => panic!("unknown generated table `{other}`"),
    }
}

/// One section per public function, from the system catalog.
async fn functions(session: &Session) -> String {
    // The argument list omits OUT arguments, and the trailing arguments that only vtq's worker uses.
    let sql = "
        SELECT p.proname::text,
            regexp_replace(pg_get_function_arguments(p.oid), ',? ?OUT [^,]+|, (after_ready_at|started|holder) .*', '', 'g'),
            CASE
                WHEN 'o' = ANY (p.proargmodes) THEN (
                    SELECT '(' || string_agg(p.proargnames[i] || ' ' || format_type(p.proallargtypes[i], NULL), ', ' ORDER BY i) || ')'
                    FROM generate_subscripts(p.proargmodes, 1) AS i
                    WHERE p.proargmodes[i] = 'o'
                )
                ELSE pg_get_function_result(p.oid)
            END,
            obj_description(p.oid, 'pg_proc')
        FROM pg_proc AS p
        WHERE p.pronamespace = 'vtq'::regnamespace AND left(p.proname, 1) <> '_'
        ORDER BY p.proname, p.pronargs DESC, p.pronargdefaults DESC, pg_get_function_arguments(p.oid) COLLATE \"C\"";
    let rows = session.client.query(sql, &[]).await.unwrap();
    let mut left: Vec<(String, String)> = rows.iter().map(|row| (row.get(0), overload(row))).collect();
    let mut text = String::new();
    for (title, names) in GROUPS {
        text.push_str(&format!("### {title}\n\n"));
        for name in names {
            let overloads: String =
                left.extract_if(.., |(found, _)| found == name).map(|(_, text)| text).collect();
            assert!(!overloads.is_empty(), "no function vtq.{name}");
            text.push_str(&format!("#### `vtq.{name}`\n\n{overloads}"));
        }
    }
    assert!(left.is_empty(), "functions in no group of tests/it/docs/tables.rs: {left:#?}");
    text
}

/// The description and the signature of one overload.
fn overload(row: &tokio_postgres::Row) -> String {
    let [name, arguments, result, comment] =
        [0, 1, 2, 3].map(|i| row.get::<_, Option<String>>(i).unwrap_or_default());
    assert!(!comment.is_empty(), "vtq.{name} has no COMMENT");
    let arguments = short(&arguments).replace(" DEFAULT ", " = ");
    let result = short(&result);
    let result =
        result.strip_prefix("TABLE").map_or_else(|| result.clone(), |columns| format!("rows of {columns}"));
    let result = result.replace("SETOF ", "rows of ");
    // Markdown would take a placeholder such as <queue> for an HTML tag.
    let comment = comment.replace('<', "\\<");
    let call = wrapped(&format!("vtq.{name}({arguments})"));
    format!("{comment}\n\n```text\n{call}\n{}\n```\n\n", wrapped(&format!("returns {result}")))
}

/// Breaks a list after its commas, so that it fits a code block without scrolling.
fn wrapped(list: &str) -> String {
    const WIDTH: usize = 84;
    let mut lines = vec![String::new()];
    for item in list.split_inclusive(", ") {
        match lines.last_mut() {
            Some(line) if line.is_empty() || line.len() + item.len() <= WIDTH => line.push_str(item),
            _ => lines.push(format!("    {item}")),
        }
    }
    lines.iter().map(|line| line.trim_end()).collect::<Vec<_>>().join("\n")
}

/// Shortens type names, and removes the casts from default values.
fn short(text: &str) -> String {
    let mut text = text.replace("timestamp with time zone", "timestamptz");
    for cast in [
        "::text[]",
        "::text",
        "::jsonb[]",
        "::jsonb",
        "::interval",
        "::timestamptz[]",
        "::timestamptz",
        "::bigint[]",
        "::bigint",
        "::integer",
        "::double precision",
        "::boolean[]",
    ] {
        text = text.replace(cast, "");
    }
    text
}
