//! Reads the facts about a process from `/proc`.

use std::time::Duration;

use procfs::process::{Process, all_processes};

use super::Stat;

pub(crate) fn stat(pid: u32) -> Option<Stat> {
    let stat = open(pid)?.stat().ok()?;
    Some(Stat {
        name: stat.comm,
        parent: stat.ppid.cast_unsigned(),
        used: duration(stat.utime + stat.stime),
        children: duration((stat.cutime + stat.cstime).cast_unsigned()),
        started: Duration::from_secs(procfs::boot_time_secs().ok()?) + duration(stat.starttime),
    })
}

pub(crate) fn children(parent: u32) -> Option<Vec<u32>> {
    if let Ok(children) = open(parent)?.task_main_thread().and_then(|task| task.children()) {
        return Some(children);
    }
    // Some kernels are built without that list.
    let all = all_processes().ok()?.flatten().map(|process| process.pid.cast_unsigned());
    Some(all.filter(|pid| stat(*pid).is_some_and(|stat| stat.parent == parent)).collect())
}

/// Returns the program and its arguments, separated by spaces.
pub(crate) fn command_line(pid: u32) -> Option<String> {
    Some(open(pid)?.cmdline().ok()?.join(" "))
}

fn open(pid: u32) -> Option<Process> {
    Process::new(pid.cast_signed()).ok()
}

fn duration(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1000 / procfs::ticks_per_second())
}
