//! Who may see what, and who may act.

use axum::body::Body;
use axum::http::{Request, StatusCode, header};

use super::{ALL, Site, TOKEN, get, text};

#[tokio::test]
async fn without_the_token_counts_are_shown_but_no_texts() {
    let site = Site::new().await;
    let id = site.die("S3CRET", "no answer about S3CRET").await;
    let paths = [
        "/".into(),
        "/q/shop".into(),
        "/q/shop/dead".into(),
        "/q/shop/letters".into(),
        format!("/q/shop/{id}?message=show"),
    ];

    for path in &paths {
        let (glance, whole) = (site.glance(path).await, site.see(path).await);

        assert!(!glance.contains("S3CRET") && !glance.contains("<form method=\"post\""), "{path}: {glance}");
        assert!(path == "/" || path == "/q/shop" || whole.contains("S3CRET"), "{path}: {whole}");
    }
}

#[tokio::test]
async fn without_the_token_nothing_can_be_changed() {
    let site = Site::new().await;
    let id = site.die("1", "no").await;

    for path in [
        "/q/shop/pause".to_owned(),
        "/q/shop/resume".to_owned(),
        format!("/q/shop/{id}/redrive"),
        format!("/q/shop/{id}/run"),
        format!("/q/shop/{id}/cancel"),
        "/q/shop/dead".to_owned(),
    ] {
        let request = Request::post(&path)
            .header("host", "localhost")
            .header("origin", "http://localhost")
            .header("content-type", "application/x-www-form-urlencoded");
        let response = site.ask(request.body(Body::from("act=try&cause=00000000")).unwrap()).await;

        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{path}");
    }
    let metrics = site.queue.metrics(vtq::admin::Exact::Yes).await.unwrap();
    assert_eq!((metrics.is_paused, metrics.dead), (false, Some(1)));
}

#[tokio::test]
async fn link_moves_the_token_from_the_url_into_a_cookie() {
    let site = Site::new().await;
    let link = "/q/shop?a=1&token=a%20token%3A%20%26%20%25";

    let response = site.ask(get(link).body(Body::empty()).unwrap()).await;

    assert_eq!(response.headers()[header::LOCATION], "/q/shop?a=1");
    let cookie = response.headers()[header::SET_COOKIE].to_str().unwrap();
    assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Lax"), "{cookie}");
    let cookie = cookie.split(';').next().unwrap();
    let page =
        text(site.ask(get("/q/shop").header("cookie", cookie).body(Body::empty()).unwrap()).await).await;
    assert!(page.contains("Pause the queue"), "{page}");

    let wrong = site.ask(get("/?token=guess").body(Body::empty()).unwrap()).await;
    assert_eq!(wrong.status(), StatusCode::UNAUTHORIZED);
    let elsewhere =
        site.ask(get("//evil.example/?token=a%20token%3A%20%26%20%25").body(Body::empty()).unwrap()).await;
    assert_eq!(elsewhere.headers()[header::LOCATION], "/evil.example/");
}

#[tokio::test]
async fn a_private_page_shows_nothing_without_the_token() {
    let site = Site::with(|page| page.token(TOKEN, ALL).private()).await;

    for path in ["/", "/q/shop", "/workers", "/nowhere"] {
        let response = site.ask(get(path).body(Body::empty()).unwrap()).await;

        assert_eq!(response.status(), StatusCode::UNAUTHORIZED, "{path}");
        assert!(!text(response).await.contains("shop"), "{path}");
    }
    // Whoever measures or restarts it has no token.
    assert_eq!(site.glance("/readyz").await, "ok\n");
    assert!(site.glance("/metrics").await.contains("vtq_up"));
    assert!(site.see("/").await.contains("shop"));
}

#[tokio::test]
async fn cross_origin_requests_can_neither_read_nor_write() {
    let site = Site::with(|page| page.token(TOKEN, ALL).host("queues.example.com")).await;
    let status = async |host: &str| {
        let request = Request::get("/").header("host", host).body(Body::empty()).unwrap();
        site.ask(request).await.status()
    };

    for host in [
        "localhost",
        "localhost:7979",
        "127.0.0.1",
        "[::1]:7979",
        "queues.example.com",
        "Queues.example.com:443",
    ] {
        assert_eq!(status(host).await, StatusCode::OK, "{host}");
    }
    // A name of another site that leads to this address.
    for host in ["evil.example", "localhost.evil.example", "127.0.0.1.evil.example:7979", ""] {
        assert_eq!(status(host).await, StatusCode::MISDIRECTED_REQUEST, "{host}");
    }
    for origin in ["http://evil.example", "http://localhost:1", "null"] {
        let request = Request::post("/q/shop/pause")
            .header("host", "localhost")
            .header("origin", origin)
            .header("cookie", "vtq_token=a%20token%3A%20%26%20%25");
        let response = site.ask(request.body(Body::empty()).unwrap()).await;

        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{origin}");
    }
    assert!(!site.queue.metrics(vtq::admin::Exact::Yes).await.unwrap().is_paused);
}
