//! Suggests vtq's equivalent when a command or flag of another queue system is typed.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use vtq::QueueName;

/// "Purge" is ambiguous, so the hint lists all three commands.
const PURGE: &str = "`vtq queue purge QUEUE` to remove queued messages, `vtq dlq purge QUEUE --all` to remove dead letters, or \
    `vtq queue drop QUEUE` to remove the whole queue";

/// Each entry is (parent command, unknown subcommands, suggestion). A test checks that the suggestions exist.
///
/// A word that can mean "show" must lead to a command that changes nothing. `vtq read` uses an attempt. Such a word also
/// needs an entry if it resembles a typo of another command, as `ready` does.
const COMMANDS: &[(&str, &[&str], &str)] = &[
    (
        "vtq",
        &["work", "worker", "run", "consume", "queue:work", "queue:listen"],
        "`vtq start --queues QUEUE --exec COMMAND`",
    ),
    ("vtq", &["enqueue", "push", "insert", "produce", "add", "send-message"], "`vtq send QUEUE MESSAGE`"),
    ("vtq", &["publish"], "`vtq topic publish TOPIC MESSAGE`, or `vtq send QUEUE MESSAGE` for one queue"),
    ("vtq", &["receive", "dequeue", "fetch", "poll", "receive-message"], "`vtq read QUEUE`"),
    ("vtq", &["pop"], "`vtq read QUEUE`, then `vtq ack QUEUE/ID:READ_CT`"),
    ("vtq", &["complete", "done", "delete-message"], "`vtq ack QUEUE/ID:READ_CT`"),
    ("vtq", &["nack", "reject"], "`vtq fail QUEUE/ID:READ_CT`"),
    ("vtq", &["set-vt", "set_vt", "touch", "change-message-visibility"], "`vtq extend QUEUE/ID:READ_CT`"),
    ("vtq", &["snooze"], "`vtq defer QUEUE/ID:READ_CT`"),
    ("vtq", &["list", "ls", "stat", "stats", "metrics", "top", "list-queues", "paused"], "`vtq queues`"),
    ("vtq", &["jobs", "tasks", "find", "browse", "ready", "sent"], "`vtq messages QUEUE`"),
    ("vtq", &["workers", "processes", "ps"], "`vtq status`"),
    (
        "vtq",
        &["healthcheck", "livez", "ping", "readyz"],
        "`vtq health` for a worker with --http, or `vtq status --check` for any worker",
    ),
    ("vtq", &["web", "ui", "dashboard"], "`vtq serve`"),
    (
        "vtq",
        &["get", "show", "view", "inspect", "describe"],
        "`vtq queues` for the queues, `vtq peek QUEUE` for the next message, or `vtq explain QUEUE/ID` for any message",
    ),
    ("vtq", &["job", "why"], "`vtq explain QUEUE/ID`"),
    ("vtq", &["create", "create-queue"], "`vtq queue create QUEUE`"),
    ("vtq", &["drop", "drop-queue", "delete-queue"], "`vtq queue drop QUEUE`"),
    (
        "vtq",
        &["delete", "remove", "rm"],
        "`vtq cancel QUEUE/ID` for a message, or `vtq queue drop QUEUE` for a queue",
    ),
    ("vtq", &["purge", "clear", "flush", "empty"], PURGE),
    ("vtq", &["purge-queue", "purge_queue", "queue:clear", "clear-queue"], "`vtq queue purge QUEUE`"),
    ("vtq", &["rename", "mv", "rename-queue"], "`vtq queue rename OLD NEW`"),
    (
        "vtq",
        &["defaults", "config", "settings"],
        "`vtq queue show --all`, or `vtq queue set --all` with options",
    ),
    ("vtq", &["locks", "uniques", "groups"], "`vtq keys QUEUE`"),
    ("vtq", &["export", "dump"], "`vtq dlq export QUEUE` for dead letters"),
    (
        "vtq",
        &["load"],
        "`vtq dlq import QUEUE FILE` for dead letters, or `vtq send QUEUE --file FILE` for messages",
    ),
    ("vtq", &["queue:flush", "queue:forget"], "`vtq dlq purge QUEUE/ID`, or `vtq dlq purge QUEUE --all`"),
    (
        "vtq",
        &["start-message-move-task", "transfer", "shovel"],
        "`vtq dlq retry-all QUEUE` for dead letters, or `vtq move QUEUE --all --to QUEUE` for queued messages",
    ),
    ("vtq dlq", &["move", "mv"], "`vtq dlq retry-all QUEUE --to QUEUE`"),
    ("vtq dlq", &["edit", "patch", "amend"], "`vtq dlq retry QUEUE/ID --patch JSON`"),
    ("vtq dlq", &["dump", "save", "backup"], "`vtq dlq export QUEUE`"),
    ("vtq dlq", &["load", "restore"], "`vtq dlq import QUEUE FILE`"),
    (
        "vtq",
        &["redrive", "requeue", "replay", "queue:retry"],
        "`vtq dlq retry QUEUE/ID`, or `vtq dlq retry-all QUEUE`",
    ),
    ("vtq", &["dead", "dead-letters", "failed", "fails", "queue:failed"], "`vtq dlq list`"),
    ("vtq", &["restore", "revert", "undelete"], "`vtq undo`"),
    ("vtq", &["stop"], "`vtq pause QUEUE` to pause all workers, or SIGTERM to stop one"),
    ("vtq", &["init", "install", "setup", "upgrade"], "`vtq migrate`"),
    ("vtq", &["cron", "periodic", "periodic-jobs", "recurring", "schedules"], "`vtq schedule list`"),
    ("vtq", &["insights", "throughput"], "`vtq queues --watch`, or `vtq queue show QUEUE`"),
    ("vtq", &["outbox"], "`vtq messages QUEUE`. No outbox is needed, because sends are transactional"),
    ("vtq", &["validate"], "`vtq migrate --dry-run`"),
    (
        "vtq",
        &["tail", "watch", "monitor"],
        "`vtq queues --watch`, or `vtq messages QUEUE` to list recent messages",
    ),
    ("vtq", &["log", "logs", "history"], "`vtq attempts QUEUE/ID` for a message's failed attempts"),
    ("vtq", &["count", "size", "info", "pending"], "`vtq queues`"),
    ("vtq", &["head", "cat"], "`vtq peek QUEUE`"),
    ("vtq", &["kill", "abort"], "`vtq cancel QUEUE/ID`"),
    ("vtq", &["check", "diagnose"], "`vtq doctor`"),
    ("vtq", &["retry-all"], "`vtq dlq retry-all QUEUE`"),
    ("vtq dlq", &["ls"], "`vtq dlq list`"),
    (
        "vtq dlq",
        &["get", "view", "inspect", "describe", "cat", "peek", "read"],
        "`vtq dlq list`, or `vtq dlq show QUEUE/ID`",
    ),
    ("vtq queue", &["ls"], "`vtq queue list`"),
    ("vtq queue", &["info", "describe", "get", "view", "inspect", "config"], "`vtq queue show QUEUE`"),
    ("vtq queue", &["update", "edit"], "`vtq queue set QUEUE`"),
    ("vtq schedule", &["ls", "show", "get", "view", "describe"], "`vtq schedule list`"),
    ("vtq schedule", &["create", "new", "set", "update"], "`vtq schedule add NAME`"),
    ("vtq schedule", &["delete", "drop", "rm"], "`vtq schedule remove NAME`"),
    ("vtq", &["migrate-get"], "`vtq migrate --sql`"),
    ("vtq queue", &["pause", "stop"], "`vtq pause QUEUE`"),
    ("vtq queue", &["resume", "start"], "`vtq resume QUEUE`"),
    ("vtq queue", &["delete", "remove", "rm"], "`vtq queue drop QUEUE`"),
    ("vtq queue", &["defaults"], "`vtq queue show --all`, or `vtq queue set --all` with options"),
    ("vtq queue", &["add", "new"], "`vtq queue create QUEUE`"),
    ("vtq dlq", &["redrive", "requeue", "replay"], "`vtq dlq retry QUEUE/ID`, or `vtq dlq retry-all QUEUE`"),
    (
        "vtq dlq",
        &["delete", "discard", "remove", "rm", "clear"],
        "`vtq dlq purge QUEUE/ID`, or `vtq dlq purge QUEUE --all`",
    ),
];

