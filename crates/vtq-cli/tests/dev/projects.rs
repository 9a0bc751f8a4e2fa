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
