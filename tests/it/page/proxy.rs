//! The web UI behind a reverse proxy: path prefixes, rewritten `Host` headers and clients without `Origin`.

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use serde_json::json;

use super::{ALL, Site, TOKEN, get, text};

const LINK: &str = "?token=a%20token%3A%20%26%20%25";

/// Returns every attribute value that starts with a slash, whatever the attribute's name.
fn paths(html: &str) -> Vec<String> {
    let values = html.split("=\"/").skip(1).map(|rest| rest.split('"').next().unwrap());
    values.map(|path| format!("/{}", path.replace("&amp;", "&"))).collect()
}

#[tokio::test]
async fn every_link_stays_under_the_prefix_and_payloads_are_unchanged() {
    let site = Site::with(|page| page.token(TOKEN, ALL).path_prefix("/ops/vtq/".parse().unwrap())).await;
    let id = site.die("x", "bad <a href=\"/pay\">").await;
    site.queue.send(&1).await.unwrap();

    let message = format!("/q/shop/{id}");
    for path in
        ["", "/", "/workers", "/q/shop", "/q/shop/dead", "/q/shop/letters", "/q/shop/messages", &message]
    {
        // One proxy forwards the prefix, and another removes it.
        for path in [format!("/ops/vtq{path}"), format!("/{}", path.trim_start_matches('/'))] {
            let page = site.see(&path).await;

            let links = paths(&page.replace("value=\"/", ""));
            assert!(links.len() > 3, "{path}: {page}");
            assert!(links.iter().all(|link| link.starts_with("/ops/vtq/")), "{path}: {links:?}");
        }
    }
    assert!(site.see(&message).await.contains("href=&quot;/pay&quot;"));
    let paused = site.order("/ops/vtq/q/shop/pause", "").await;
    assert_eq!(paused.headers()[header::LOCATION], "/ops/vtq/q/shop");
    assert_eq!(site.glance("/readyz").await, "ok\n");
    let sibling = site.ask(get("/ops/vtqworkers").body(Body::empty()).unwrap()).await;
    assert_eq!(sibling.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn forwarded_prefix_applies_to_links_redirects_and_the_cookie() {
    let site = Site::new().await;
    let forwarded = async |path: &str, prefix: &str| {
        let request = get(path).header("x-forwarded-prefix", prefix).header("x-forwarded-proto", "https");
        site.ask(request.body(Body::empty()).unwrap()).await
    };

    let login = forwarded(&format!("/{LINK}"), "/vtq").await;

    assert_eq!(login.headers()[header::LOCATION], "/vtq/");
    let cookie = login.headers()[header::SET_COOKIE].to_str().unwrap();
    assert!(cookie.contains("; Path=/vtq;") && cookie.contains("; Secure;"), "{cookie}");
    let links = paths(&text(forwarded("/", "/vtq").await).await);
    assert!(links.contains(&"/vtq/q/shop".to_owned()), "{links:?}");
    assert!(paths(&site.glance("/").await).contains(&"/q/shop".to_owned()));
    for prefix in ["//other.example", "vtq", "/a\"b", "/a/../b"] {
        let response = forwarded("/", prefix).await;

        assert_eq!(response.status(), StatusCode::BAD_REQUEST, "{prefix}");
        assert!(text(response).await.starts_with("X-Forwarded-Prefix: invalid path prefix"), "{prefix}");
    }
}

#[tokio::test]
async fn forms_of_a_configured_host_are_accepted_when_the_proxy_replaces_the_host_header() {
    let site = Site::with(|page| page.token(TOKEN, ALL).host("queues.example.com")).await;
    let login = site.ask(get(&format!("/{LINK}")).body(Body::empty()).unwrap()).await;
    let cookie = login.headers()[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap();

    for (host, origin, fetch_site, is_accepted) in [
        ("127.0.0.1:7979", "https://queues.example.com", None, true),
        ("127.0.0.1:7979", "http://queues.example.com:8080", None, true),
        ("queues.example.com", "http://queues.example.com:8080", None, true),
        ("127.0.0.1:7979", "https://unlisted.example.com", Some("same-origin"), true),
        ("127.0.0.1:7979", "https://unlisted.example.com", None, false),
        ("127.0.0.1:7979", "https://queues.example.com.other.example", None, false),
        ("127.0.0.1:7979", "https://queues.example.com:8443", Some("same-site"), false),
        ("queues.example.com:7979", "http://queues.example.com:8080", None, false),
    ] {
        let mut request = Request::post("/q/shop/pause")
            .header("host", host)
            .header("origin", origin)
            .header("cookie", cookie);
        if let Some(value) = fetch_site {
            request = request.header("sec-fetch-site", value);
        }
        let response = site.ask(request.body(Body::empty()).unwrap()).await;

        let expected = if is_accepted { StatusCode::SEE_OTHER } else { StatusCode::FORBIDDEN };
        assert_eq!(response.status(), expected, "{host}, {origin}");
        assert!(is_accepted || text(response).await.contains(origin), "{host}, {origin}");
    }
    let no_origin = Request::post("/q/shop/pause").header("host", "localhost").header("cookie", cookie);
    assert_eq!(site.ask(no_origin.body(Body::empty()).unwrap()).await.status(), StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn mcp_rejects_only_an_origin_that_is_present_and_foreign() {
    let site = Site::with(|page| page).await;
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/list" });

    for (origin, expected) in [(None, StatusCode::OK), (Some("http://other.example"), StatusCode::FORBIDDEN)]
    {
        let mut request = Request::post("/mcp")
            .header("host", "127.0.0.1:7979")
            .header("content-type", "application/json")
            .header("accept", "application/json, text/event-stream");
        if let Some(origin) = origin {
            request = request.header("origin", origin);
        }
        let response = site.ask(request.body(Body::from(call.to_string())).unwrap()).await;

        assert_eq!(response.status(), expected, "{origin:?}");
    }
}
