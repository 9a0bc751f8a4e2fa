//! Neither a shutdown nor a disconnected client loses a change, an audit entry or an attempt.

use std::io::{Read, Write};
use std::net::TcpStream;

use vtq_tests::wait_until;

use crate::server::{Server, client};
use crate::site::{LIMIT, Site};

/// Opens a connection, and writes a request to the API.
fn request(site: &Site, server: &Server, route: &str, body: &str) -> TcpStream {
    let mut socket = connect(server).unwrap();
    write_request(&mut socket, site, route, body);
    socket
}

fn connect(server: &Server) -> std::io::Result<TcpStream> {
    TcpStream::connect(&server.address["http://".len()..])
}

fn write_request(socket: &mut TcpStream, site: &Site, route: &str, body: &str) {
    let head =
        format!("Host: localhost\r\nAuthorization: Bearer {}\r\nContent-Length: {}", site.admin, body.len());
    let route = route.replacen(' ', " /api/v1/queues/", 1);
    socket.write_all(format!("{route} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).unwrap();
}

fn response(mut socket: TcpStream) -> String {
    let mut text = String::new();
    socket.read_to_string(&mut text).unwrap();
    text
}

/// Blocks every change of `orders` until the result is dropped.
async fn lock(site: &Site) -> tokio_postgres::Client {
    let session = site.db.client().await;
    session.batch_execute("BEGIN; LOCK TABLE vtq.orders IN EXCLUSIVE MODE").await.unwrap();
    session
}

async fn until_blocked(site: &Site, count: &str) {
    let blocked = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
    wait_until(LIMIT, "blocked statements", async || site.sql(blocked).await == count).await;
}

#[tokio::test]
async fn sigterm_finishes_changes_and_ends_long_polls() {
    let site = Site::new().await;
    site.sql(r#"SELECT vtq.enqueue('{"queue": "other", "payload": 1, "delay": "1h", "keep_result": "1h"}')"#)
        .await;
    let mut server = Server::start(site.db.url(), &[]);
    let polls = [(); 3].map(|()| request(&site, &server, "POST other/read", r#"{"wait_seconds": 60}"#));
    let result = request(&site, &server, "GET other/messages/1/result?wait_seconds=60", "");
    let lock = lock(&site).await;
    let [answered, abandoned] = [(); 2].map(|()| request(&site, &server, "POST orders/messages/raw", "1"));
    until_blocked(&site, "2").await;
    drop(abandoned);

    server.terminate();

    for poll in polls {
        assert!(response(poll).ends_with(r#"{"messages":[]}"#));
    }
    assert!(response(result).contains(r#""state":"pending""#));
    assert!(connect(&server).is_err());
    lock.batch_execute("COMMIT").await.unwrap();
    assert!(response(answered).starts_with("HTTP/1.1 201 "));
    assert_eq!(server.exit_code().await, Some(0));
    let mut audited: Vec<_> =
        site.entries("admin").await.into_iter().flat_map(|entry| entry.msg_ids).collect();
    audited.sort_unstable();
    assert_eq!((audited, &*site.sql("SELECT count(*) FROM vtq.orders").await), (vec![1, 2], "2"));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn shutdown_cancels_overdue_changes_and_releases_messages_of_a_stalled_client() {
    let site = Site::new().await;
    // The response exceeds the buffers of the connection.
    site.sql("SELECT vtq.send('other', to_jsonb(repeat('x', 1000000))) FROM generate_series(1, 30)").await;
    let mut server = Server::start(site.db.url(), &[]);
    let mut stalled =
        request(&site, &server, "POST other/read", r#"{"limit": 30, "visibility_timeout_seconds": 3600}"#);
    stalled.read_exact(&mut [0; 1]).unwrap();
    let lock = lock(&site).await;
    let blocked = request(&site, &server, "POST orders/messages/raw", "1");
    until_blocked(&site, "1").await;

    server.terminate();

    assert!(response(blocked).contains("outcome_unknown"));
    assert_eq!(server.exit_code().await, Some(0));
    until_blocked(&site, "0").await;
    lock.batch_execute("COMMIT").await.unwrap();
    assert_eq!(site.sql("SELECT count(*) FROM vtq.orders").await, "0");
    assert_eq!(site.sql("SELECT count(*) FROM vtq.read('other', qty => 30) WHERE attempt = 1").await, "30");
}

#[tokio::test]
async fn message_that_is_leased_for_a_disconnected_client_is_released() {
    let site = Site::new().await;
    site.queue.send(&1).await.unwrap();
    let server = Server::start(site.db.url(), &[]);
    let lock = lock(&site).await;
    let mut socket = request(&site, &server, "POST orders/read", r#"{"visibility_timeout_seconds": 3600}"#);
    until_blocked(&site, "1").await;

    socket.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(socket.read(&mut [0; 1]).unwrap(), 0, "the server closes the connection");
    lock.batch_execute("COMMIT").await.unwrap();

    wait_until(LIMIT, "the release", async || {
        site.actions("admin").await == ["read orders [1]", "release orders [1]"]
    })
    .await;
    let read =
        client().post(format!("{}/api/v1/queues/orders/read", server.address)).bearer_auth(&site.admin);
    assert!(read.send().await.unwrap().text().await.unwrap().contains(r#""attempt":1,"#));
}
