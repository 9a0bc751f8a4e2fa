//! The top-level help. It fits on one screen: the common commands have a line each, and the others are listed by name.

use std::fmt::Write;

use clap::Command;

use crate::exit::CODES;

/// The commands that most users need, in the order of first use.
const COMMON: [&str; 11] =
    ["demo", "dev", "migrate", "queue", "send", "start", "queues", "messages", "dlq", "doctor", "serve"];

/// The other commands, by topic. A test checks that no command is missing.
const OTHERS: [(&str, &[&str]); 5] = [
    ("Inspect", &["search", "status", "explain", "attempts", "keys", "lint", "backoff", "health"]),
    ("Manage", &["pause", "resume", "retry", "cancel", "move", "resend", "reschedule", "undo", "batch"]),
    ("Administer", &["schedule", "topic", "grant", "revoke", "maintain", "archive", "shards", "bench"]),
    ("Script", &["read", "peek", "ack", "fail", "extend", "defer", "release", "result", "signal"]),
    ("Integrate", &["token", "audit", "import", "mcp", "completions"]),
];

const FOOTER: &str = "\
Set DATABASE_URL or pass --database-url. Add --json for JSON output.
Name a message as QUEUE/ID, and a duration as 500ms, 30s, 1h30m or 7d.
Run `vtq COMMAND --help` for a command's options and examples.";

/// Sets the command's help template.
pub(super) fn arrange(command: Command) -> Command {
    let mut text = String::from("Common commands:\n");
    for name in COMMON {
        let about = command.find_subcommand(name).and_then(Command::get_about);
        let about = about.map(ToString::to_string).unwrap_or_default();
        let _ = writeln!(text, "  {name:<10} {}", about.trim_end_matches('.'));
    }
    text.push_str("\nOther commands:\n");
    for (topic, names) in OTHERS {
        let _ = writeln!(text, "  {topic:<10} {}", names.join(", "));
    }
    text.push_str("\nExit codes:\n");
    for (code, meaning) in CODES {
        let _ = writeln!(text, "  {code:<4}{meaning}");
    }
    // The global options would push `vtq start -h` beyond one screen. A subcommand's own copy of one takes precedence.
    let globals: Vec<_> = command.get_arguments().map(|arg| arg.clone().hide_short_help(true)).collect();
    command
        .mut_subcommand("start", |start| start.args(globals))
        .long_about(None)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .after_help(format!("{text}\n{FOOTER}"))
        .help_template("{about-with-newline}\n{usage-heading} {usage}{after-help}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_listed_once_and_has_a_short_description() {
        let command = <crate::args::Args as clap::CommandFactory>::command();
        let others = OTHERS.iter().flat_map(|(_, names)| names.iter().copied());
        let mut listed: Vec<&str> = COMMON.into_iter().chain(others).collect();
        let mut existing: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        existing.sort_unstable();

        assert_eq!(listed, existing);
        for subcommand in command.get_subcommands() {
            let about = subcommand.get_about().map(ToString::to_string).unwrap_or_default();
            assert!((10..80).contains(&about.chars().count()), "{}: {about}", subcommand.get_name());
        }
    }

    #[test]
    fn help_fits_on_one_screen() {
        let help = crate::args::command().render_long_help().to_string();

        assert!(help.lines().count() <= 36, "{help}");
    }

    #[test]
    fn every_help_fits_80_columns_and_keeps_its_examples_whole() {
        let mut root = crate::args::command();
        root.build();
        let (mut commands, mut too_long) = (vec![root], Vec::new());
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            let mut command = command.term_width(80);
            let examples = command.get_after_help().cloned().unwrap_or_default();
            let text = format!("{}{}{examples}", command.render_help(), command.render_long_help());
            too_long.extend(text.lines().filter(|line| line.chars().count() > 80).map(str::to_owned));
        }

        assert!(too_long.is_empty(), "{too_long:#?}");
    }
}
