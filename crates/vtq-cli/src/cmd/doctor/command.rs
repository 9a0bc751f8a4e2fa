//! Translates the SQL remedies of `vtq.doctor` into `vtq` commands.

use vtq::shell_word as word;

/// Converts a remedy to a command, if it is a single function call with a CLI equivalent.
pub(super) fn of(remedy: &str) -> Option<String> {
    let call = remedy.strip_suffix(");")?;
    let call = call.strip_prefix("SELECT vtq.")?;
    let (function, arguments) = call.split_once('(')?;
    let arguments = texts(arguments)?;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    Some(match (function, arguments.as_slice()) {
        ("create_queue", [queue]) => format!("vtq queue create {}", word(queue)),
        ("drop_queue", [queue]) => format!("vtq queue drop {} --yes", word(queue)),
        ("resume", [queue]) => format!("vtq resume {}", word(queue)),
        ("schedule_run", [name]) if !name.starts_with('-') => format!("vtq schedule run {}", word(name)),
        ("maintain", [queue]) => format!("vtq maintain {}", word(queue)),
        ("grant", [queue, role, purpose]) => {
            format!("vtq grant {} --to {} --queue {}", word(role), word(purpose), word(queue))
        }
        ("set_queue", [queue, options]) => {
            // One option, as in {"dlq_retention": "90 days"}.
            let (name, value) = options.strip_prefix("{\"")?.strip_suffix('}')?.split_once("\": ")?;
            format!(
                "vtq queue set {} -o {}",
                word(queue),
                word(&format!("{name}={}", value.trim_matches('"')))
            )
        }
        _ => return None,
    })
}

/// Parses the string arguments of a call. Returns `None` if there is any other kind of argument.
fn texts(mut arguments: &str) -> Option<Vec<String>> {
    let mut found = Vec::new();
    loop {
        let inner = arguments.strip_prefix('\'')?;
        let end = (0..inner.len()).find(|&at| {
            let quotes = inner.as_bytes()[..at].iter().rev().take_while(|byte| **byte == b'\'').count();
            inner.as_bytes()[at] == b'\'' && quotes % 2 == 0 && inner.as_bytes().get(at + 1) != Some(&b'\'')
        })?;
        found.push(inner[..end].replace("''", "'"));
        match &inner[end + 1..] {
            "" => return Some(found),
            rest => arguments = rest.strip_prefix(", ")?,
        }
    }
}

/// Adds `--shard` to a command that works on one shard at a time, or that must not affect the other shards.
pub(super) fn on_shard(command: String, shard: Option<usize>) -> String {
    const SINGLE_SHARD: [&str; 4] = ["vtq grant ", "vtq maintain ", "vtq queue drop ", "vtq schedule "];
    // An instruction may precede the command.
    let is_single_shard =
        |start: &&str| command.starts_with(start) || command.contains(&format!(": {start}"));
    match shard.filter(|_| SINGLE_SHARD.iter().any(is_single_shard)) {
        Some(shard) => format!("{command} --shard {shard}"),
        None => command,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_of_a_function_is_a_command_that_can_be_typed() {
        for (remedy, command) in [
            ("SELECT vtq.create_queue('orders');", "vtq queue create orders"),
            ("SELECT vtq.drop_queue('orders');", "vtq queue drop orders --yes"),
            ("SELECT vtq.resume('orders');", "vtq resume orders"),
            ("SELECT vtq.maintain('orders');", "vtq maintain orders"),
            (
                "SELECT vtq.grant('orders', 'it''s me', 'read');",
                r"vtq grant 'it'\''s me' --to read --queue orders",
            ),
            ("SELECT vtq.grant('orders', 'zoë', 'read');", "vtq grant 'zoë' --to read --queue orders"),
            ("SELECT vtq.grant('orders', 'ann', 'read');", "vtq grant ann --to read --queue orders"),
            (
                r#"SELECT vtq.set_queue('orders', '{"dlq_retention": "90 days"}');"#,
                "vtq queue set orders -o 'dlq_retention=90 days'",
            ),
            (
                r#"SELECT vtq.set_queue('orders', '{"max_attempts": 4}');"#,
                "vtq queue set orders -o max_attempts=4",
            ),
        ] {
            assert_eq!(of(remedy).as_deref(), Some(command));
            let words =
                command.split(' ').filter(|word| !word.starts_with("me") && !word.starts_with("days"));
            crate::args::command().try_get_matches_from(words).unwrap();
        }
    }

    #[test]
    fn single_shard_commands_name_their_shard() {
        assert_eq!(on_shard("vtq maintain q".into(), Some(1)), "vtq maintain q --shard 1");
        assert_eq!(on_shard("vtq maintain q".into(), None), "vtq maintain q");
        assert_eq!(on_shard("vtq resume q".into(), Some(1)), "vtq resume q");
    }

    #[test]
    fn other_statements_stay_as_they_are() {
        for remedy in [
            "SELECT pg_terminate_backend(4436);",
            "VACUUM vtq.orders;",
            "ALTER SEQUENCE s NO CYCLE; SELECT vtq.create_queue('orders');",
            "SELECT vtq.create_queue('orders'); SELECT vtq.create_queue('mails');",
            "vtq migrate",
        ] {
            assert_eq!(of(remedy), None);
        }
    }
}