/// Each entry is (command, unknown flags, suggestion).
const OPTIONS: &[(&str, &[&str], &str)] = &[
    (
        "vtq start",
        &["--workers-only", "--scheduler-only", "--dispatcher-only"],
        "every worker also runs maintenance and schedules for its queues",
    ),
    ("vtq start", &["--capsule"], "list only the queues that you want in --queues"),
    ("vtq start", &["--doctor", "--doctor-strict"], "run `vtq doctor` separately"),
    (
        "vtq dlq list",
        &["--page", "--per-page"],
        "use --limit, and the --before value that the previous page printed",
    ),
    ("vtq queues", &["--all"], "it lists all queues by default"),
    ("vtq dlq list", &["--all", "--all-queues"], "it lists the dead letters of all queues by default"),
    ("vtq dlq retry-all", &["--all"], "it retries all dead letters of the queue by default"),
    ("vtq messages", &["--status"], "use --state"),
    ("vtq read", &["--limit", "--count", "--max"], "use --qty"),
    ("vtq send", &["--ttl"], "use --expires-in"),
    ("vtq send", &["--in", "--after"], "use --delay"),
    ("vtq cancel", &["--force"], "use --yes"),
    ("vtq migrate", &["--show-sql"], "use --sql"),
    (
        "vtq serve",
        &["--http", "--listen", "--port", "--bind", "-p"],
        "pass the address as an argument, as in `vtq serve 127.0.0.1:7979`",
    ),
    ("vtq bench", &["--consumers", "--consumer", "--readers", "--pollers"], "use --workers"),
    ("vtq bench", &["--num-total-jobs"], "use --producers 0 --backlog"),
];

