//! Searching across queues, and changing the selected rows or all matches.

use axum::body::Body;
use axum::http::StatusCode;

use super::{Site, TOKEN, get, location, text};

/// Returns the text between each `start` and the next `end`.
fn between<'a>(page: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    page.split(start).skip(1).map(|rest| rest.split_once(end).unwrap().0).collect()
}

fn rows(page: &str) -> Vec<&str> {
    between(page, "name=\"row\" value=\"", "\"")
}

fn encode(value: &str) -> String {
    value.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

impl Site {
    /// Posts the form with this ID as a browser does, and returns the next page.
    async fn submit(&self, page: &str, id: &str, fields: &str) -> String {
        let form = between(page, &format!("<form id=\"{id}\""), "</form>")[0];
        let hidden = between(form, "type=\"hidden\" name=\"", "\">").into_iter().map(|input| {
            let (name, value) = input.split_once("\" value=\"").unwrap();
            format!("{name}={}&", encode(&value.replace("&quot;", "\"")))
        });
        let body = hidden.collect::<String>() + fields;
        let response = self.order(between(form, "action=\"", "\"")[0], &body).await;
        assert_eq!(response.status(), StatusCode::SEE_OTHER, "{body}: {}", text(response).await);
        self.see(&location(&response)).await
    }

    /// Lists the queued messages, and the dead letters with a `!`, as `QUEUE PAYLOAD`.
    async fn contents(&self) -> String {
        let select = |(table, label)| format!("SELECT '{label} ' || message::text AS m FROM vtq.{table}");
        let tables = [("shop", "shop"), ("shop_dlq", "shop!"), ("mail", "mail"), ("mail_dlq", "mail!")];
        let all = tables.map(select).join(" UNION ALL ");
        let sql =
            format!("SELECT coalesce(string_agg(m, ', ' ORDER BY m COLLATE \"C\"), '') FROM ({all}) AS a");
        self.db.client().await.query_one(&sql, &[]).await.unwrap().get(0)
    }
}

async fn two_queues(sql: &str) -> Site {
    let site = Site::new().await;
    site.run(&format!("SELECT vtq.create_queue('mail', '{{\"max_attempts\": 1}}'); {sql}")).await;
    site
}

const FAIL_ALL: &str = r#"
    SELECT vtq.fail(q, r.msg_id, r.read_ct, '{"class": "Timeout", "code": "504", "message": "Bank timed out"}')
    FROM unnest('{shop,mail}'::text[]) AS q, vtq.read(q, qty => 2000) AS r;"#;

#[tokio::test]
async fn pages_list_every_match_of_all_queues_once_and_the_newest_first() {
    let site = two_queues("").await;
    for (queue, number) in [("shop", 30), ("mail", 45), ("shop", 25)] {
        site.run(&format!("SELECT vtq.send('{queue}', '1') FROM generate_series(1, {number})")).await;
    }
    let names = |queue: &'static str, ids: std::ops::RangeInclusive<i32>| {
        ids.rev().map(move |id| format!("{queue}/{id}"))
    };
    let all: Vec<String> =
        names("shop", 31..=55).chain(names("mail", 1..=45)).chain(names("shop", 1..=30)).collect();
    let both_pages = async |path: &str| {
        let first = site.see(path).await;
        let second = site.see(&between(&first, "rel=\"next\" href=\"", "\"")[0].replace("&amp;", "&")).await;
        assert!(!second.contains("rel=\"next\""), "{second}");
        [rows(&first), rows(&second)].concat().into_iter().map(str::to_owned).collect::<Vec<_>>()
    };

    assert_eq!(both_pages("/search").await, all);

    site.run(FAIL_ALL).await;
    let mut dead = both_pages("/search?state=dead").await;
    dead.sort_by_key(|name| all.iter().position(|known| known == name));
    assert_eq!(dead, all);
}

