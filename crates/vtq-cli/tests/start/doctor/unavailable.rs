//! A handler that cannot be started or reached makes its queue fail, until it works.

use std::{fs, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::Site;
use crate::worker::Worker;

/// Runs a worker until doctor shows `error`, and checks that its message completes after `repair`.
async fn fails_until_repaired(site: &Site, handler: &[&str], error: &str, repair: impl Future<Output = ()>) {
    site.world.send("1").await;
    let _worker = site.world.start(handler);
    site.until("SELECT unavailable_handlers ? 'q' FROM vtq._worker").await;

    let finding = site.finding("queue.handler_unavailable").await;

    assert!(finding.text.contains(error) && finding.severity == "error", "{finding:?}");
    site.until(&format!("SELECT state = 'failing' AND last_error LIKE '%{error}%' FROM vtq.health('q')"))
        .await;
    assert!(site.findings(&site.url).await.iter().all(|finding| finding["code"] != "message.interrupted"));
    repair.await;
    site.until("SELECT count(*) = 1 FROM vtq.q_archive").await;
    site.until("SELECT state = 'healthy' FROM vtq.health('q')").await;
    site.gone(&finding).await;
}

/// Answers a request with a success. Fails for an empty connection, with which a worker tests the port.
async fn answer(mut stream: TcpStream) -> io::Result<()> {
    stream.read_u8().await?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").await?;
    stream.read_to_end(&mut Vec::new()).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pipe_program_that_cannot_start_is_reported() {
    let site = Site::new(r#"{"max_attempts": 1}"#).await;
    let program = r#"while read -r line; do echo '{"outcome":"done"}'; done"#;
    let repair = async {
        assert_eq!(site.world.count("vtq._worker WHERE unavailable_handlers::text LIKE '%app.sh%'").await, 0);
        fs::write(site.world.path("app.sh"), program).unwrap();
    };

    fails_until_repaired(&site, &["--pipe", "sh app.sh"], "failed to start", repair).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_exec_program_is_reported() {
    let site = Site::new(r#"{"max_attempts": 99, "backoff": {"kind": "fixed", "base": 2}}"#).await;
    let repair = async { fs::write(site.world.path("fixed"), "").unwrap() };

    fails_until_repaired(&site, &["--exec", "[ -e fixed ] || no-such-app"], "not found", repair).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn receiver_that_starts_late_is_reported_and_gets_a_job_with_one_attempt() {
    let site = Site::new(r#"{"max_attempts": 1}"#).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}/", socket.local_addr().unwrap());
    let receive = async {
        site.until("SELECT read_ct = 1 AND vt <= now() FROM vtq.q").await;
        let listener = socket.listen(2).unwrap();
        while answer(listener.accept().await.unwrap().0).await.is_err() {}
    };

    fails_until_repaired(&site, &["--url", &url], "refuses connections", receive).await;
    assert_eq!(site.world.count("vtq.q_archive WHERE read_ct = 2").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn receiver_that_starts_late_costs_no_rate_limit_with_the_default_attempts() {
    let site = Site::new(r#"{"rate": {"limit": 30, "interval": "1 hour"}}"#).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}/", socket.local_addr().unwrap());
    site.sql("SELECT vtq.send('q', '1') FROM generate_series(1, 30)").await;
    let _worker = site.world.start(&["--url", &url]);
    site.until("SELECT unavailable_handlers ? 'q' FROM vtq._worker").await;

    let refused = site.world.count("vtq.q WHERE read_ct > 0").await;
    let listener = socket.listen(64).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream));
        }
    });

    assert!(refused <= 10, "{refused} of 30 messages were read");
    site.until("SELECT count(*) >= 20 FROM vtq.q_archive").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_waits_for_its_proxy_and_not_for_the_receiver_behind_it() {
    let site = Site::new(r#"{"max_attempts": 1}"#).await;
    let [proxy, receiver] = [(); 2].map(|()| TcpSocket::new_v4().unwrap());
    let [proxy_url, url] = [&proxy, &receiver].map(|socket| {
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        format!("http://{}/", socket.local_addr().unwrap())
    });
    site.world.send("1").await;
    let _worker =
        Worker::start(site.world.command(&["--queues", "q", "--url", &url]).env("http_proxy", proxy_url));
    site.until("SELECT read_ct = 1 AND vt <= now() FROM vtq.q").await;

    let listener = proxy.listen(2).unwrap();

    let first = answer(listener.accept().await.unwrap().0).await;
    assert!(first.is_err(), "the first connection was a request, so the worker has not tested the proxy");
    answer(listener.accept().await.unwrap().0).await.unwrap();
    site.until("SELECT count(*) = 1 FROM vtq.q_archive").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn package_whose_process_cannot_be_replaced_is_reported() {
    let site = Site::new("{}").await;
    let package = r#"
        mkdir first || { sleep 2; exit 7; }
        echo '{"protocol": 2, "queues": [{"name": "q", "kinds": ["a"]}]}' >&"$VTQ_SOCKET_FD"
        sleep 1"#;

    let _worker = site.world.start(&["--spawn", "bash", "-c", package]);

    site.until("SELECT state = 'failing' AND last_error LIKE '%7%at startup%' FROM vtq.health('q')").await;
}
