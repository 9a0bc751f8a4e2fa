//! A value that the database rejects is an error of the request, and not an outage.

use axum::body::Body;
use axum::http::StatusCode;

use super::{Site, TOKEN, get};

#[tokio::test]
async fn nul_or_deep_json_in_a_form_is_a_bad_request() {
    let site = Site::new().await;
    site.die("a", "down").await;
    let deep = format!("name=approved&value={}{}", "[".repeat(100_000), "]".repeat(100_000));
    for (path, form) in [
        ("/q/shop/1/signal", "name=a%00"),
        ("/q/shop/1/signal", "name=approved&value=%22%5Cu0000%22"),
        ("/q/shop/1/signal", &deep),
        ("/q/shop/1/restart", "step=a%00"),
        ("/q/shop/bulk", "do=retry&scope=all&in=shop&at=1&class=a%00"),
    ] {
        assert_eq!(site.order(path, form).await.status(), StatusCode::BAD_REQUEST, "{path} {form:.50}");
    }
}

#[tokio::test]
async fn nul_in_a_search_is_a_bad_request() {
    let site = Site::new().await;
    site.run("SELECT vtq.create_queue('other')").await;
    for path in ["/search?value=a%00", "/search?class=a%00", "/q/shop/letters?class=a%00"] {
        let request = get(path).header("authorization", format!("Bearer {TOKEN}"));

        let response = site.ask(request.body(Body::empty()).unwrap()).await;

        assert_eq!(response.status(), StatusCode::BAD_REQUEST, "{path}");
    }
}
