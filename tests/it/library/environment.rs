//! Each way to connect applies libpq's environment variables.

use std::env;
use std::process::Command;

use vtq::Vtq;
use vtq_tests::TestDb;

/// Tells a process of this test binary how to connect.
const WAY: &str = "VTQ_TEST_CONNECT";
const TEST: &str = "library::environment::every_constructor_fills_its_url_from_the_environment";

/// Returns what a process with these variables prints and logs when it connects twice.
fn connect(way: &str, variables: &[(&str, &str)]) -> String {
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", TEST, "--nocapture"]).env_clear().env(WAY, way).envs(variables.iter().copied());
    String::from_utf8(child.output().unwrap().stderr).unwrap()
}

#[tokio::test]
async fn every_constructor_fills_its_url_from_the_environment() {
    if let Ok(way) = env::var(WAY) {
        tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
        for _ in 0..2 {
            let connected =
                if way == "env" { Vtq::connect_from_env().await } else { Vtq::connect(&way).await };
            eprintln!(
                "{}",
                connected.map_or_else(|error| format!("{:?}", error.kind()), |_| "connected".into())
            );
        }
        return;
    }
    let db = TestDb::empty().await;
    let (url, strict) = (db.url(), ("PGSSLMODE", "require"));
    let config: tokio_postgres::Config = url.parse().unwrap();
    let (port, password) = (config.get_ports()[0].to_string(), config.get_password().unwrap_or_default());
    let libpq = [
        ("PGHOST", "127.0.0.1"),
        ("PGPORT", &port),
        ("PGUSER", config.get_user().unwrap()),
        ("PGPASSWORD", str::from_utf8(password).unwrap()),
        ("PGDATABASE", config.get_dbname().unwrap()),
    ];
    let (connected, separator) = ("connected\nconnected\n", if url.contains('?') { '&' } else { '?' });

    assert_eq!(connect("env", &[("DATABASE_URL", url)]), connected);
    assert_eq!(connect("env", &libpq), connected);
    assert_eq!(connect("env", &[("DATABASE_URL", url), strict]), "Tls\nTls\n");
    assert_eq!(connect(url, &[("PGSSLMODE", "disable")]), connected);
    assert_eq!(connect(&format!("{url}{separator}sslmode=disable"), &[strict]), connected);
    assert_eq!(connect(url, &[strict]), "Tls\nTls\n");
    assert_eq!(connect("application_name=shop", &libpq), connected);
}