/// Each entry is (unknown values of `--state`, suggestion).
const STATES: &[(&[&str], &str)] = &[
    (&["dead", "dlq", "discarded"], "`vtq dlq list QUEUE`"),
    (
        &["failed", "retryable"],
        "--state retrying, or `vtq dlq list QUEUE` for messages with no attempts left",
    ),
    (&["running", "active", "executing", "processing"], "--state in_flight"),
    (&["pending", "available", "queued"], "--state ready"),
    (&["scheduled"], "--state delayed"),
];

/// The flags with which other queue systems set the concurrency.
const CONCURRENCY: [&str; 6] =
    ["--concurrency", "--workers", "--threads", "--processes", "--max-workers", "-c"];

/// Returns a hint for a parse error, or `None` if clap's own message is enough.
pub(super) fn of(root: &clap::Command, error: &clap::Error, words: &[OsString]) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = text(ContextKind::InvalidSubcommand)?;
            let position = words.iter().position(|given| given == word)?;
            let parent = command_in(root, &words[..position]);
            let (_, _, instead) =
                COMMANDS.iter().find(|(of, from, _)| *of == parent && from.contains(&word))?;
            Some(format!("`{parent} {word}` is not a command: use {instead}"))
        }
        ErrorKind::UnknownArgument => {
            let word = text(ContextKind::InvalidArg)?;
            let (name, command) = find(root, words);
            let known = OPTIONS.iter().find(|(of, from, _)| *of == name && from.contains(&word));
            if let Some((_, _, instead)) = known {
                return Some(format!("`{name}` has no {word}: {instead}"));
            }
            match name.as_str() {
                "vtq start" => start(root, word, words),
                "vtq dlq retry" if word == "--all" => {
                    Some(format!("`{name}` has no --all: use `vtq dlq retry-all QUEUE`"))
                }
                "vtq dlq retry" if is_option_of(root, ["dlq", "retry-all"], word) => {
                    Some(format!("`{name}` has no {word}: use `vtq dlq retry-all` with that option"))
                }
                name if ["--queue", "--queues"].contains(&word) && takes_queues(&command) => {
                    Some(format!("`{name}` has no {word}: pass the queue name as an argument"))
                }
                _ => None,
            }
        }
        ErrorKind::InvalidValue if text(ContextKind::InvalidArg)?.starts_with("--state") => {
            let word = text(ContextKind::InvalidValue)?;
            let (_, instead) = STATES.iter().find(|(from, _)| from.contains(&word))?;
            Some(format!("`{word}` is not a value of --state: use {instead}"))
        }
        // clap would only report the missing queue, and not mention `--all-queues`.
        ErrorKind::MissingRequiredArgument if command_in(root, words) == "vtq dlq retry-all" => {
            Some("a queue is required: use `vtq dlq retry-all QUEUE` or --all-queues".into())
        }
        _ => None,
    }
}

/// Returns the full name of the subcommand that a command line names.
pub(super) fn command_in(root: &clap::Command, words: &[OsString]) -> String {
    find(root, words).0
}

/// Returns the full name and the definition of the subcommand that a command line names.
fn find(root: &clap::Command, words: &[OsString]) -> (String, clap::Command) {
    let mut command = root.clone();
    let mut name = command.get_name().to_owned();
    for word in words.iter().skip(1) {
        if let Some(inner) = word.to_str().and_then(|word| command.find_subcommand(word)) {
            name = format!("{name} {}", inner.get_name());
            command = inner.clone();
        }
    }
    (name, command)
}

