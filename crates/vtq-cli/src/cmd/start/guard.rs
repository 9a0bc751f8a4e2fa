//! What ends the commands of a worker that was killed with SIGKILL, or by the system for want of memory.
//!
//! A shell of its own hears which process groups begin and end. When the worker is gone, so is the other end of the pipe,
//! and the shell kills the groups that are left. The kernel could do it (PR_SET_PDEATHSIG), but on Linux alone, for the
//! leader of a group alone, when the thread ends that started it, and through unsafe code. The shell takes 20 us a
//! message, a small part of what starting a command does.

use std::collections::HashSet;
use std::io::{self, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::Pid;

/// It outlives what ends the worker, whoever is meant by it, and ends with the pipe.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
groups=' '
while read -r what group; do
    case $what in
        +) groups="$groups$group " ;;
        -) groups="${groups%%" $group "*} ${groups#*" $group "}" ;;
    esac
done
for group in $groups; do kill -s KILL -- "-$group"; done
"#;

/// Hears of every group, so that none is left when the worker is killed. Where it cannot run, commands run without it.
#[derive(Debug)]
pub(super) struct Guard {
    shell: Option<(Child, PipeWriter)>,
    groups: HashSet<Pid>,
}

impl Guard {
    pub(super) fn start() -> Self {
        Self { shell: start().ok(), groups: HashSet::new() }
    }

    pub(super) fn began(&mut self, group: Pid) {
        self.groups.insert(group);
        self.emit(&format!("+ {group}\n"));
    }

    pub(super) fn ended(&mut self, group: Pid) {
        self.groups.remove(&group);
        self.emit(&format!("- {group}\n"));
    }

    fn emit(&mut self, line: &str) {
        let Some((shell, pipe)) = &mut self.shell else { return };
        if pipe.write_all(line.as_bytes()).is_err() {
            // It has been stopped or killed. With half the news it would kill the wrong ones.
            let _ = shell.kill();
            let _ = shell.wait();
            self.shell = start().ok().filter(|(_, pipe)| emit_all(pipe, &self.groups).is_ok());
        }
    }
}

/// Tells a new shell of the groups that are there.
fn emit_all(mut pipe: &PipeWriter, groups: &HashSet<Pid>) -> io::Result<()> {
    let lines: String = groups.iter().map(|group| format!("+ {group}\n")).collect();
    pipe.write_all(lines.as_bytes())
}

fn start() -> io::Result<(Child, PipeWriter)> {
    let (reader, pipe) = io::pipe()?;
    // Nothing here may wait for a shell that does not read.
    fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    let mut shell = Command::new("sh");
    shell.args(["-c", SCRIPT, "vtq-guard"]).process_group(0);
    shell.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());
    Ok((shell.spawn()?, pipe))
}