#[tokio::test]
async fn each_filter_selects_its_message_and_its_dead_letter() {
    let site = two_queues(
        r#"SELECT vtq.send('mail', '{"customer": 7}', headers => '{"vtq_kind": "a&b", "tenant": "acme"}', unique_key => 'u 1');
        SELECT vtq.send('mail', '2', group_key => 'g'), vtq.send('mail', '3', exclusive_key => 'e');
        UPDATE vtq.mail SET enqueued_at = now() - interval '1 day' WHERE msg_id = 2"#,
    )
    .await;
    let check = async |state: &str, filters: &[(&str, &str, &[&str])]| {
        for (name, value, expected) in filters {
            let page = site.see(&format!("/search?state={state}&{name}={}", encode(value))).await;
            assert_eq!(rows(&page), *expected, "{state}: {name}={value}");
        }
    };
    let common: &[(&str, &str, &[&str])] = &[
        ("kind", "a&b", &["mail/1"]),
        ("message", r#"{"customer": 7}"#, &["mail/1"]),
        ("header", "tenant: acme", &["mail/1"]),
        ("unique_key", "u 1", &["mail/1"]),
        ("group_key", "g", &["mail/2"]),
        ("exclusive_key", "e", &["mail/3"]),
    ];
    check("", common).await;
    check("", &[("older_than", "1h", &["mail/2"]), ("newer_than", "1h", &["mail/3", "mail/1"])]).await;
    check("delayed,in_flight", &[("kind", "", &[])]).await;

    site.run(FAIL_ALL).await;
    site.die("4", "no answer").await;
    site.run("UPDATE vtq.shop_dlq SET dead_lettered_at = now() - interval '1 day'").await;

    check("dead", common).await;
    let cause = site.queue.dlq_causes(&vtq::admin::RedriveFilter::new(), 1).await.unwrap().remove(0).cause;
    let of_dead_letters: &[(&str, &str, &[&str])] = &[
        ("class", "Unavailable", &["shop/1"]),
        ("code", "503", &["shop/1"]),
        ("error", "NO ANS", &["shop/1"]),
        ("cause", &cause, &["shop/1"]),
        ("older_than", "1h", &["shop/1"]),
        ("reason", "expired", &[]),
        ("min_attempts", "2", &[]),
    ];
    check("dead", of_dead_letters).await;
}

#[tokio::test]
async fn invalid_search_keeps_the_form_and_names_the_field() {
    let site = Site::new().await;

    for (query, problem) in [
        ("older_than=soon", "“Older than” is “soon”: expected a duration"),
        ("message=%7B", "“Payload contains” is not valid JSON"),
        ("header=tenant", "“Header” has no value"),
        ("min_attempts=-1", "“Minimum attempts” is “-1”"),
        ("cause=3fa9c21b", "“Cause” applies only to dead letters"),
        ("state=dead&cause=x", "must be a cause"),
        ("state=sleeping", "must be one of ready"),
        ("after=shop.1", "The link to this page is incomplete"),
    ] {
        let request = get(&format!("/search?{query}")).header("authorization", format!("Bearer {TOKEN}"));
        let response = site.ask(request.body(Body::empty()).unwrap()).await;

        assert_eq!(response.status(), StatusCode::BAD_REQUEST, "{query}");
        let page = text(response).await;
        assert!(page.contains(problem) && page.contains("id=\"filters\""), "{query}: {page}");
    }
}

#[tokio::test]
async fn selected_rows_of_two_queues_are_changed_and_one_undo_restores_them() {
    let site = two_queues("SELECT vtq.send_batch('shop', '{1,2}'), vtq.send_batch('mail', '{3,4}')").await;
    let check = async |path: &str, action: &str, report: &str, expected: &str| {
        let before = site.contents().await;
        let fields = format!("scope=selected&row=shop/1&row=mail/2&{action}");

        let page = site.submit(&site.see(path).await, "rows", &fields).await;

        assert!(page.contains(report), "{action}: {page}");
        assert_eq!(site.contents().await, expected, "{action}");
        assert!(site.submit(&page, "undo", "").await.contains(" restored."));
        assert_eq!(site.contents().await, before, "{action}");
    };

    check("/search", "do=remove", "2 messages cancelled.", "mail 3, shop 2").await;
    check("/search", "do=move&to=mail", "1 message moved.</b> 1 skipped", "mail 1, mail 3, mail 4, shop 2")
        .await;
    site.run(FAIL_ALL).await;
    let dead = "/search?state=dead";
    check(dead, "do=retry", "2 dead letters retried.", "mail 4, mail! 3, shop 1, shop! 2").await;
    check(dead, "do=remove", "2 dead letters purged.", "mail! 3, shop! 2").await;
    check(dead, "do=move&to=mail", "1 dead letter moved.", "mail 1, mail! 3, mail! 4, shop! 2").await;
}

#[tokio::test]
async fn all_matches_are_changed_after_a_confirmation_except_those_that_arrive_later() {
    let send = |queue: &str, number: u32| {
        format!("SELECT vtq.send_batch('{queue}', array_fill('{{\"n\": 1}}'::jsonb, '{{{number}}}'));")
    };
    let site =
        two_queues(&format!("{} {} SELECT vtq.send('mail', '2')", send("shop", 1_050), send("mail", 3)))
            .await;
    let list = site.see(&format!("/search?message={}", encode(r#"{"n":1}"#))).await;

    let confirmation = site.submit(&list, "rows", "scope=all&do=remove").await;

    assert!(confirmation.contains("<h1>Cancel 1,053 messages?</h1>"), "{confirmation}");
    assert_eq!(site.queue.count(&vtq::admin::MessageFilter::new()).await.unwrap(), 1_050);

    site.run(&send("shop", 1)).await;
    let page = site.submit(&confirmation, "confirm", "").await;

    assert!(page.contains("1,053 messages cancelled."), "{page}");
    assert_eq!(site.contents().await, r#"mail 2, shop {"n": 1}"#);
    assert!(site.submit(&page, "undo", "").await.contains("1,053 messages restored."));
}

#[tokio::test]
async fn retry_makes_delayed_messages_due_and_offers_no_undo() {
    let site = two_queues("SELECT vtq.send('shop', '1', delay => '1 h'), vtq.send('shop', '2')").await;

    let page =
        site.submit(&site.see("/q/shop/messages").await, "rows", "row=shop/1&row=shop/2&do=retry").await;

    assert!(
        page.contains("1 message set to run now.</b> 1 skipped") && !page.contains("id=\"undo\""),
        "{page}"
    );
    assert_eq!(site.queue.metrics(vtq::admin::Exact::Yes).await.unwrap().ready, Some(2));
}

#[tokio::test]
async fn invalid_operation_changes_nothing() {
    let site = two_queues("SELECT vtq.send('shop', '1')").await;

    for (form, problem) in [
        ("do=remove", "Select at least one row"),
        ("do=remove&row=shop/1&row=shop/x", "must have the form QUEUE/ID"),
        ("do=move&row=shop/1", "Choose another queue"),
        ("do=move&row=shop/1&to=nowhere", "nowhere"),
        ("do=remove&row=shop/1&state=done", "Archived messages cannot be changed"),
        ("do=remove&scope=all&at=1&in=shop&older_than=soon", "“Older than”"),
        ("do=explode&row=shop/1", "must be retry"),
    ] {
        let response = site.order("/search/bulk", form).await;

        assert!(response.status().is_client_error(), "{form}");
        assert!(text(response).await.contains(problem), "{form}");
    }
    assert_eq!(site.contents().await, "shop 1");
}
