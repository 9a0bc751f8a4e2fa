//! Every route against every scope.

use std::collections::BTreeSet;

use serde_json::json;
use vtq::Outgoing;
use vtq::admin::Scope::{self, Operate, Read, Send, View, Work};
use vtq::batch::Batch;
use vtq_web::Rights;

use crate::site::{Site, api, request};

/// A method and path, the scopes that may call it, and a valid body.
const ROUTES: &[(&str, &[Scope], &str)] = &[
    ("GET /queues", &[View, Read, Operate], ""),
    ("GET /queues/{queue}", &[View, Read, Operate], ""),
    ("POST /queues/{queue}/pause", &[Operate], ""),
    ("POST /queues/{queue}/resume", &[Operate], ""),
    ("POST /queues/{queue}/messages", &[Send], r#"{"payload": 1}"#),
    ("POST /topics/{topic}/messages", &[Send], r#"{"payload": 1}"#),
    ("POST /queues/{queue}/messages/raw", &[Send], "1"),
    ("POST /queues/{queue}/webhooks", &[Send], "a=1"),
    ("POST /queues/{queue}/messages/bulk", &[Send], r#"{"messages": [{"payload": 1}]}"#),
    ("POST /queues/{queue}/messages/{msg_id}/signals/{name}", &[Send], "1"),
    ("POST /queues/{queue}/unique-keys/{unique_key}/signals/{name}", &[Send], "1"),
    ("GET /queues/{queue}/messages/{msg_id}", &[View, Read, Operate], ""),
    ("GET /queues/{queue}/messages/{msg_id}/result", &[Read], ""),
    ("GET /batches/{batch_id}", &[View, Read, Operate], ""),
    ("GET /schedules", &[View, Read, Operate], ""),
    ("GET /schedules/{schedule}/runs", &[View, Read, Operate], ""),
    ("POST /queues/{queue}/read", &[Work], ""),
    ("POST /queues/{queue}/leases/{lease}/ack", &[Work], ""),
    ("POST /queues/{queue}/leases/{lease}/fail", &[Work], r#"{"error_message": "no"}"#),
    ("POST /queues/{queue}/leases/{lease}/defer", &[Work], r#"{"delay_seconds": 3600}"#),
    ("POST /queues/{queue}/leases/{lease}/extend", &[Work], ""),
    ("GET /queues/{queue}/dead-letters", &[View, Read, Operate], ""),
    ("POST /queues/{queue}/dead-letters/retry", &[Operate], ""),
    ("POST /queues/{queue}/dead-letters/purge", &[Operate], r#"{"confirm": "orders"}"#),
];

/// Calls a route on queue `orders`, with a message that is leased and a batch that has a member there.
async fn status(site: &Site, route: &str, body: &'static str, token: Option<&str>, lease: &str) -> u16 {
    let (method, path) = route.split_once(' ').unwrap();
    let path = path.replace("{queue}", "orders").replace("{lease}", lease).replace("{batch_id}", "1");
    let path = path.replace("{msg_id}", lease.split(':').next().unwrap()).replace("{name}", "go");
    let path =
        path.replace("{unique_key}", "order-7").replace("{schedule}", "nightly").replace("{topic}", "a");
    site.call(api(method, &path, token), body).await.status
}

async fn new_lease(site: &Site) -> String {
    site.queue.resume().await.unwrap();
    let nightly = vtq::schedule::Schedule::new("nightly", "@daily", "orders", Outgoing::new(&1).unwrap());
    site.vtq.schedule_add(&nightly).await.unwrap();
    let keyed = vtq::SendOptions::new().unique_key("order-7").delay(std::time::Duration::from_secs(3600));
    site.queue.send_with(&Outgoing::new(&1).unwrap(), &keyed).await.unwrap();
    site.queue.fan_out(&[Outgoing::new(&1).unwrap()], &Batch::new()).await.unwrap();
    site.lease().await
}

#[tokio::test]
async fn the_table_lists_every_route_with_its_described_scope() {
    let site = Site::new().await;
    let description = site.call(api("GET", "/openapi.json", None), "").await.json(200);

    let mut described = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let scope = operation["security"][0]["token"][0].as_str().unwrap();
            described.insert(format!("{} {path} {scope}", method.to_uppercase()));
        }
    }

    let listed: BTreeSet<_> =
        ROUTES.iter().map(|(route, scopes, _)| format!("{route} {}", scopes[0])).collect();
    assert_eq!(described, listed);
}

#[tokio::test]
async fn each_route_accepts_only_its_scopes_and_queues() {
    let site = Site::new().await;
    let mut tokens = Vec::new();
    for &scope in Scope::ALL {
        for queue in [None, Some("orders"), Some("other")] {
            let name = format!("{scope}-{}", queue.unwrap_or("all"));
            tokens.push((scope, queue, site.token(&name, &[scope], queue).await));
        }
    }

    for &(route, scopes, body) in ROUTES {
        let mut lease = new_lease(&site).await;
        for (scope, queue, token) in &tokens {
            // The list is filtered instead.
            let is_allowed = scopes.contains(scope)
                && (*queue != Some("other") || matches!(route, "GET /queues" | "GET /schedules"))
                && (queue.is_none() || !route.contains("{topic}"));

            let status = status(&site, route, body, Some(token), &lease).await;

            let expected = if is_allowed { 200..=204 } else { 403..=403 };
            assert!(expected.contains(&status), "{route} with {scope} on {queue:?}: {status}");
            if is_allowed && route.contains("{lease}") {
                lease = new_lease(&site).await;
            }
        }
    }
}

#[tokio::test]
async fn without_a_valid_token_at_most_viewing_is_allowed() {
    let rights = Rights { may_read: true, may_act: true };
    let (open, private) =
        (Site::new().await, Site::with(|page| page.token("shared", rights).private()).await);
    let revoked = open.token("old", Scope::ALL, None).await;
    open.vtq.revoke_token("old").await.unwrap();

    for &(route, scopes, body) in ROUTES {
        let (lease, private_lease) = (new_lease(&open).await, new_lease(&private).await);

        let anonymous = if scopes.contains(&View) { 200 } else { 401 };
        assert_eq!(status(&open, route, body, None, &lease).await, anonymous, "{route}");
        assert_eq!(status(&private, route, body, None, &private_lease).await, 401, "{route}");
        for token in ["guess", &revoked, &private.admin] {
            assert_eq!(status(&open, route, body, Some(token), &lease).await, 401, "{route}");
        }
        // The shared token has the rights of `--allow`, which include neither sending nor working.
        let shared = if matches!(scopes, [Send | Work]) { 403 } else { 200 };
        assert_eq!(status(&private, route, body, Some("shared"), &private_lease).await, shared, "{route}");
    }
}

#[tokio::test]
async fn anonymous_requests_need_an_allowed_host_and_cookies_do_not_count() {
    let site = Site::new().await;
    let from = |host: &str| axum::http::Request::get("/api/v1/queues").header("host", host);
    let cookie = format!("vtq_named_token={}", site.admin);

    site.call(from("rebound.example"), "").await.problem(401, "unauthorized");
    let with_token = from("api.example").header("authorization", format!("bearer {}", site.admin));
    site.call(with_token, "").await.json(200);
    let with_cookie = api("POST", "/queues/orders/pause", None).header("cookie", cookie);
    site.call(with_cookie, "").await.problem(401, "unauthorized");
}

#[tokio::test]
async fn limited_token_lists_only_its_queues_and_follows_a_rename() {
    let site = Site::new().await;
    let token = site.token("limited", &[View], Some("other")).await;
    site.sql("SELECT vtq.rename_queue('other', 'renamed'), vtq.create_queue('other')").await;

    let listed = site.call(api("GET", "/queues", Some(&token)), "").await.json(200);

    let names: Vec<_> = listed["queues"].as_array().unwrap().iter().map(|queue| &queue["name"]).collect();
    assert_eq!(names, ["renamed"]);
    site.sql("SELECT vtq.drop_queue('renamed'), vtq.create_queue('renamed')").await;
    assert_eq!(site.vtq.tokens().await.unwrap()[1].queues, Some(Vec::new()));
}

#[tokio::test]
async fn payloads_and_error_messages_need_the_scope_read() {
    let site = Site::new().await;
    let id = site.dead_letter("S3CRET payload", "Declined", "S3CRET error").await;
    let (operator, reader) =
        (site.token("operator", &[Operate], None).await, site.token("reader", &[Read], None).await);

    for path in [format!("/queues/orders/messages/{id}"), "/queues/orders/dead-letters".to_owned()] {
        let hidden = site.call(api("GET", &path, Some(&operator)), "").await.text;
        let shown = site.call(api("GET", &path, Some(&reader)), "").await.text;

        assert!(hidden.contains("Declined") && !hidden.contains("S3CRET"), "{hidden}");
        assert!(shown.contains("S3CRET error"), "{shown}");
    }
    let search = api("GET", "/queues/orders/dead-letters?error_contains=S3", Some(&operator));
    assert_eq!(
        site.call(search, "").await.problem(403, "forbidden"),
        "token \"operator\" lacks the scope read"
    );
}

#[tokio::test]
async fn limited_token_cannot_add_members_to_a_batch() {
    let site = Site::new().await;
    let batch = site.vtq.create_batch(&Batch::new()).await.unwrap();
    let limited = site.token("limited", &[Send], Some("orders")).await;
    let unlimited = site.token("unlimited", &[Send], None).await;
    let (headers, options) = (json!({"vtq_batch_id": batch}), json!({"batch_id": batch}));

    for (path, body) in [
        ("messages", json!({"payload": 1, "headers": headers})),
        ("messages", json!({"payload": 1, "options": options})),
        ("messages/bulk", json!({"messages": [{"payload": 1}, {"payload": 1, "headers": headers}]})),
        ("messages/bulk", json!({"messages": [{"payload": 1}], "options": options})),
    ] {
        let send = |token| api("POST", &format!("/queues/orders/{path}"), Some(token));

        site.call(send(&limited), body.to_string()).await.problem(403, "forbidden");
        site.call(send(&unlimited), body.to_string()).await.json(201);
    }
    assert_eq!(site.vtq.batch_status(batch).await.unwrap().total, 4);
}

#[tokio::test]
async fn challenges_state_why_a_token_was_rejected() {
    let site = Site::with(|page| page.private().private_metrics()).await;
    let worker = site.token("worker", &[Work], None).await;
    let challenges = async |request| {
        let reply = site.call(request, "").await;
        let values = reply.headers.get_all("www-authenticate").iter();
        values.map(|value| value.to_str().unwrap().to_owned()).collect::<Vec<_>>()
    };

    for path in ["/api/v1/queues", "/metrics", "/mcp", "/"] {
        for (token, error) in [
            (None, ""),
            (Some("guess"), r#", error="invalid_token""#),
            (Some(&*worker), r#", error="insufficient_scope", scope="view""#),
        ] {
            assert_eq!(
                challenges(request("GET", path, token)).await,
                [format!(r#"Bearer realm="vtq"{error}"#)],
                "{path}"
            );
        }
    }
    for path in ["/queues/orders/webhooks", "/queues/orders/messages/raw"] {
        assert_eq!(
            challenges(api("POST", path, None)).await,
            [r#"Basic realm="vtq""#, r#"Bearer realm="vtq""#]
        );
        let from_browser = api("POST", path, None).header("origin", "http://elsewhere.test");
        assert_eq!(challenges(from_browser).await, [r#"Bearer realm="vtq""#]);
    }
}
