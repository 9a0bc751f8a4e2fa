//! The liveness probe after a password rotation.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;

use vtq_tests::{connect, install, own_cluster, wait_until};

use crate::worker::{LIMIT, Worker, World};

/// Returns the HTTP status of a probe.
fn probe(address: &str, path: &str) -> u16 {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

async fn until_status(address: &str, path: &str, status: u16) {
    wait_until(LIMIT, &format!("status {status} from {path}"), async || probe(address, path) == status).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn livez_fails_only_for_a_rejected_password_that_a_restart_can_replace() {
    let world = World::new().await;
    let cluster = own_cluster(|builder| builder);
    install(&cluster.url()).await;
    let admin = connect(&cluster.url()).await;
    let setup = "SELECT vtq.create_queue('q'); CREATE ROLE ann SUPERUSER LOGIN PASSWORD 'one'";
    admin.batch_execute(setup).await.unwrap();
    let passfile = world.path("pgpass");
    fs::write(&passfile, "*:*:*:ann:one\n").unwrap();
    fs::set_permissions(&passfile, fs::Permissions::from_mode(0o600)).unwrap();
    let start = async |args: &[&str], user_and_host: &str| {
        let url = format!("postgres://{user_and_host}/postgres");
        let mut command = world.vtq(args);
        let process = Worker::start(command.env("DATABASE_URL", url).env("PGPASSFILE", &passfile));
        let address = process.http_address().await;
        (process, address)
    };
    let work = ["start", "--queues", "q", "--exec", "true", "--http", "127.0.0.1:0"];
    let server = format!("127.0.0.1:{}", cluster.port());
    // This server accepts connections and closes them, like a proxy whose database is down.
    let closing = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (_outage_worker, in_outage) =
        start(&work, &format!("ann:one@{}", closing.local_addr().unwrap())).await;
    std::thread::spawn(move || closing.incoming().for_each(drop));
    let (_file_worker, with_file) = start(&work, &format!("ann@{server}")).await;
    let (_url_worker, with_url) = start(&work, &format!("ann:one@{server}")).await;
    let (_page, page) = start(&["serve", "127.0.0.1:0"], &format!("ann:one@{server}")).await;
    until_status(&with_file, "/readyz", 200).await;
    until_status(&with_url, "/readyz", 200).await;

    admin.batch_execute("ALTER ROLE ann PASSWORD 'two'").await.unwrap();
    let disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'ann'";
    admin.batch_execute(disconnect).await.unwrap();
    until_status(&with_file, "/readyz", 503).await;
    probe(&page, "/metrics");

    until_status(&page, "/livez", 503).await;
    until_status(&with_url, "/livez", 503).await;
    assert_eq!((probe(&with_file, "/livez"), probe(&in_outage, "/livez")), (200, 200));

    fs::write(&passfile, "*:*:*:ann:two\n").unwrap();
    until_status(&with_file, "/readyz", 200).await;
    admin.batch_execute("ALTER ROLE ann PASSWORD 'one'").await.unwrap();
    until_status(&with_url, "/livez", 200).await;
    until_status(&page, "/livez", 200).await;
}
