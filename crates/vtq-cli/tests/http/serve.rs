//! `vtq serve`, `vtq token` and `vtq audit` as processes.

use std::time::Duration;

use serde_json::{Value, json};
use vtq::admin::Scope;
use vtq_tests::{TestDb, wait_until};

use crate::server::{Server, client, vtq};
use crate::site::{LIMIT, Site};

/// Runs a command, and returns its exit code and its output.
fn run(site: &Site, line: &str) -> (i32, String) {
    let output = vtq(site.db.url(), &line.split(' ').collect::<Vec<_>>()).output().unwrap();
    let text = if output.status.success() { output.stdout } else { output.stderr };
    (output.status.code().unwrap(), String::from_utf8(text).unwrap().trim().to_owned())
}

#[tokio::test]
async fn token_works_from_its_creation_to_its_revocation_without_a_restart() {
    let site = Site::new().await;
    let (server, client) = (Server::start(site.db.url(), &[]), client());
    let (_, secret) = run(&site, "token create github --scope send --queue orders");
    let send = async || {
        let request = client.post(format!("{}/api/v1/queues/orders/messages/raw?kind=push", server.address));
        request.basic_auth("github", Some(&secret)).body("{}").send().await.unwrap().status()
    };

    assert_eq!(send().await, 201);
    let (_, listed) = run(&site, "token list --json");
    let stored = site
        .sql("SELECT (SELECT json_agg(t) FROM vtq._token AS t)::text || json_agg(a) FROM vtq._audit AS a")
        .await;
    assert!(!listed.contains(&secret[4..]) && !stored.contains(&secret[4..]));
    assert_eq!(serde_json::from_str::<Value>(&listed).unwrap()[1]["queues"], json!(["orders"]));
    assert_eq!(run(&site, "token revoke github").0, 0);
    assert_eq!(send().await, 401);

    assert_eq!(run(&site, "token revoke github").0, 1);
    let entries: Value = serde_json::from_str(&run(&site, "audit --since 1h --json").1).unwrap();
    let actions: Vec<_> = entries.as_array().unwrap().iter().map(|entry| &entry["action"]).collect();
    assert_eq!(actions, ["token_revoke", "send", "token_create", "token_create"]);
    assert!(run(&site, "audit --queue orders --id 1").1.contains("github"));
    assert_eq!(run(&site, "audit --actor nobody").0, 1);
}

#[tokio::test]
async fn invalid_tokens_are_not_created() {
    let site = Site::new().await;

    for (line, words) in [
        ("token create admin --scope view", "already exists"),
        ("token create a/b --scope view", "token name \"a/b\" is not allowed"),
        ("token create ann --scope root", "view, read, send, work, operate"),
        ("token create ann --scope view --queue nope", "does not exist"),
        ("token create ann", "--scope"),
    ] {
        let (code, error) = run(&site, line);

        assert!(code == 2 && error.contains(words), "{line}: {error}");
    }
    assert_eq!(site.vtq.tokens().await.unwrap().len(), 1);
}

#[tokio::test]
async fn proxy_on_this_machine_names_its_users() {
    let site = Site::new().await;
    let flags =
        ["--require-token", "--allow", "act", "--host", "queues.test", "--user-header", "X-Forwarded-User"];
    let (server, client) = (Server::start(site.db.url(), &flags), client());
    let elsewhere =
        Server::start(site.db.url(), &[&flags[..], &["--trusted-proxy", "192.0.2.0/24"]].concat());
    let pause = async |server: &Server| {
        let request = client
            .post(format!("{}/q/orders/pause", server.address))
            .header("host", "queues.test")
            .header("origin", "http://queues.test");
        request.header("x-forwarded-user", "ann@example.com").send().await.unwrap().status()
    };

    assert_eq!(pause(&elsewhere).await, 401);
    assert_eq!(pause(&server).await, 303);

    let entries = site.entries("ann@example.com").await;
    assert_eq!(
        entries.iter().map(|entry| (&*entry.actor_type, &*entry.action)).collect::<Vec<_>>(),
        [("user", "pause")]
    );
    for path in ["/", "/metrics", "/api/v1/queues"] {
        assert_eq!(
            client.get(format!("{}{path}", server.address)).send().await.unwrap().status(),
            401,
            "{path}"
        );
    }
}

