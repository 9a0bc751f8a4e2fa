//! Named tokens and proxy users in the web UI, `/metrics` and `/mcp`.

use std::net::{IpAddr, SocketAddr};

use axum::extract::ConnectInfo;
use axum::http::{HeaderName, Request};
use serde_json::json;
use vtq::admin::Scope;
use vtq_tests::wait_until;
use vtq_web::Rights;

use crate::site::{LIMIT, Site, request};

const ALL: Rights = Rights { may_read: true, may_act: true };

#[tokio::test]
async fn named_token_signs_in_until_it_is_revoked() {
    let site = Site::with(|page| page.private()).await;
    let token = site.token("ann", &[Scope::View], None).await;

    let redirect = site.call(request("GET", &format!("/q/orders?token={token}"), None), "").await;

    assert_eq!(redirect.headers["location"], "/q/orders");
    let cookie = redirect.headers["set-cookie"].to_str().unwrap().split(';').next().unwrap();
    let status =
        async || site.call(request("GET", "/q/orders", None).header("cookie", cookie), "").await.status;
    assert_eq!(status().await, 200);
    site.vtq.revoke_token("ann").await.unwrap();
    wait_until(LIMIT, "the revocation", async || status().await == 401).await;
    assert_eq!(site.call(request("GET", "/metrics", Some(&token)), "").await.status, 401);
}

#[tokio::test]
async fn sign_in_link_of_a_limited_token_leads_to_its_queues() {
    let site = Site::with(|page| page.private()).await;
    let one = site.token("one", &[Scope::View], Some("other")).await;
    let two = site.sql("SELECT vtq.create_token('two', '{view}', '{orders,other}')").await;

    let (first, second) = (
        site.call(request("GET", "/", Some(&one)), "").await,
        site.call(request("GET", "/", Some(&two)), "").await,
    );

    assert_eq!(first.headers["location"], "/q/other");
    assert!(
        second.status == 200
            && second.text.contains("href=\"/q/orders\"")
            && second.text.contains("href=\"/q/other\"")
    );
    let page = site.call(request("GET", "/q/other", Some(&one)), "").await.text;
    assert!(!page.contains("href=\"/workers\""), "{page}");
}

#[tokio::test]
async fn page_names_its_visitor_who_can_sign_out() {
    let site = Site::new().await;
    let cookie = format!("vtq_named_token={}", site.token("ann", &[Scope::View], None).await);
    let sign_out =
        |origin| request("POST", "/sign-out", None).header("cookie", &cookie).header("origin", origin);

    let page = site.call(request("GET", "/", None).header("cookie", &cookie), "").await.text;
    let signed_out = site.call(sign_out("http://localhost"), "").await;

    assert!(page.contains("Signed in as <b><bdi>ann<") && page.contains("action=\"/sign-out\""), "{page}");
    let cookies: Vec<_> =
        signed_out.headers.get_all("set-cookie").iter().map(|value| value.to_str().unwrap()).collect();
    assert!(cookies.len() == 2 && cookies.iter().all(|cookie| cookie.ends_with("Max-Age=0")), "{cookies:?}");
    assert!(cookies[0].starts_with("vtq_named_token=;"), "{cookies:?}");
    assert_eq!(site.call(sign_out("http://elsewhere.test"), "").await.status, 403);
    assert!(!site.call(request("GET", "/", None), "").await.text.contains("Signed in"));
}

