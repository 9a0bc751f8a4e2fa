//! The web UI shows what an action affects, and the audit log records it in each queue.

use vtq::admin::Scope;

use crate::site::{Reply, Site, request};

/// The job orders/1 is in flight, and has started other/1 and other/2.
pub(crate) const PARENT: &str = r#"SELECT vtq.create_queue('other'), vtq.send('orders', '1'); SELECT vtq.read('orders');
    SELECT vtq.step_start('orders', 1, 1, 'parts', '[{"queue": "other", "payload": 1}, {"queue": "other", "payload": 2}]');"#;
/// Dead-letters those three jobs.
pub(crate) const FAIL: &str = r#"
    SELECT vtq.dead_letter('other', msg_id, read_ct, 'permanent_failure', '{"class": "OSError", "message": "no <font>"}')
    FROM vtq.read('other', qty => 2);
    SELECT vtq.batch_finish(); SELECT vtq.step_give_up('orders', 1, 1, 'parts');"#;

pub(crate) async fn submit(site: &Site, path: &str, form: &str, token: &str) -> Reply {
    let request = request("POST", path, Some(token))
        .header("origin", "http://localhost")
        .header("content-type", "application/x-www-form-urlencoded");
    site.call(request, form.to_owned()).await
}

async fn page(site: &Site, path: &str) -> String {
    let reply = site.call(request("GET", path, Some(&site.admin)), "").await;
    assert_eq!(reply.status, 200, "{}", reply.text);
    reply.text
}

async fn anonymous(site: &Site, path: &str) -> Reply {
    site.call(request("GET", path, None), "").await
}

async fn changes(site: &Site, actor: &str) -> Vec<String> {
    let mut actions = site.actions(actor).await;
    actions.retain(|action| !action.starts_with("view_"));
    actions.sort();
    actions
}

#[tokio::test]
async fn one_button_retries_a_family_for_a_token_that_covers_it() {
    let site = Site::new().await;
    site.sql(&format!("{PARENT} {FAIL}")).await;
    let limited = site.token("limited", &[Scope::Operate], Some("orders")).await;
    let retry = "/q/orders/1/redrive?family=true";

    let text = page(&site, "/q/orders/1").await;
    assert!(text.contains(retry) && text.contains("Retry 3 dead letters of this family"), "{text}");
    assert_eq!(submit(&site, retry, "", &limited).await.status, 403);
    assert_eq!(submit(&site, retry, "", &site.admin).await.status, 303);

    assert_eq!(site.sql("SELECT sum(dead) FROM vtq.metrics_all(true)").await, "0");
    assert_eq!(changes(&site, "admin").await, ["dlq_retry orders [1]", "dlq_retry other [1, 2]"]);
    assert_eq!(submit(&site, retry, "", &site.admin).await.status, 409);
}

#[tokio::test]
async fn tree_shows_the_errors_of_children_and_their_text_only_to_readers() {
    let site = Site::new().await;
    site.sql(&format!(
        r#"{PARENT} {FAIL} SELECT vtq.redrive('other', 2); UPDATE vtq.other SET max_attempts = 5;
        SELECT vtq.fail('other', msg_id, read_ct, '"out of paper"') FROM vtq.read('other')"#
    ))
    .await;

    let (text, public) = (page(&site, "/q/orders/1").await, anonymous(&site, "/q/orders/1").await.text);

    assert!(text.contains("no &lt;font&gt;") && text.contains("out of paper"), "{text}");
    assert!(
        public.contains("OSError") && !public.contains("&lt;font") && !public.contains("of paper"),
        "{public}"
    );
    assert!(site.actions("admin").await.contains(&"view_error other [1, 2]".to_owned()));
}

/// Returns a site where orders/1 has saved `reserve` and `charge`, and is a dead letter because `ship` has failed.
async fn with_failed_step() -> Site {
    let site = Site::new().await;
    site.sql(
        r#"SELECT vtq.send('orders', '1', max_attempts => 1); SELECT vtq.read('orders');
        SELECT vtq.step_save('orders', 1, 1, 'reserve'); SELECT vtq.step_save('orders', 1, 1, 'charge');
        SELECT vtq._suspend_many('orders', '[{"msg_id": 1, "read_ct": 1, "verb": "fail", "reopen": ["ship"], "error": {}}]', NULL)"#,
    )
    .await;
    site
}

