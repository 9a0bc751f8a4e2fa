//! Suggests vtq's equivalent when a command or flag of another queue system is typed.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use vtq::QueueName;

/// "Purge" is ambiguous, so the hint lists all three commands.
const PURGE: &str = "`vtq queue purge QUEUE` for its live messages, `vtq dlq purge QUEUE --all` for the dead letters, \
    `vtq queue drop QUEUE` for a queue with all in it";

/// Each entry is (parent command, unknown subcommands, suggestion). A test checks that the suggestions exist.
const COMMANDS: &[(&str, &[&str], &str)] = &[
    (
        "vtq",
        &["work", "worker", "run", "consume", "queue:work", "queue:listen"],
        "`vtq start --queues QUEUE --exec COMMAND`",
    ),
    (
        "vtq",
        &["enqueue", "push", "publish", "insert", "produce", "add", "send-message"],
        "`vtq send QUEUE MESSAGE`",
    ),
    ("vtq", &["receive", "dequeue", "fetch", "get", "poll", "receive-message"], "`vtq read QUEUE`"),
    ("vtq", &["pop"], "`vtq read QUEUE`, then `vtq ack QUEUE/ID:READ_CT`"),
    ("vtq", &["archive", "complete", "done", "delete-message"], "`vtq ack QUEUE/ID:READ_CT`"),
    ("vtq", &["nack", "reject"], "`vtq fail QUEUE/ID:READ_CT`"),
    ("vtq", &["set-vt", "set_vt", "touch", "change-message-visibility"], "`vtq extend QUEUE/ID:READ_CT`"),
    ("vtq", &["snooze"], "`vtq defer QUEUE/ID:READ_CT`"),
    ("vtq", &["list", "ls", "stats", "metrics", "top", "list-queues"], "`vtq queues`"),
    ("vtq", &["jobs", "tasks", "find", "search", "browse"], "`vtq messages QUEUE`"),
    ("vtq", &["workers", "processes", "ps"], "`vtq status`"),
    (
        "vtq",
        &["healthcheck", "livez", "ping", "readyz"],
        "`vtq health` for a worker with --http, `vtq status --check` for any",
    ),
    ("vtq", &["web", "ui", "dashboard"], "`vtq serve`"),
    ("vtq", &["show", "inspect", "describe", "job", "why"], "`vtq explain QUEUE/ID`"),
    ("vtq", &["create", "create-queue"], "`vtq queue create QUEUE`"),
    ("vtq", &["drop", "drop-queue", "delete-queue"], "`vtq queue drop QUEUE`"),
    (
        "vtq",
        &["delete", "remove", "rm"],
        "`vtq cancel QUEUE/ID` for a message, `vtq queue drop QUEUE` for a queue",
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
    ("vtq", &["export", "dump"], "`vtq dlq export QUEUE` for the dead letters"),
    (
        "vtq",
        &["load"],
        "`vtq dlq import QUEUE FILE` for dead letters, `vtq send QUEUE --file FILE` for messages",
    ),
    ("vtq", &["queue:flush", "queue:forget"], "`vtq dlq purge QUEUE/ID`, or `vtq dlq purge QUEUE --all`"),
    (
        "vtq",
        &["start-message-move-task", "transfer", "shovel"],
        "`vtq dlq retry-all QUEUE` for dead letters, `vtq move QUEUE --all --to QUEUE` for live messages",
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
    ("vtq", &["dead", "dead-letters", "failed", "queue:failed"], "`vtq dlq list`"),
    ("vtq", &["restore", "revert", "undelete"], "`vtq undo`"),
    ("vtq", &["stop"], "`vtq pause QUEUE` to keep all workers from reading; Ctrl-C or SIGTERM ends a worker"),
    ("vtq", &["init", "install", "setup", "upgrade"], "`vtq migrate`"),
    ("vtq", &["cron", "periodic", "periodic-jobs", "recurring", "schedules"], "`vtq schedule list`"),
    ("vtq", &["insights", "throughput"], "`vtq queues --watch`, or `vtq queue show QUEUE`"),
    ("vtq", &["outbox"], "`vtq messages QUEUE`: what a transaction sends is in the queue when it commits"),
    ("vtq", &["validate"], "`vtq migrate --dry-run`"),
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
        "every worker also maintains its queues and sends what schedules say",
    ),
    ("vtq start", &["--capsule"], "leave the others out of --queues"),
    ("vtq start", &["--doctor", "--doctor-strict"], "type `vtq doctor && vtq start ...`"),
    ("vtq dlq list", &["--page", "--per-page"], "type --limit, and --before as the last page says"),
    ("vtq migrate", &["--show-sql"], "type --sql"),
    (
        "vtq serve",
        &["--http", "--listen", "--port", "--bind", "-p"],
        "type the address alone: `vtq serve 127.0.0.1:7979`",
    ),
    ("vtq bench", &["--consumers", "--consumer", "--readers", "--pollers"], "type --workers"),
    ("vtq bench", &["--num-total-jobs"], "type --producers 0 --backlog"),
];

/// What other workers call the number of messages that run at once.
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
            let place = words.iter().position(|given| given == word)?;
            let parent = command_in(root, &words[..place]);
            let (_, _, instead) =
                COMMANDS.iter().find(|(of, from, _)| *of == parent && from.contains(&word))?;
            Some(format!("there is no `{parent} {word}`: type {instead}"))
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
                name if ["--queue", "--queues"].contains(&word) && takes_queues(&command) => {
                    Some(format!("`{name}` has no {word}: type the name of the queue alone"))
                }
                _ => None,
            }
        }
        // clap would only report the missing queue, and not mention `--all-queues`.
        ErrorKind::MissingRequiredArgument if command_in(root, words) == "vtq dlq retry-all" => {
            Some("whose dead letters? Type `vtq dlq retry-all QUEUE`, or --all-queues".into())
        }
        _ => None,
    }
}