#[tokio::test]
async fn operations_name_the_token_and_record_their_count() {
    let site = Site::new().await;
    for class in ["A", "A", "B", "C", "D", "E", "F"] {
        site.dead_letter("x", class, "no").await;
    }
    site.sql("SELECT vtq.send('orders', '1') FROM generate_series(1, 4); SELECT vtq.cancel_all('orders', '{\"msg_id\": [11]}')").await;
    let cause = async |id: i64| {
        site.sql(&format!(
            "SELECT headers #>> '{{vtq_dead_letter,cause}}' FROM vtq.orders_dlq WHERE msg_id = {id}"
        ))
        .await
    };
    let operations = [
        (
            "/api/v1/queues/orders/dead-letters/purge",
            r#"{"confirm": "orders", "filter": {"error_class": "A"}}"#.to_owned(),
            json!(2),
        ),
        (
            "/api/v1/queues/orders/dead-letters/retry",
            r#"{"filter": {"error_class": "B"}}"#.to_owned(),
            json!(1),
        ),
        ("/q/orders/purge", format!("cause={}&number=1", cause(4).await), json!(1)),
        (
            "/q/orders/bulk",
            "do=remove&state=dead&class=D&scope=all&at=9000000000000000&in=orders".to_owned(),
            json!(1),
        ),
        ("/q/orders/bulk", "do=move&to=other&row=orders/8".to_owned(), json!(1)),
        ("/q/orders/9/cancel", String::new(), json!(null)),
        ("/q/orders/dead", format!("act=try&cause={}", cause(6).await), json!(null)),
    ];

    for (number, (path, body, changed)) in operations.into_iter().enumerate() {
        let name = format!("operator-{number}");
        let token = site.token(&name, &[Scope::Operate], None).await;
        let post =
            request("POST", path, Some(&token)).header("content-type", "application/x-www-form-urlencoded");
        let reply = site.call(post, body).await;

        assert!(matches!(reply.status, 200 | 303), "{path}: {}", reply.text);
        let entries = site.entries(&name).await;
        assert_eq!((entries.len(), &entries[0].details["changed"]), (1, &changed), "{path}");
        let page = async || site.call(request("GET", "/q/orders", None), "").await.text;
        wait_until(LIMIT, path, async || page().await.contains(&format!(">{name}<"))).await;
        assert!(
            page().await.contains(&format!(">{}<", site.sql("SELECT current_user").await)),
            "the cancel in SQL"
        );
    }
    let cancelled = site.call(request("GET", "/q/orders/9", None), "").await.text;
    assert!(cancelled.contains("operator-5") && !cancelled.contains("postgres"), "{cancelled}");
}

#[tokio::test]
async fn scopes_and_queues_of_a_token_apply_to_every_page() {
    let site = Site::with(|page| page.private().private_metrics()).await;
    let sender = site.token("sender", &[Scope::Send, Scope::Work], None).await;
    let viewer = site.token("viewer", &[Scope::View], None).await;
    let limited = site.token("limited", &[Scope::Operate], Some("other")).await;

    for (method, path, expected) in [
        ("GET", "/", [401, 403, 200, 303]),
        ("GET", "/metrics", [401, 403, 200, 403]),
        ("GET", "/workers", [401, 403, 200, 403]),
        ("GET", "/q/orders", [401, 403, 200, 403]),
        ("GET", "/q/%6Frders", [401, 403, 200, 403]),
        ("GET", "/q/other", [401, 403, 200, 200]),
        ("GET", "/readyz", [200; 4]),
        ("POST", "/q/orders/pause", [401, 403, 403, 403]),
        ("POST", "/q/other/pause", [401, 403, 403, 303]),
    ] {
        for (token, expected) in
            [None, Some(&sender), Some(&viewer), Some(&limited)].into_iter().zip(expected)
        {
            let request =
                request(method, path, token.map(String::as_str)).header("origin", "http://localhost");

            let reply = site.call(request, "").await;

            assert_eq!(reply.status, expected, "{method} {path}: {}", reply.text);
            assert!(expected != 403 || token != Some(&limited) || !reply.text.contains("orders"), "{path}");
        }
    }
}

