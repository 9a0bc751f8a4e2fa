//! What users wrote stays text, and what is not there is named.

use axum::body::Body;
use axum::http::StatusCode;

use super::{Site, get, text};

const MARKUP: &str = "<script>alert(1)</script><img src=x onerror=alert(2)>\"'&";
const IN_URL: &str = "%22%3E%3Cscript%3Ealert(1)%3C/script%3E";

#[tokio::test]
async fn user_text_is_escaped_everywhere() {
    let site = Site::new().await;
    let id = site.die(MARKUP, MARKUP).await;
    site.queue.pause(Some(MARKUP), None).await.unwrap();

    for path in [
        "/".into(),
        "/q/shop".into(),
        "/q/shop/dead".into(),
        "/q/shop/letters".into(),
        "/search?state=dead".into(),
        format!("/search?kind={IN_URL}&class={IN_URL}"),
        format!("/search/bulk?do=remove&state=dead&error={IN_URL}"),
        format!("/?name={IN_URL}"),
        format!("/q/shop/{id}?message=show"),
    ] {
        let page = site.see(&path).await;

        assert!(page.contains("&lt;script&gt;"), "{path} does not show it: {page}");
        assert!(!page.contains("<script>alert") && !page.contains("<img"), "{path}: {page}");
    }
}

#[tokio::test]
async fn lists_show_the_message_of_a_document_and_the_late_difference_of_two_errors() {
    let site = Site::new().await;
    let filler = "the request was sent to the gateway and ".repeat(5);
    for error in [
        "{\n  \"error\": {\n    \"code\": \"missing\",\n    \"message\": \"No such customer\"\n  }\n}"
            .to_owned(),
        "<?xml version=\"1.0\"?>\n<Error><Code>Denied</Code><Message>Access Denied</Message></Error>"
            .to_owned(),
        format!("{filler}the card has expired"),
        format!("{filler}the account is frozen"),
    ] {
        site.die("", &error).await;
    }

    for path in ["/q/shop/dead", "/search?state=dead"] {
        let page = site.see(path).await;

        for gist in ["Unavailable: No such customer", "Unavailable: Access Denied", "card has", "account is"]
        {
            assert!(page.contains(gist), "{path} lacks {gist:?}: {page}");
        }
    }
}

#[tokio::test]
async fn only_the_scripts_of_the_web_ui_may_run() {
    let site = Site::new().await;

    let response = site.ask(get("/").body(Body::empty()).unwrap()).await;

    let policy = response.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'; style-src 'sha256-"), "{policy}");
    assert!(!policy.contains("unsafe"), "{policy}");
    assert_eq!(response.headers()["cache-control"], "no-store");
    // One answer, with all in it.
    assert!(text(response).await.len() < 60_000);
}

#[tokio::test]
async fn not_found_page_names_the_missing_object() {
    let site = Site::new().await;
    let answer = async |path: &str| {
        let response = site.ask(get(path).body(Body::empty()).unwrap()).await;
        (response.status(), text(response).await)
    };

    let (status, page) = answer("/q/shopp").await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert!(page.contains("Queue “shopp” does not exist.") && page.contains("shop"), "{page}");
    let (status, page) = answer("/q/shop/99").await;
    assert_eq!(status, StatusCode::OK);
    assert!(page.contains("shop/99 was not found."), "{page}");
    assert!(answer("/q/shop/nine").await.1.contains("“nine” is not a valid message ID."));
    assert_eq!(answer("/nowhere").await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn search_accepts_the_usual_forms_of_a_message_id() {
    let site = Site::new().await;

    for (typed, path) in [
        ("shop", "/q/shop"),
        (" shop/42 ", "/q/shop/42"),
        ("shop 42", "/q/shop/42"),
        ("/q/shop/42", "/q/shop/42"),
        ("//evil.example", "/q/evil%2Eexample"),
    ] {
        let query = typed.replace('/', "%2F").replace(' ', "+");
        let response = site.ask(get(&format!("/go?to={query}")).body(Body::empty()).unwrap()).await;

        assert_eq!(response.headers()["location"], path, "{typed}");
    }
}
