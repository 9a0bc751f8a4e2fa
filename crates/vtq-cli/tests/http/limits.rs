//! The limits on the size and the nesting of a body.

use std::io::{Read, Write};
use std::net::TcpStream;

use axum::body::Body;
use futures_util::stream;

use crate::server::Server;
use crate::site::{Site, api};

const RAW: &str = "/queues/orders/messages/raw";
const MAX_BYTES: usize = 4 * 1024 * 1024;

#[tokio::test]
async fn body_size_is_limited() {
    let site = Site::new().await;
    let padded = |bytes: usize| format!("1{}", " ".repeat(bytes - 1));

    site.post(RAW, padded(MAX_BYTES)).await.json(201);
    site.post(RAW, padded(MAX_BYTES + 1)).await.problem(413, "body_too_large");
}

#[tokio::test]
async fn endless_body_is_rejected_at_the_limit() {
    let site = Site::new().await;
    let endless = Body::from_stream(stream::repeat_with(|| Ok::<_, std::io::Error>(vec![b' '; 65_536])));

    site.call(api("POST", RAW, Some(&site.admin)), endless).await.problem(413, "body_too_large");
}

#[tokio::test]
async fn client_that_writes_its_whole_body_first_receives_the_rejection() {
    let site = Site::new().await;
    let server = Server::start(site.db.url(), &[]);
    let body = vec![b' '; 4 * MAX_BYTES];
    let chunked = [format!("{:x}\r\n", body.len()).as_bytes(), &body, b"\r\n0\r\n\r\n"].concat();
    let length = format!("Content-Length: {}", body.len());

    for (path, token, framing, body, status) in [
        (RAW, &*site.admin, &*length, &body, 413),
        ("/queues/orders/webhooks", &site.admin, "Transfer-Encoding: chunked", &chunked, 413),
        (RAW, "guess", &length, &body, 401),
        ("/nowhere", &site.admin, &length, &body, 404),
    ] {
        let mut socket = TcpStream::connect(&server.address["http://".len()..]).unwrap();
        let head =
            format!("Host: localhost\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n{framing}");
        write!(socket, "POST /api/v1{path} HTTP/1.1\r\n{head}\r\n\r\n").unwrap();
        socket.write_all(body).unwrap();

        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
    }
}

#[tokio::test]
async fn token_is_checked_before_the_body_arrives() {
    let site = Site::new().await;
    let never = Body::from_stream(stream::pending::<Result<Vec<u8>, std::io::Error>>());

    site.call(api("POST", RAW, None), never).await.problem(401, "unauthorized");
}

#[tokio::test]
async fn nesting_is_limited() {
    let site = Site::new().await;
    let nested = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);

    site.post(RAW, nested(64)).await.json(201);
    for levels in [65, 1_000_000] {
        site.post(RAW, nested(levels)).await.problem(413, "body_too_deep");
    }
}
