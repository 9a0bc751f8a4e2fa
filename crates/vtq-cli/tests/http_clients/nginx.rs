//! Two replicas behind nginx, with the commands and the configuration of the manual.

use std::collections::BTreeSet;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;
use vtq::admin::Scope;
use vtq::{QueueOptions, Vtq};
use vtq_tests::{TestDb, code_blocks, wait_until};

use crate::Group;
use crate::server::{Server, client};

const MANUAL: &str = include_str!("../../../../docs/manual/proxy.md");
const LIMIT: Duration = Duration::from_secs(120);

/// The queue `jobs`, in which a message has one attempt, behind the proxy.
pub(crate) struct Proxy {
    pub(crate) db: TestDb,
    /// The URL of the API.
    pub(crate) api: String,
    pub(crate) token: String,
    replicas: Mutex<Vec<Server>>,
    client: reqwest::Client,
    _nginx: Group,
    _directory: TempDir,
}

fn start_replica(db: &TestDb, address: &str) -> Server {
    let script = code_blocks(MANUAL, "sh").concat();
    let command = script.lines().find_map(|line| line.strip_prefix("vtq serve ")).unwrap();
    Server::start_at(address, db.url(), &command.split(' ').skip(1).collect::<Vec<_>>())
}

fn address(server: &Server) -> String {
    server.address["http://".len()..].to_owned()
}

impl Proxy {
    /// Listens on `127.0.NETWORK.*`, so that no outgoing connection or other test takes the port of a stopped replica.
    pub(crate) async fn start(network: u8) -> Self {
        let (db, directory) = (TestDb::new().await, tempfile::tempdir().unwrap());
        let vtq = Vtq::connect(db.url()).await.unwrap();
        vtq.queue("jobs").unwrap().create(&QueueOptions::new().max_attempts(1)).await.unwrap();
        let token = vtq.create_token("app", Scope::ALL, None).await.unwrap();
        let replicas: Vec<_> =
            (1..=2).map(|host| start_replica(&db, &format!("127.0.{network}.{host}:0"))).collect();
        let listen = TcpListener::bind(format!("127.0.{network}.3:0")).unwrap().local_addr().unwrap();
        let site = code_blocks(MANUAL, "nginx")
            .concat()
            .replace("10.0.0.11:7979", &address(&replicas[0]))
            .replace("10.0.0.12:7979", &address(&replicas[1]))
            .replace("# listen,", &format!("listen {listen}; #"));
        assert!(!site.contains("10.0.0."), "{site}");
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {name};"))
            .concat();
        let configuration = format!(
            "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{site} }}"
        );
        fs::write(directory.path().join("nginx.conf"), configuration).unwrap();
        let nginx = Command::new("nginx")
            .env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()))
            .args(["-e", "error.log", "-c", "nginx.conf", "-p"])
            .arg(directory.path())
            .process_group(0)
            .spawn()
            .expect("install nginx");
        let (api, replicas) = (format!("http://{listen}/vtq/api/v1"), Mutex::new(replicas));
        let proxy =
            Self { db, api, token, replicas, client: client(), _nginx: Group(nginx), _directory: directory };
        wait_until(LIMIT, "nginx", async || TcpStream::connect(listen).is_ok()).await;
        proxy
    }

    async fn post(&self, path: &str, body: impl ToString) -> (u16, Value) {
        let request = self.client.post(format!("{}/queues/jobs/{path}", self.api)).bearer_auth(&self.token);
        let response = request.body(body.to_string()).send().await.unwrap();
        (
            response.status().as_u16(),
            serde_json::from_str(&response.text().await.unwrap()).unwrap_or_default(),
        )
    }

    async fn restart_oldest_replica(&self) {
        let mut server = self.replicas.lock().unwrap().remove(0);
        server.terminate();
        assert_eq!(server.exit_code().await, Some(0), "{}", server.log());
        let server = tokio::task::block_in_place(|| start_replica(&self.db, &address(&server)));
        self.replicas.lock().unwrap().push(server);
    }

    async fn ids(&self, sql: &str) -> BTreeSet<i64> {
        self.db.client().await.query(sql, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
    }
}

