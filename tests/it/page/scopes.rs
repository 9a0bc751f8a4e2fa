//! Every page and action checks the token's scopes and queues, and records actions and views in the audit log.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use vtq::QueueName;
use vtq::admin::{AuditFilter, Scope};

use super::{Site, text};

/// A request, the scope that it requires, whether it spans queues, and the action that the audit log records.
type Route = (&'static str, Scope, bool, Option<&'static str>);

/// In queue `shop`, messages 1 and 2 are dead letters, and 3 is delayed. A form follows the path after a space.
const ROUTES: &[Route] = &[
    ("GET /", Scope::View, true, None),
    ("GET /workers", Scope::View, true, None),
    ("GET /schedules", Scope::View, true, None),
    ("GET /batches", Scope::View, true, None),
    ("GET /search", Scope::View, true, Some("view_payload")),
    ("GET /search?state=dead", Scope::View, true, Some("view_error")),
    ("GET /search?error=secret", Scope::Read, true, Some("view_payload")),
    ("GET /search/bulk?do=remove", Scope::Operate, true, None),
    ("GET /q/shop", Scope::View, false, None),
    ("GET /q/shop/dead", Scope::View, false, Some("view_error")),
    ("GET /q/shop/letters", Scope::View, false, Some("view_error")),
    ("GET /q/shop/letters?message=1", Scope::Read, false, Some("view_payload")),
    ("GET /q/shop/messages", Scope::View, false, Some("view_payload")),
    ("GET /q/shop/messages?group_key=g", Scope::Read, false, Some("view_payload")),
    ("GET /q/shop/bulk?do=remove", Scope::Operate, false, None),
    ("GET /q/shop/1", Scope::View, false, Some("view_error")),
    ("GET /q/shop/3?message=show", Scope::View, false, Some("view_payload")),
    ("GET /q/shop/2?message=reveal", Scope::View, false, Some("view_payload")),
    ("POST /q/shop/dead act=stop&cause=00000000", Scope::Operate, false, Some("redrive_stop")),
    ("POST /q/shop/pause", Scope::Operate, false, Some("pause")),
    ("POST /q/shop/resume", Scope::Operate, false, Some("resume")),
    ("POST /q/shop/undo?act=1", Scope::Operate, false, Some("undo")),
    ("POST /q/shop/1/redrive", Scope::Operate, false, Some("dlq_retry")),
    ("POST /q/shop/3/run", Scope::Operate, false, Some("retry")),
    ("POST /q/shop/3/cancel", Scope::Operate, false, Some("cancel")),
    ("POST /q/shop/bulk do=retry&row=shop/1", Scope::Operate, false, Some("retry")),
    ("POST /q/shop/bulk do=remove&row=shop/2&state=dead", Scope::Operate, false, Some("dlq_purge")),
    ("POST /q/shop/bulk do=undo&act=1&in=shop", Scope::Operate, false, Some("undo")),
    ("POST /q/shop/bulk do=move&row=shop/1&to=mail", Scope::Operate, true, Some("move")),
    ("POST /search/bulk do=remove&scope=all&at=1&in=shop", Scope::Operate, true, Some("cancel")),
    ("POST /batches/1/cancel", Scope::Operate, true, Some("batch_cancel")),
    ("POST /schedules do=pause&schedule=nightly", Scope::Operate, true, Some("schedule_pause")),
    ("POST /schedules do=resume&schedule=nightly", Scope::Operate, true, Some("schedule_resume")),
    ("POST /schedules do=run&schedule=nightly", Scope::Operate, true, Some("schedule_run")),
];

impl Site {
    async fn token(&self, name: &str, scopes: &[Scope], queue: Option<&str>) -> String {
        let queues = queue.map(|queue| [QueueName::new(queue).unwrap()]);
        self.vtq.create_token(name, scopes, queues.as_ref().map(|queues| &queues[..])).await.unwrap()
    }

    async fn request(&self, token: &str, route: &str) -> (StatusCode, String) {
        let words: Vec<&str> = route.split(' ').collect();
        let request = Request::builder()
            .method(words[0])
            .uri(words[1])
            .header("host", "localhost")
            .header("authorization", format!("Bearer {token}"))
            .header("content-type", "application/x-www-form-urlencoded");
        let response =
            self.ask(request.body(Body::from(words.get(2).unwrap_or(&"").to_string())).unwrap()).await;
        (response.status(), text(response).await)
    }

    /// Returns the actions of an actor, the newest first.
    async fn actions_of(&self, actor: &str) -> Vec<String> {
        let mut filter = AuditFilter::default();
        filter.actor = Some(actor.to_owned());
        self.vtq
            .audit_log(&filter, 1_000, None)
            .await
            .unwrap()
            .into_iter()
            .map(|entry| entry.action)
            .collect()
    }
}

async fn site() -> Site {
    let site = Site::new().await;
    for _ in 0..2 {
        site.die("S3CRET", "no answer about S3CRET").await;
    }
    site.run(
        r#"SELECT vtq.create_queue('mail'), vtq.send('shop', '"S3CRET"', delay => '1 h');
        SELECT vtq.schedule_add('nightly', '0 6 1 1 *', 'shop', '7'), vtq.batch_create()"#,
    )
    .await;
    site.see("/q/shop/dead").await;
    site
}