/// Returns a hint for an unknown argument of `vtq start`.
fn start(root: &clap::Command, word: &str, words: &[OsString]) -> Option<String> {
    // Only an option can have its value attached.
    let is_word = |given: &OsString| {
        given == word || word.starts_with('-') && given.to_string_lossy().starts_with(word)
    };
    let position = words.iter().rposition(is_word)?;
    if CONCURRENCY.contains(&word) {
        return Some(format!(
            "`vtq start` has no {word}: set the concurrency after the queue name, as in --queues \"orders: 5\""
        ));
    }
    if is_option_of(root, ["queue", "set"], word) {
        return Some(format!(
            "{word} is a queue option, not a worker option: use `vtq queue set QUEUE {word} ...`"
        ));
    }
    let before = position.checked_sub(2).and_then(|position| words[position].to_str());
    if let Some(handler @ ("--exec" | "--pipe")) = before {
        return Some(format!(
            "`{word}` is not an argument of `vtq start`: quote the whole command, as in {handler} './handle --fast'"
        ));
    }
    if before == Some("--queues") && !word.starts_with('-') {
        return Some(format!(
            "`{word}` is not an argument of `vtq start`: quote the whole list, as in --queues \"orders, mails: 5\""
        ));
    }
    QueueName::new(word).ok()?;
    Some(format!("`vtq start` takes queues as an option: use --queues {word}"))
}

/// Whether a command has queues as its arguments.
fn takes_queues(command: &clap::Command) -> bool {
    command.get_positionals().any(|argument| {
        argument.get_value_names().is_some_and(|names| names.iter().any(|name| name.as_str() == "QUEUE"))
    })
}

/// Whether a subcommand, such as `queue set`, has this long option.
fn is_option_of(root: &clap::Command, [parent, child]: [&str; 2], word: &str) -> bool {
    let Some(name) = word.strip_prefix("--") else { return false };
    let command = root.find_subcommand(parent).and_then(|parent| parent.find_subcommand(child));
    command.is_some_and(|command| {
        command.get_arguments().any(|arg| {
            arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|all| all.contains(&name))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(line: &str) -> Option<String> {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let root = crate::args::command();
        of(&root, &root.clone().try_get_matches_from(&words).expect_err(line), &words)
    }

    #[test]
    fn each_hint_names_an_existing_command() {
        for (parent, from, instead) in COMMANDS {
            for word in *from {
                let said = said(&format!("{parent} {word} orders")).unwrap_or_default();
                assert_eq!(said, format!("`{parent} {word}` is not a command: use {instead}"));
            }
            for line in instead.split('`').filter(|part| part.starts_with("vtq ")) {
                let mut command = crate::args::command();
                for word in line.split(' ').skip(1).take_while(|word| word.starts_with(char::is_lowercase)) {
                    command = command.find_subcommand(word).unwrap_or_else(|| panic!("{line}")).clone();
                }
                assert!(!command.has_subcommands(), "{line}");
            }
        }
        assert!(said("vtq publish orders").unwrap().contains("use `vtq topic publish"));
        assert_eq!(said("vtq nonsense"), None);
    }

    #[test]
    fn options_of_other_tools_have_hints() {
        for (line, sentence) in [
            ("vtq bench --consumers 2", "`vtq bench` has no --consumers: use --workers"),
            (
                "vtq maintain --queue orders",
                "`vtq maintain` has no --queue: pass the queue name as an argument",
            ),
            (
                "vtq dlq list --page 2",
                "`vtq dlq list` has no --page: use --limit, and the --before value that the previous page printed",
            ),
            (
                "vtq start --queues orders --exec true --doctor",
                "`vtq start` has no --doctor: run `vtq doctor` separately",
            ),
            ("vtq dlq retry-all", "a queue is required: use `vtq dlq retry-all QUEUE` or --all-queues"),
            (
                "vtq dlq list --queue=orders",
                "`vtq dlq list` has no --queue: pass the queue name as an argument",
            ),
        ] {
            assert_eq!(said(line).as_deref(), Some(sentence));
        }
        assert_eq!(said("vtq migrate --queue orders"), None);
    }

    #[test]
    fn start_hints_at_where_queues_and_options_are_set() {
        for (line, sentence) in [
            ("vtq start orders", "use --queues orders"),
            ("vtq start --exec true orders", "quote the whole command"),
            ("vtq start --queues orders --pipe ./handle --fast", "as in --pipe './handle --fast'"),
            ("vtq start --concurrency=5", "`vtq start` has no --concurrency"),
            ("vtq start --queues orders --exec true --workers 5", "as in --queues \"orders: 5\""),
            ("vtq start --max-retries 3", "`vtq queue set QUEUE --max-retries ...`"),
            ("vtq start --backoff-base 3s", "`vtq queue set QUEUE --backoff-base ...`"),
        ] {
            let said = said(line).unwrap_or_default();
            assert!(said.contains(sentence), "{line}: {said}");
        }
        assert_eq!(said("vtq start --nonsense"), None);
        assert_eq!(said("vtq start postgres://u:secret@h/d"), None);
    }
}