#[tokio::test]
async fn every_page_that_shows_sensitive_text_is_recorded() {
    let site = Site::new().await;
    let id = site.dead_letter("S3CRET", "Declined", "S3CRET").await;
    let (message, payload) = (format!("/q/orders/{id}"), format!("/q/orders/{id}?message=show"));

    for (number, path) in ["/q/orders/dead", "/q/orders/letters", &message, &payload].into_iter().enumerate()
    {
        let name = format!("reader-{number}");
        let token = site.token(&name, &[Scope::Read], None).await;
        let is_shown =
            async || site.call(request("GET", path, Some(&token)), "").await.text.contains("S3CRET");

        wait_until(LIMIT, path, is_shown).await;

        let actions = site.actions(&name).await;
        let expected = if path == payload { "view_payload orders [1]" } else { "view_" };
        assert!(actions.iter().any(|line| line.starts_with(expected)), "{path}: {actions:?}");
    }
}

#[tokio::test]
async fn mcp_shows_and_records_error_messages_by_scope() {
    let site = Site::new().await;
    site.dead_letter("x", "Declined", "S3CRET").await;
    let body = json!({
        "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "dead_letters", "arguments": {"queue": "orders"}},
    });
    let ask = async |name: &str, scope: Scope, queue: Option<&str>| {
        let token = site.token(name, &[scope], queue).await;
        let request = request("POST", "/mcp", Some(&token)).header("content-type", "application/json");
        site.call(request.header("accept", "application/json, text/event-stream"), body.to_string()).await
    };

    let viewed = ask("viewer", Scope::View, None).await.text;
    assert!(viewed.contains("Declined") && !viewed.contains("S3CRET"), "{viewed}");
    assert!(ask("reader", Scope::Read, None).await.text.contains("S3CRET"));
    assert_eq!(ask("limited", Scope::Read, Some("other")).await.status, 403);

    assert_eq!(site.actions("reader").await, ["view_error orders []"]);
    assert!(site.actions("viewer").await.is_empty());
}

#[tokio::test]
async fn user_header_counts_only_from_the_proxy() {
    let proxy: IpAddr = [192, 0, 2, 1].into();
    let header = HeaderName::from_static("x-forwarded-user");
    let site = Site::with(|page| {
        page.private().host("queues.test").user_header(header, ALL, move |peer| peer == proxy)
    })
    .await;
    let status = async |peer: Option<[u8; 4]>, host: &str, users: &[&str]| {
        let mut request = Request::get("/q/orders").header("host", host);
        if let Some(peer) = peer {
            request = request.extension(ConnectInfo(SocketAddr::from((peer, 4000))));
        }
        site.call(users.iter().fold(request, |request, user| request.header("x-forwarded-user", *user)), "")
            .await
            .status
    };

    assert_eq!(status(Some([192, 0, 2, 1]), "queues.test", &["ann"]).await, 200);
    assert_eq!(status(Some([192, 0, 2, 2]), "queues.test", &["ann"]).await, 401);
    assert_eq!(status(None, "queues.test", &["ann"]).await, 401);
    for host in ["rebound.example", "localhost", "127.0.0.1:7979", "[::1]:7979"] {
        assert_eq!(status(Some([192, 0, 2, 1]), host, &["ann"]).await, 401, "{host}");
    }
    for users in [&[][..], &[""], &["ann", "bob"]] {
        assert_eq!(status(Some([192, 0, 2, 1]), "queues.test", users).await, 401, "{users:?}");
    }
}

#[tokio::test]
async fn range_of_priorities_is_shown_as_a_range_and_adds_no_series() {
    let site = Site::new().await;
    site.sql(
        r#"SELECT vtq.create_queue('ranked', '{"priorities": "100..-100"}'), vtq.create_queue('plain')"#,
    )
    .await;

    site.page_with("/q/ranked", "<dd>100..-100</dd>").await;
    let metrics = site.page_with("/metrics", r#"queue="ranked""#).await;

    let series_ct = |queue: &str| metrics.matches(&format!(r#"queue="{queue}""#)).count();
    assert_eq!(series_ct("ranked"), series_ct("plain"));
}
