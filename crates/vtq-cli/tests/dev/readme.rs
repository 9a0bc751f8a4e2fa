//! Runs the README's shell session and its SQL as written.

use vtq_tests::code_blocks;

use crate::machine::{Machine, stdout_of};

const README: &str = include_str!("../../../../README.md");

/// Returns the words of an output, with each time of day masked.
fn words(text: &str) -> Vec<&str> {
    let is_time = |word: &str| word.parse::<chrono::NaiveTime>().is_ok();
    text.split_whitespace().map(|word| if is_time(word) { "<time>" } else { word }).collect()
}

#[test]
fn readme_shows_the_real_output_of_its_commands() {
    let session = code_blocks(README, "console").concat();
    let commands: Vec<_> = session.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let shown: Vec<_> = session.lines().filter(|line| !line.starts_with("$ ")).collect();
    let machine = Machine::new();

    let printed =
        stdout_of(machine.dev(&["--", "bash", "-ec", &commands.join("\n")]).env("PSQLRC", "/dev/null"));
    machine.sql(&code_blocks(README, "sql").concat());

    assert_eq!(words(&printed), words(&shown.join("\n")), "{printed}");
    assert_eq!(machine.sql("SELECT ready, dead FROM vtq.metrics('emails')"), "1|1");
}
