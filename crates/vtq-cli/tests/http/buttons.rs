//! The web UI offers an action exactly if its database role can run it.

use vtq::Vtq;
use vtq_tests::wait_until;
use vtq_web::Page;

use crate::site::{LIMIT, Site, request};

/// Messages 1 to 6 are dead, and 6 has a step. 7 and 8 are done, 9 is in flight, 10 waits for a signal, 11 to 15 are delayed,
/// 16 was cancelled, and 17 is in a batch.
const MESSAGES: &str = r#"
    SELECT vtq.send_batch('orders', '{1,2,3,4,5,6,7}');
    SELECT vtq.send('orders', '8', unique_key => 'k');
    SELECT vtq.send_batch('orders', '{9,10}');
    SELECT vtq.read('orders', '1 h', 10);
    SELECT vtq.step_save('orders', 6, 1, 'charge', '1');
    SELECT vtq.dead_letter('orders', n, 1, 'permanent_failure') FROM generate_series(1, 6) AS n;
    SELECT vtq.ack('orders', '{7,8}', '{1,1}');
    SELECT vtq.suspend('orders', 10, 1, 'approval');
    SELECT vtq.send_batch('orders', '{11,12,13,14,15,16}', delay => '1 h');
    SELECT vtq.cancel_all('orders', '{"msg_id": 16}');
    SELECT vtq.fan_out('orders', '{17}');
    SELECT vtq.schedule_add('plain', '0 6 1 1 *', 'orders', '7');
"#;

/// A page, the markup of a button on it, and the path and form that the button posts.
const BUTTONS: &[(&str, &str, &str, &str)] = &[
    ("/q/orders/1", "/1/redrive\"", "/q/orders/1/redrive", ""),
    ("/q/orders/2", "/2/purge\"", "/q/orders/2/purge", ""),
    ("/q/orders/letters", "value=\"retry\"", "/q/orders/bulk", "state=dead&do=retry&row=orders/3"),
    ("/q/orders/letters", "value=\"remove\"", "/q/orders/bulk", "state=dead&do=remove&row=orders/4"),
    ("/q/orders/6", "/6/restart\"", "/q/orders/6/redrive?from_start=true", ""),
    ("/q/orders/7", "/7/resend\"", "/q/orders/7/resend", ""),
    ("/q/orders/8", "/8/resend\"", "/q/orders/8/resend", ""),
    ("/q/orders/9", "/9/interrupt?", "/q/orders/9/interrupt", ""),
    ("/q/orders/10", "/10/signal\"", "/q/orders/10/signal", "name=approval"),
    ("/q/orders/11", "/11/run\"", "/q/orders/11/run", ""),
    ("/q/orders/12", "/12/cancel\"", "/q/orders/12/cancel", ""),
    ("/q/orders/messages", "value=\"retry\"", "/q/orders/bulk", "do=retry&row=orders/13"),
    ("/q/orders/messages", "value=\"remove\"", "/q/orders/bulk", "do=remove&row=orders/14"),
    ("/q/orders/messages", "value=\"move\"", "/q/orders/bulk", "do=move&to=other&row=orders/15"),
    ("/q/orders/16", "/undo?act=", "/q/orders/undo?act=ACT", ""),
    ("/q/orders/dead", "value=\"try\"", "/q/orders/dead", "act=try&cause=CAUSE"),
    ("/batches/1", "/1/cancel\"", "/batches/1/cancel", ""),
    ("/q/orders", "/orders/pause\"", "/q/orders/pause", ""),
    ("/schedules", "value=\"run\"", "/schedules", "do=run&schedule=plain"),
    ("/schedules", "value=\"pause\"", "/schedules", "do=pause&schedule=plain"),
];

async fn see(site: &Site, path: &str) -> String {
    let mut page = String::new();
    wait_until(LIMIT, "the whole page", async || {
        let reply = site.call(request("GET", path, Some(&site.admin)), "").await;
        assert_eq!(reply.status, 200, "{path}");
        page = reply.text;
        !page.contains("Grouping dead letters by cause")
    })
    .await;
    page
}

#[tokio::test]
async fn button_is_offered_exactly_if_the_role_can_use_it() {
    let mut wrong = Vec::new();
    for (on_orders, on_other) in [
        ("plan", "operate"),
        ("plan,send", "read"),
        ("signal", "read"),
        ("work,send_unique", "read"),
        ("operate", "send"),
        ("plan,operate", "send_unique"),
    ] {
        let mut site = Site::new().await;
        let role = format!("{}_web", site.db.name());
        site.sql(&format!(
            "{MESSAGES} CREATE ROLE {role};
            SELECT vtq.grant('orders', '{role}', p) FROM unnest('{{read,serve,{on_orders}}}'::text[]) AS p;
            SELECT vtq.grant('other', '{role}', '{on_other}')"
        ))
        .await;
        let act = site.sql("SELECT vtq.explain('orders', 16) #>> '{operation,act}'").await;
        let cause = site.sql("SELECT cause FROM vtq.dlq_causes('orders')").await;
        let vtq = Vtq::connect(&format!("{}?options=-c%20role%3D{role}", site.db.url())).await.unwrap();
        site.router = Page::new(&vtq).router();

        for (page, markup, path, form) in BUTTONS {
            let is_offered = see(&site, page).await.contains(markup);
            let status = site.press(&path.replace("ACT", &act), &form.replace("CAUSE", &cause)).await.status;
            if status != if is_offered { 303 } else { 403 } {
                wrong.push(format!(
                    "{on_orders} and {on_other}: {path} {form}: offered: {is_offered}, {status}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn purge_of_one_dead_letter_is_recorded_and_can_be_undone() {
    let site = Site::new().await;
    for payload in ["first", "second"] {
        site.dead_letter(payload, "Declined", "no").await;
    }
    let dead = async || site.sql("SELECT array_agg(msg_id ORDER BY msg_id) FROM vtq.orders_dlq").await;

    assert_eq!(site.press("/q/orders/1/purge", "").await.headers["location"], "/q/orders/1");

    assert_eq!(dead().await, "{2}");
    assert_eq!(site.actions("admin").await, ["dlq_purge orders [1]"]);
    assert_eq!(site.press("/q/orders/1/purge", "").await.status, 409);
    assert_eq!(site.call(request("POST", "/q/orders/2/purge", None), "").await.status, 403);
    let page = see(&site, "/q/orders/1").await;
    let undo = page.split('"').find(|part| part.starts_with("/q/orders/undo")).unwrap();
    site.press(undo, "").await;
    assert_eq!(dead().await, "{1,2}");
}
