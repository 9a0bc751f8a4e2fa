//! Which database a directory gets, and at which address.

use std::fs;
use std::net::TcpListener;

use nix::sys::signal::Signal;

use crate::machine::{Machine, Running, http_status, stderr_of, stdout_of};

#[tokio::test]
async fn printed_addresses_are_stable_and_need_their_secrets() {
    let machine = Machine::new();
    let mut dev = Running::start(&mut machine.dev(&[]));
    let url = dev.line_with("export").replace("export DATABASE_URL=", "");
    let link = dev.line_with("Web UI").replace("Web UI: ", "");

    vtq_tests::connect(&url).await.batch_execute("SELECT vtq.create_queue('q')").await.unwrap();
    assert_eq!(http_status(&link), 303);
    assert_eq!(http_status(link.split('?').next().unwrap()), 401);
    assert!(link.starts_with("http://127.0.0.1:"), "{link}");
    let listening = "SELECT current_setting('listen_addresses'), current_setting('unix_socket_directories')";
    assert_eq!(machine.sql(listening), "127.0.0.1|");
    let error = stderr_of(&mut machine.dev(&["--", "psql", "password=wrong"]), 2);
    assert!(error.contains("password authentication failed"), "{error}");

    assert_eq!(dev.stop(Signal::SIGINT), Some(0));
    machine.until_stopped().await;
    let (_dev, printed) = machine.serve();
    assert_eq!([&printed["database_url"], &printed["web_url"]], [&url, &link]);
}

#[test]
fn subdirectory_shares_its_projects_data_and_another_project_does_not() {
    let machine = Machine::new();
    fs::write(machine.directory("my shop").join("pyproject.toml"), "").unwrap();
    let namesake = machine.directory("my shop/vendor/my shop");
    fs::write(namesake.join(".git"), "").unwrap();
    let _dev = machine.serve();
    let create = "SELECT vtq.create_queue('q')";

    assert_eq!(machine.sql(create), "t");
    assert_eq!(stdout_of(machine.psql(create).current_dir(machine.directory("my shop/src"))), "f");
    assert_eq!(
        stdout_of(machine.dev(&["--project=../..", "--", "psql", "-AtXc", create]).current_dir(&namesake)),
        "f"
    );
    assert_eq!(stdout_of(machine.psql(create).current_dir(&namesake)), "t");
}

#[tokio::test]
async fn taken_ports_are_replaced_only_while_they_are_taken() {
    let machine = Machine::new();
    let usual = machine.sql("CREATE TABLE kept AS SELECT 7; SHOW port");
    machine.until_stopped().await;
    let port: u16 = usual.parse().unwrap();
    let others = [port, port + 1].map(|port| TcpListener::bind(("127.0.0.1", port)).unwrap());

    let (dev, printed) = machine.serve();

    assert_eq!(http_status(printed["web_url"].as_str().unwrap()), 303);
    assert!(stderr_of(&mut machine.psql("TABLE kept"), 0).contains(&format!("port {port} was taken")));
    drop((dev, others));
    machine.until_stopped().await;
    assert_eq!(machine.sql("SHOW port"), usual);
}

#[test]
fn new_manifest_or_repository_changes_no_directorys_database() {
    let machine = Machine::new();
    let [shop, backend, web] =
        ["my shop", "my shop/backend", "my shop/web"].map(|name| machine.directory(name));
    let port = |directory| stdout_of(machine.psql("SHOW port").current_dir(directory));
    let own = port(&backend);
    let record = machine.storage().join("project");
    assert_eq!(
        fs::read_to_string(&record).unwrap().trim(),
        backend.canonicalize().unwrap().to_str().unwrap()
    );

    machine.directory("my shop/.git");
    assert_eq!(port(&backend), own);
    let shared = machine.sql("CREATE TABLE kept AS SELECT 7; SHOW port");
    fs::write(web.join("package.json"), "").unwrap();
    assert_ne!(own, shared);
    assert_eq!([&port(&backend), &port(&web)], [&own, &shared]);

    // Without this file, the data is that of 0.5.0, and each directory gets what that release gave it.
    fs::remove_file(record.with_file_name("default")).unwrap();
    stdout_of(&mut machine.dev(&["--project", backend.to_str().unwrap(), "--", "true"]));
    assert_eq!(port(&backend), shared);
    fs::write(backend.join("manage.py"), "").unwrap();
    assert_eq!(port(&backend), own);

    stdout_of(machine.dev(&["--reset", "--yes", "--", "true"]).current_dir(&web));
    assert_eq!(stdout_of(machine.psql("TABLE kept").current_dir(&shop)), "7");
}

