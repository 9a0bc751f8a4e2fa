//! What a command gets from `vtq dev --`.

use std::net::TcpListener;

use nix::sys::signal::Signal;
use vtq_tests::wait_until;

use crate::machine::{LIMIT, Machine, Running, stderr_of, stdout_of};

#[test]
fn command_keeps_its_arguments_signals_and_exit_code() {
    let machine = Machine::new();

    assert_eq!(
        stdout_of(&mut machine.dev(&["--", "printf", "%s|", "a b", "--json", "$x"])),
        "a b|--json|$x|"
    );
    assert_eq!(stderr_of(&mut machine.dev(&["--", "sh", "-c", "exit 42"]), 42), "");
    assert!(stderr_of(&mut machine.dev(&["--", "./missing"]), 127).contains("`./missing`"));
    stderr_of(&mut machine.dev(&["--", "/dev/null"]), 126);
    assert!(stderr_of(&mut machine.dev(&["psql"]), 2).contains("`vtq dev -- psql`"));

    let script = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.05; done";
    let mut command = Running::start(&mut machine.dev(&["--", "sh", "-c", script]));
    command.line();
    assert_eq!(command.stop(Signal::SIGTERM), Some(7));
}

#[test]
fn database_of_the_environment_gets_no_connection() {
    let machine = Machine::new();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    let url = format!("postgres://app@127.0.0.1:{port}/shop");
    let script = "vtq queue create q && vtq send q 1 && vtq start --queues q --once --exec true &&
        psql -AtXc 'SELECT current_database(), count(*) FROM vtq.q_archive'";
    let mut command = machine.dev(&["--reset", "--yes", "--", "sh", "-c", script]);
    command.envs(["DATABASE_URL", "VTQ_SHARD_URLS", "VTQ_LISTEN_URL"].map(|name| (name, &url)));
    command.envs([
        ("PGHOSTADDR", "127.0.0.2"),
        ("PGPORT", &port),
        ("PGSERVICE", "shop"),
        ("PGSSLMODE", "require"),
    ]);

    assert!(stdout_of(&mut command).ends_with("dev|1"));
    assert!(stderr_of(&mut machine.dev(&["--database-url", &url]), 2).contains("--database-url"));

    other.set_nonblocking(true).unwrap();
    assert!(other.accept().is_err());
}

#[test]
fn settings_that_turn_encryption_off_are_kept() {
    let machine = Machine::new();
    let _dev = machine.serve();
    for (name, value, expected) in [
        ("PGSSLMODE", "disable", "disable"),
        ("PGSSLMODE", "allow", "allow"),
        ("PGSSLMODE", "prefer", "unset"),
        ("PGGSSENCMODE", "disable", "disable"),
        ("PGCHANNELBINDING", "disable", "disable"),
        ("PGCHANNELBINDING", "require", "unset"),
    ] {
        let script = format!("vtq migrate > /dev/null && psql -Xc '' && echo ${{{name}:-unset}}");

        let found = stdout_of(machine.dev(&["--", "sh", "-c", &script]).env(name, value));

        assert_eq!(found, expected, "{name}={value}");
    }
}

#[tokio::test]
async fn ctrl_c_inside_psql_cancels_only_its_query() {
    let machine = Machine::new();
    let mut command = machine.command("setsid");
    command.args(["--ctty", env!("CARGO_BIN_EXE_vtq"), "dev", "--", "psql", "-AtXn", "--pset=pager=off"]);
    command.env("LC_ALL", "C");
    let mut psql = Running::on_terminal(command);
    psql.line_with("for help");
    psql.write("SET my.number = 6;\nSELECT pg_sleep(600);\n");
    let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    wait_until(LIMIT, sleeping, async || machine.sql(sleeping) == "1").await;

    psql.write("\u{3}");

    psql.line_with("canceling statement due to user request");
    psql.write("SELECT 'product', current_setting('my.number')::integer * 7;\n\\q\n");
    psql.line_with("product|42");
    assert_eq!(psql.exit_code(), Some(0));
    machine.until_stopped().await;
}

#[test]
fn database_knows_the_case_of_letters_beyond_ascii() {
    assert_eq!(Machine::new().sql("SELECT chr(201) ILIKE chr(233)"), "t");
}

#[test]
fn dropped_database_is_created_again() {
    let machine = Machine::new();
    machine.sql("SELECT vtq.create_queue('q')");

    stdout_of(&mut machine.dev(&["--", "psql", "-Xc", "DROP DATABASE dev", "postgres"]));

    assert_eq!(machine.sql("SELECT vtq.create_queue('q')"), "t");
}

#[test]
fn variable_that_replaces_the_development_database_gets_a_warning() {
    let machine = Machine::new();
    let _dev = machine.serve();
    // This command needs no connection.
    let warning = |start: &str| {
        stderr_of(&mut machine.dev(&["--", "sh", "-c", &format!("{start} -q migrate --sql")]), 0)
    };
    let other = "postgres://app:S3CRET@127.0.0.1:1/shop";

    for name in ["DATABASE_URL", "VTQ_SHARD_URLS"] {
        let text = warning(&format!("{name}={other} vtq"));
        assert!(text.contains(&format!("{name} names postgres://app@127.0.0.1:1/shop")), "{text}");
    }
    assert!(warning("DATABASE_URL= PGPORT=1 vtq").contains("PGPORT"));
    for start in ["vtq", "DATABASE_URL=postgres://localhost/test vtq", &format!("vtq --database-url {other}")]
    {
        assert_eq!(warning(start), "");
    }
}