/// The name of the command that a line is about, as far as it names one.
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
    let place = words.iter().position(|given| given.to_string_lossy().starts_with(word))?;
    if CONCURRENCY.contains(&word) {
        return Some(format!(
            "`vtq start` has no {word}: how many messages run at once stands behind the queues, as in --queues \"orders: 5\""
        ));
    }
    if word.strip_prefix("--").is_some_and(|name| is_of_the_queue(root, name)) {
        return Some(format!(
            "{word} is an option of the queue, not of its workers: type `vtq queue set QUEUE {word} ...`"
        ));
    }
    let before = place.checked_sub(2).and_then(|place| words[place].to_str());
    if let Some(handler @ ("--exec" | "--pipe")) = before {
        return Some(format!(
            "`{word}` is no argument of `vtq start`: a command with arguments is one word, as in {handler} './handle --fast'"
        ));
    }
    QueueName::new(word).ok()?;
    Some(format!("`vtq start` takes queues as an option: type --queues {word}"))
}

/// Whether a command has queues as its arguments.
fn takes_queues(command: &clap::Command) -> bool {
    command.get_positionals().any(|argument| {
        argument.get_value_names().is_some_and(|names| names.iter().any(|name| name.as_str() == "QUEUE"))
    })
}

/// Whether `vtq queue set` has an option of this name.
fn is_of_the_queue(root: &clap::Command, name: &str) -> bool {
    let set = root.find_subcommand("queue").and_then(|queue| queue.find_subcommand("set"));
    set.is_some_and(|set| {
        set.get_arguments().any(|arg| {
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
    fn each_word_points_to_a_command_that_is_there() {
        for (parent, from, instead) in COMMANDS {
            for word in *from {
                let said = said(&format!("{parent} {word} orders")).unwrap_or_default();
                assert_eq!(said, format!("there is no `{parent} {word}`: type {instead}"));
            }
            for line in instead.split('`').filter(|part| part.starts_with("vtq ")) {
                let mut command = crate::args::command();
                for word in line.split(' ').skip(1).take_while(|word| word.starts_with(char::is_lowercase)) {
                    command = command.find_subcommand(word).unwrap_or_else(|| panic!("{line}")).clone();
                }
                assert!(!command.has_subcommands(), "{line}");
            }
        }
        assert_eq!(said("vtq nonsense"), None);
    }

    #[test]
    fn options_of_others_point_to_ours() {
        for (line, sentence) in [
            ("vtq bench --consumers 2", "`vtq bench` has no --consumers: type --workers"),
            (
                "vtq maintain --queue orders",
                "`vtq maintain` has no --queue: type the name of the queue alone",
            ),
            (
                "vtq dlq list --page 2",
                "`vtq dlq list` has no --page: type --limit, and --before as the last page says",
            ),
            (
                "vtq start --queues orders --exec true --doctor",
                "`vtq start` has no --doctor: type `vtq doctor && vtq start ...`",
            ),
            ("vtq dlq retry-all", "whose dead letters? Type `vtq dlq retry-all QUEUE`, or --all-queues"),
            (
                "vtq dlq list --queue=orders",
                "`vtq dlq list` has no --queue: type the name of the queue alone",
            ),
        ] {
            assert_eq!(said(line).as_deref(), Some(sentence));
        }
        assert_eq!(said("vtq migrate --queue orders"), None);
    }

    #[test]
    fn start_says_where_its_queues_and_their_options_are_given() {
        for (line, sentence) in [
            ("vtq start orders", "type --queues orders"),
            ("vtq start --exec true orders", "a command with arguments is one word"),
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
