//! The facts about a process on a system without `/proc`.

use std::process::Command;

use super::Stat;

pub(crate) fn stat(_: u32) -> Option<Stat> {
    None
}

pub(crate) fn children(_: u32) -> Option<Vec<u32>> {
    None
}

/// Returns the program and its arguments, separated by spaces.
pub(crate) fn command_line(pid: u32) -> Option<String> {
    let output = Command::new("ps").args(["-o", "args=", "-p", &pid.to_string()]).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}