#[test]
fn package_is_told_that_it_shares_a_database_and_how_to_get_its_own() {
    let machine = Machine::new();
    machine.directory("my shop/.git");
    let billing = machine.directory("my shop/billing");
    let notice = || stderr_of(machine.dev(&["--", "true"]).current_dir(&billing), 0);
    machine.sql("CREATE TABLE kept ()");
    assert!(!notice().contains("--project"));

    fs::write(billing.join("pyproject.toml"), "").unwrap();

    assert!(notice().contains("`vtq dev --project .`"));
    stdout_of(machine.dev(&["--project", ".", "--", "true"]).current_dir(&billing));
    assert!(!notice().contains("--project"));
    assert_eq!(stdout_of(machine.psql("SELECT to_regclass('kept') IS NULL").current_dir(&billing)), "t");
}

#[test]
fn go_and_rails_get_urls_that_suit_them() {
    let machine = Machine::new();
    let _dev = machine.serve();
    let banner = || Running::start(&mut machine.dev(&[])).line_with("export");
    let url = || stdout_of(&mut machine.dev(&["--", "printenv", "DATABASE_URL"]));
    let server = url().strip_suffix("/dev").unwrap().to_owned();

    let ssl_mode = || stdout_of(&mut machine.dev(&["--", "sh", "-c", "echo ${PGSSLMODE:-unset}"]));
    assert_eq!(ssl_mode(), "unset");
    fs::write(machine.directory("my shop").join("go.mod"), "").unwrap();
    assert_eq!(ssl_mode(), "disable");
    assert!(banner().ends_with("/dev?sslmode=disable'"));

    let configuration = machine.directory("my shop/config").join("database.yml");
    fs::write(&configuration, "development:\n  database: development\n").unwrap();
    assert_eq!(url(), format!("{server}/dev"));
    fs::write(configuration.with_file_name("application.rb"), "").unwrap();
    assert!(banner().ends_with(&server));
    assert_eq!(url(), server);
    stdout_of(&mut machine.dev(&["--", "vtq", "queue", "create", "q"]));

    machine.sql("CREATE TABLE orders AS TABLE vtq.q");
    assert_eq!(url(), format!("{server}/dev"));
    assert!(stderr_of(&mut machine.dev(&["--", "true"]), 0).contains("`database: dev`"));
    fs::write(&configuration, "development:\n  database: 'dev' # vtq\n").unwrap();
    assert_eq!(url(), server);
}

#[tokio::test]
async fn changed_password_and_stopped_server_are_explained() {
    let machine = Machine::new();
    let (dev, printed) = machine.serve();
    let mut queues = machine.command(env!("CARGO_BIN_EXE_vtq"));
    queues.args(["queues", "--database-url", printed["database_url"].as_str().unwrap()]);
    let file = machine.storage().join("password");

    machine.sql("ALTER ROLE postgres PASSWORD 'p@ss/word'");

    for error in [stderr_of(&mut queues, 2), stderr_of(&mut machine.dev(&[]), 2)] {
        assert!(error.contains(file.to_str().unwrap()), "{error}");
    }
    fs::write(file, "p@ss/word").unwrap();
    stdout_of(&mut machine.dev(&["--", "vtq", "queue", "create", "q"]));
    drop(dev);
    machine.until_stopped().await;
    assert!(stderr_of(&mut queues, 2).contains("Start it with `vtq dev`"));
}