/// Producers and workers, and what they were told.
#[derive(Default)]
struct Load {
    is_over: AtomicBool,
    sent: Mutex<BTreeSet<i64>>,
    acknowledged: Mutex<BTreeSet<i64>>,
    repeated: AtomicUsize,
}

impl Load {
    /// Repeats a request after 502. The kernel resets a connection that arrives while the listening socket closes, and
    /// the server has not seen its request.
    async fn post(&self, proxy: &Proxy, path: &str, body: Value, expected: u16) -> Value {
        loop {
            match proxy.post(path, &body).await {
                (502, _) => self.repeated.fetch_add(1, Relaxed),
                (status, body) if status == expected => return body,
                (status, body) => panic!("{path}: {status} {body}"),
            };
        }
    }

    async fn produce(&self, proxy: &Proxy) {
        while !self.is_over.load(Relaxed) {
            let sent = self.post(proxy, "messages", json!({"payload": 1}), 201).await;
            self.sent.lock().unwrap().insert(sent["msg_id"].as_i64().unwrap());
        }
    }

    async fn work(&self, proxy: &Proxy) {
        loop {
            let was_over = self.is_over.load(Relaxed);
            let options = json!({"limit": 3, "wait_seconds": if was_over { 0 } else { 1 }, "visibility_timeout_seconds": 3600});
            let read = self.post(proxy, "read", options, 200).await;
            let messages = read["messages"].as_array().unwrap();
            if messages.is_empty() && was_over {
                return;
            }
            for message in messages {
                self.post(
                    proxy,
                    &format!("leases/{}/ack", message["lease"].as_str().unwrap()),
                    json!({}),
                    204,
                )
                .await;
                self.acknowledged.lock().unwrap().insert(message["msg_id"].as_i64().unwrap());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_restarts_under_load_lose_no_attempt_and_no_audit_entry() {
    let (proxy, load) = (Proxy::start(46).await, Load::default());
    let done = || load.acknowledged.lock().unwrap().len();
    let restart = async {
        for _ in 0..20 {
            let goal = done() + 15;
            wait_until(LIMIT, "progress", async || done() >= goal).await;
            proxy.restart_oldest_replica().await;
        }
        load.is_over.store(true, Relaxed);
    };

    tokio::join!(
        restart,
        join_all((0..3).map(|_| load.produce(&proxy))),
        join_all((0..8).map(|_| load.work(&proxy)))
    );
    load.work(&proxy).await;

    let sent = load.sent.lock().unwrap().clone();
    eprintln!("{} messages, {} requests repeated after 502", sent.len(), load.repeated.load(Relaxed));
    assert_eq!(*load.acknowledged.lock().unwrap(), sent);
    assert_eq!(
        proxy.ids("SELECT msg_id FROM vtq.jobs UNION SELECT msg_id FROM vtq.jobs_dlq").await,
        [].into()
    );
    assert_eq!(proxy.ids("SELECT msg_id FROM vtq.jobs_archive").await, sent);
    for action in ["send", "read", "ack"] {
        assert_eq!(
            proxy.ids(&format!("SELECT unnest(msg_ids) FROM vtq._audit WHERE action = '{action}'")).await,
            sent,
            "{action}"
        );
    }
}

#[tokio::test]
async fn configuration_fits_the_limits_of_the_api() {
    let proxy = Proxy::start(47).await;
    let body = |bytes: usize| format!("1{}", " ".repeat(bytes - 1));

    assert_eq!(proxy.post("messages/raw", body(4 << 20)).await.0, 201);
    assert_eq!(proxy.post("messages/raw", body((4 << 20) + 1)).await.1["code"], "body_too_large");

    let description =
        proxy.client.get(format!("{}/openapi.json", proxy.api)).send().await.unwrap().text().await.unwrap();
    let description: Value = serde_json::from_str(&description).unwrap();
    let longest_wait =
        description["components"]["schemas"]["ReadRequest"]["properties"]["wait_seconds"]["maximum"].as_f64();
    let timeout = MANUAL
        .split("proxy_read_timeout ")
        .nth(1)
        .and_then(|rest| rest.split("s;").next()?.parse::<f64>().ok());
    assert!(timeout.unwrap() > longest_wait.unwrap());
}