#[tokio::test]
async fn every_route_checks_the_scope_and_the_queue_and_records_actions_and_views() {
    let site = site().await;
    let every_scope = Scope::ALL;
    let mut callers: Vec<(String, Vec<Scope>, Option<&str>)> =
        every_scope.iter().map(|scope| (format!("only-{scope}"), vec![*scope], None)).collect();
    callers.extend(["shop", "mail"].map(|queue| (format!("for-{queue}"), every_scope.to_vec(), Some(queue))));
    let mut tokens = Vec::new();
    for (name, scopes, queue) in &callers {
        tokens.push(site.token(name, scopes, *queue).await);
    }

    for &(route, scope, spans_queues, action) in ROUTES {
        for ((name, scopes, queue), token) in callers.iter().zip(&tokens) {
            let has = |scope: Scope| scopes.iter().any(|own| own.includes(scope));
            let is_allowed = has(scope) && queue.is_none_or(|queue| queue == "shop" && !spans_queues);
            let before = site.actions_of(name).await.len();

            let (status, page) = site.request(token, route).await;

            let expected = match (is_allowed, route.starts_with("GET")) {
                (false, _) if route == "GET /" && queue.is_some() => StatusCode::SEE_OTHER,
                (false, _) => StatusCode::FORBIDDEN,
                (true, true) => StatusCode::OK,
                (true, false) => StatusCode::SEE_OTHER,
            };
            assert_eq!(status, expected, "{name}: {route}: {page}");
            let may_read = is_allowed && has(Scope::Read);
            assert!(may_read || !page.contains("S3CRET"), "{name}: {route}: {page}");
            let mut recorded = site.actions_of(name).await;
            recorded.truncate(recorded.len() - before);
            match action.filter(|action| if action.starts_with("view_") { may_read } else { is_allowed }) {
                Some(action) => {
                    assert!(recorded.iter().any(|known| known == action), "{name}: {route}: {recorded:?}")
                }
                None => {
                    assert!(recorded.is_empty() && !page.contains("S3CRET"), "{name}: {route}: {recorded:?}")
                }
            }
        }
    }
}

#[tokio::test]
async fn token_cannot_reach_another_queue_through_the_form_of_its_own() {
    let site = site().await;
    let token = site.token("mailer", Scope::ALL, Some("mail")).await;

    for form in [
        "do=remove&row=shop/3",
        "do=remove&scope=all&at=9000000000000000&in=mail.shop",
        "do=undo&act=1&in=shop",
    ] {
        let (status, _) = site.request(&token, &format!("POST /q/mail/bulk {form}")).await;

        assert_eq!(status, StatusCode::FORBIDDEN, "{form}");
    }
    let (status, page) = site.request(&token, "GET /q/mail/messages?queue=shop").await;
    assert!(status == StatusCode::OK && !page.contains("shop"), "{page}");
    assert!(site.actions_of("mailer").await.is_empty());
    assert_eq!(site.queue.count(&vtq::admin::MessageFilter::new()).await.unwrap(), 1);
}

#[tokio::test]
async fn undoing_a_move_needs_access_to_both_queues() {
    let site = site().await;
    site.run("SELECT vtq.move_all('shop', 'mail', '{}')").await;
    let act = site.queue.acts().await.unwrap()[0].id;
    let limited = site.token("limited", Scope::ALL, Some("shop")).await;
    let admin = site.token("admin", Scope::ALL, None).await;

    for route in
        [format!("POST /q/shop/undo?act={act}"), format!("POST /q/shop/bulk do=undo&act={act}&in=shop")]
    {
        assert_eq!(site.request(&limited, &route).await.0, StatusCode::FORBIDDEN, "{route}");
    }
    assert_eq!(site.queue.count(&vtq::admin::MessageFilter::new()).await.unwrap(), 0);

    assert_eq!(site.request(&admin, &format!("POST /q/shop/undo?act={act}")).await.0, StatusCode::SEE_OTHER);
    assert_eq!(site.queue.count(&vtq::admin::MessageFilter::new()).await.unwrap(), 1);
    assert_eq!(site.actions_of("admin").await, ["undo", "undo"]);
}

#[tokio::test]
async fn continuing_a_redrive_to_another_queue_needs_access_to_both_queues() {
    let site = site().await;
    site.run("SELECT vtq.redrive_start('shop', '{}', rate => 1, to_queue => 'mail'); SELECT vtq.redrive_stop('shop')").await;
    let limited = site.token("limited", Scope::ALL, Some("shop")).await;
    let admin = site.token("admin", Scope::ALL, None).await;
    let route = "POST /q/shop/dead act=send&cause=";

    assert_eq!(site.request(&limited, route).await.0, StatusCode::FORBIDDEN);
    assert!(!site.queue.redrive_status().await.unwrap().unwrap().is_in_progress());

    let (status, page) = site.request(&admin, route).await;
    assert_eq!(status, StatusCode::SEE_OTHER, "{page}");
}

#[tokio::test]
async fn revealing_masked_values_is_recorded_after_a_view_of_the_payload() {
    let site = site().await;
    let token = site.token("reader", &[Scope::Read], None).await;

    site.run(r#"SELECT vtq.send('shop', '{"password": "S3CRET"}')"#).await;

    site.request(&token, "GET /q/shop/4?message=show").await;
    site.request(&token, "GET /q/shop/4?message=reveal").await;

    assert_eq!(site.actions_of("reader").await, ["view_secrets", "view_payload"]);
}
