//! When the server runs, and what its data survives.

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::machine::{Machine, Running, stderr_of};

const SEND: &str = "SELECT vtq.create_queue('q'); SELECT vtq.send('q', '7')";
const QUEUED: &str = "SELECT message FROM vtq.q";

#[tokio::test]
async fn commands_that_start_together_share_a_server_until_the_last_one_exits() {
    let machine = Machine::new();
    let mut commands: Vec<_> =
        (0..3).map(|_| Running::start(&mut machine.dev(&["--", "psql", "-AtX"]))).collect();
    let start_time = |psql: &mut Running| {
        psql.write("SELECT pg_postmaster_start_time(), count(*) FROM vtq.metrics_all();\n");
        psql.line()
    };
    let times: Vec<_> = commands.iter_mut().map(start_time).collect();
    assert!(times.iter().all(|time| *time == times[0]), "{times:?}");

    let mut last = commands.pop().unwrap();
    drop(commands);
    assert_eq!(machine.serve().0.stop(Signal::SIGINT), Some(0));

    assert_eq!(start_time(&mut last), times[0]);
    drop(last);
    machine.until_stopped().await;
}

#[tokio::test]
async fn killed_vtq_dev_leaves_its_jobs_and_no_server() {
    let machine = Machine::new();
    let (dev, _) = machine.serve();
    machine.sql(SEND);

    dev.stop(Signal::SIGKILL);

    machine.until_stopped().await;
    assert_eq!(machine.sql(QUEUED), "7");
}

#[test]
fn jobs_survive_a_killed_server_whose_process_id_is_reused() {
    let machine = Machine::new();
    let (dev, _) = machine.serve();
    machine.sql(SEND);
    let file = fs::read_to_string(machine.pid_file()).unwrap();
    let (pid, rest) = file.split_once('\n').unwrap();

    kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGKILL).unwrap();
    assert_eq!(dev.exit_code(), Some(2));
    // After a reboot, another project's server can have that ID.
    let other = Machine::new();
    let _running = other.serve();
    let other_file = fs::read_to_string(other.pid_file()).unwrap();
    fs::write(machine.pid_file(), format!("{}\n{rest}", other_file.lines().next().unwrap())).unwrap();

    assert_eq!(machine.sql(QUEUED), "7");
    assert_eq!(machine.sql("SHOW fsync"), "on");
    assert_eq!(fs::read_to_string(other.pid_file()).unwrap(), other_file);
}

#[test]
fn reset_needs_a_confirmation_and_an_unused_server() {
    let machine = Machine::new();
    let (dev, before) = machine.serve();
    machine.sql(SEND);
    let answer = |text| {
        let mut reset = Running::on_terminal(machine.dev(&["--reset", "--", "true"]));
        reset.write(text);
        reset.exit_code()
    };

    assert!(stderr_of(&mut machine.dev(&["--reset", "--yes", "--", "true"]), 2).contains("is in use"));
    dev.stop(Signal::SIGTERM);
    assert!(stderr_of(&mut machine.dev(&["--reset", "--", "true"]), 2).contains("add --yes"));
    assert_eq!(answer("n\n"), Some(1));
    assert_eq!(machine.sql(QUEUED), "7");

    assert_eq!(answer("y\n"), Some(0));
    assert_eq!(machine.sql("SELECT count(*) FROM vtq.metrics_all()"), "0");
    assert_eq!(machine.serve().1, before);
}

#[tokio::test]
async fn data_of_another_major_version_is_explained_and_kept() {
    let machine = Machine::new();
    machine.sql(SEND);
    machine.until_stopped().await;
    let file = machine.storage().join("cluster/data/PG_VERSION");
    let version = fs::read(&file).unwrap();
    fs::write(&file, "99\n").unwrap();

    let error = stderr_of(&mut machine.psql(QUEUED), 2);

    for advice in ["needs PostgreSQL 99", "VTQ_PG_BIN", "vtq dev --reset"] {
        assert!(error.contains(advice), "{error}");
    }
    fs::write(&file, version).unwrap();
    assert_eq!(machine.sql(QUEUED), "7");
}