#[tokio::test]
async fn server_that_cannot_write_the_audit_log_records_in_its_own_log() {
    let site = Site::new().await;
    let id = site.dead_letter("S3CRET", "Declined", "no").await;
    let (role, client) = (format!("{}_viewer", site.db.name()), client());
    site.sql(&format!("CREATE ROLE {role}; SELECT vtq.grant('orders', '{role}', 'read')")).await;
    let reader = site.token("reader", &[Scope::Read], None).await;
    let url = format!("{}?options=-c%20role%3D{role}", site.db.url());
    let server = Server::start(&url, &["--allow", "read", "--token", "shared"]);
    let view = async |token: &str| {
        let request = client.get(format!("{}/api/v1/queues/orders/messages/{id}", server.address));
        request.bearer_auth(token).send().await.unwrap().text().await.unwrap()
    };

    assert!(view("shared").await.contains("S3CRET"));
    let is_logged = || {
        server.log().contains("view_payload actor=\"shared-token\"")
            && server.log().contains("only to this log")
    };
    wait_until(LIMIT, "the entry and the warning", async || is_logged()).await;
    assert!(view(&reader).await.contains("database_permission_denied"));

    site.sql(&format!("SELECT vtq.grant('orders', '{role}', 'serve')")).await;
    assert!(view(&reader).await.contains("S3CRET"));
    assert_eq!(site.actions("reader").await, ["view_payload orders [1]", "view_error orders [1]"]);
}

#[tokio::test]
async fn purposes_for_all_queues_are_granted_without_naming_one() {
    let site = Site::new().await;
    let role = format!("{}_server", site.db.name());
    site.sql(&format!("CREATE ROLE {role}; SELECT vtq.drop_queue('orders'), vtq.drop_queue('other')")).await;

    for (purpose, table) in [("serve", "_audit"), ("serve", "_idempotency_key"), ("plan", "_schedule")] {
        let (code, output) = run(&site, &format!("grant {role} --to {purpose}"));

        assert_eq!(code, 0, "{output}");
        assert_eq!(
            site.sql(&format!("SELECT has_table_privilege('{role}', 'vtq.{table}', 'INSERT')")).await,
            "t"
        );
    }
    let (code, error) = run(&site, &format!("grant {role} --to work"));
    assert!(code == 2 && error.contains("--queue"), "{error}");
    assert_eq!(run(&site, &format!("revoke {role} --all")).0, 0);
}

#[tokio::test]
async fn loopback_server_requires_a_token_and_prints_only_one_that_it_has_generated() {
    let site = Site::new().await;
    for given in ["S3CRET", ""] {
        let server = Server::start(site.db.url(), &["--token", given, "--allow", "read"]);
        let status = async |path: &str, token: Option<&str>| {
            let request = client().get(format!("{}{path}", server.address));
            token
                .into_iter()
                .fold(request, |request, token| request.bearer_auth(token))
                .send()
                .await
                .unwrap()
                .status()
        };
        let log = server.log();
        let printed = log.split_once("?token=").map(|(_, rest)| &rest[..32]);

        assert_eq!(printed.is_some(), given.is_empty(), "{log}");
        for path in ["/", "/q/orders", "/api/v1/queues"] {
            assert_eq!(status(path, printed.or(Some(given))).await, 200, "{path}");
            assert_eq!(status(path, Some("wrong")).await, 401, "{path}");
            assert_eq!(status(path, None).await, 401, "{path}");
        }
        assert_eq!(status("/?token=", None).await, 401);
        assert_eq!(status("/metrics", None).await, 200);
    }
}

/// A connection is closed only after a long time without a statement, so this also shows that nothing polls.
#[tokio::test]
async fn server_without_visitors_closes_its_connections_and_reconnects_on_demand() {
    let db = TestDb::with_queue().await;
    let server = Server::start(&format!("{}?application_name=idle", db.url()), &["--allow", "read,act"]);
    let scrape = async || {
        client().get(format!("{}/metrics", server.address)).send().await.unwrap().text().await.unwrap()
    };
    let observer = db.client().await;
    let is_disconnected = async || {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let sessions =
            "SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'idle'";
        observer.query(sessions, &[]).await.unwrap().is_empty()
    };
    assert!(scrape().await.contains("vtq_up 1") && !is_disconnected().await);

    wait_until(LIMIT, "the connections to close", is_disconnected).await;

    assert!(scrape().await.contains("vtq_up 1"));
}