#[tokio::test]
async fn failed_step_is_listed_until_the_next_delivery_and_is_never_loaded() {
    let site = with_failed_step().await;

    let text = page(&site, "/q/orders/1").await;
    assert!(text.contains("<bdi>ship</bdi>") && !text.contains(r#"value="ship""#), "{text}");
    assert!(!anonymous(&site, "/q/orders/1").await.text.contains(">ship<"));

    let load = "SELECT vtq.redrive('orders', 1);
        SELECT vtq.step_load('orders', msg_id, read_ct) - 'reserve' - 'charge' FROM vtq.read('orders')";
    assert_eq!(site.sql(load).await, "{}");
    assert!(!page(&site, "/q/orders/1").await.contains(">ship<"));
}

#[tokio::test]
async fn retry_that_repeats_steps_lists_them_and_asks_first() {
    let site = with_failed_step().await;
    let changing = [r#"method="post" action="/q/orders/1/restart""#, "redrive?from_start=true"];

    let job = page(&site, "/q/orders/1").await;
    let all = page(&site, "/q/orders/1/restart").await;
    let later = page(&site, "/q/orders/1/restart?step=charge").await;

    assert!(
        job.contains(r#"href="/q/orders/1/restart""#) && changing.iter().all(|form| !job.contains(form)),
        "{job}"
    );
    assert!(
        all.contains(">reserve<") && all.contains("2 finished steps") && all.contains(changing[1]),
        "{all}"
    );
    assert!(
        later.contains(">charge<") && !later.contains(">reserve<") && later.contains(changing[0]),
        "{later}"
    );
    assert_eq!(anonymous(&site, "/q/orders/1/restart?step=charge").await.status, 403);
    for (step, status) in [("nope", 409), ("", 400), ("%00", 400)] {
        let request = request("GET", &format!("/q/orders/1/restart?step={step}"), Some(&site.admin));
        assert_eq!(site.call(request, "").await.status, status, "{step}");
    }
    assert_eq!(site.sql("SELECT count(*) FROM vtq.orders_dlq").await, "1");
}

#[tokio::test]
async fn search_for_error_text_leads_to_a_list_of_all_matches_with_actions() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.send('orders', '{}') FROM generate_series(1, 53);
        SELECT vtq.dead_letter('orders', msg_id, read_ct, 'permanent_failure', to_jsonb(CASE msg_id WHEN 1 THEN 'late' ELSE 'no toner' END))
        FROM vtq.read('orders', qty => 53)",
    )
    .await;

    let found = page(&site, "/search?value=toner&longer=true").await;
    let list = page(&site, "/search?state=dead&search=toner").await;
    let question = page(&site, "/search/bulk?state=dead&search=toner&do=retry").await;

    assert!(found.contains("/search?state=dead&amp;search=toner"), "{found}");
    assert!(list.contains("Select orders/53") && list.contains("vtq dlq list --search toner"), "{list}");
    assert!(question.contains("Retry 52 dead letters"), "{question}");
    assert_eq!(anonymous(&site, "/search?search=toner").await.status, 403);
}

#[tokio::test]
async fn queue_links_to_its_keys_and_their_holders() {
    let site = Site::new().await;
    site.sql(
        "SELECT vtq.send('orders', '1', group_key => '<acme>') FROM generate_series(1, 2); SELECT vtq.read('orders');
        SELECT vtq.send('orders', '1', unique_key => 'report')",
    )
    .await;

    assert!(page(&site, "/q/orders").await.contains(r#"href="/q/orders/keys""#));
    let (all, one) = (page(&site, "/q/orders/keys").await, page(&site, "/q/orders/keys?key=report").await);
    let public = anonymous(&site, "/q/orders/keys").await.text;

    assert!(all.contains("messages?group_key=%3Cacme%3E") && all.contains(">orders/3<"), "{all}");
    assert!(one.contains(">orders/3<") && !one.contains("acme"), "{one}");
    assert!(public.contains(">orders/1<") && !public.contains("acme"), "{public}");
    assert_eq!(anonymous(&site, "/q/orders/keys?key=report").await.status, 403);
}

#[tokio::test]
async fn signal_that_follows_a_move_is_audited_in_both_queues() {
    let site = Site::new().await;
    site.sql("SELECT vtq.create_queue('other'), vtq.send('other', '1'), vtq.send('orders', '1'), vtq.move_all('orders', 'other', '{}')").await;

    site.post("/queues/orders/messages/1/signals/go", "").await.json(200);

    assert_eq!(changes(&site, "admin").await, ["signal orders [1]", "signal other [2]"]);
}

#[tokio::test]
async fn undo_is_audited_in_the_queue_of_the_children() {
    let site = Site::new().await;
    site.sql(PARENT).await;
    let purge = "vtq.dead_letter('orders', msg_id, read_ct) FROM vtq.read('orders'); SELECT vtq.dlq_purge_all('orders', '{}')";

    for (actor, removal, path) in [("ann", "vtq.cancel_all('orders', '{}')", "undo"), ("bob", purge, "bulk")]
    {
        let token = site.token(actor, &[Scope::Operate], Some("orders")).await;
        let act = site.sql(&format!("SELECT {removal}; SELECT act FROM vtq.acts('orders')")).await;

        submit(
            &site,
            &format!("/q/orders/{path}?act={act}"),
            &format!("do=undo&in=orders&act={act}"),
            &token,
        )
        .await;

        assert_eq!(changes(&site, actor).await, ["undo orders []", "undo other [1, 2]"]);
    }
}
