//! A token that is limited to some queues is offered only what it may do.

use std::collections::BTreeSet;

use vtq::QueueName;
use vtq::admin::Scope;

use crate::actions::{FAIL, PARENT, submit};
use crate::site::{Site, api, request};

/// Returns the local addresses that follow `prefix` in a page.
fn addresses(page: &str, prefix: &str) -> Vec<String> {
    let values = page.split(prefix).skip(1).filter_map(|rest| rest.split(['"', '#']).next());
    values.filter(|value| value.starts_with('/')).map(|value| value.replace("&amp;", "&")).collect()
}

#[tokio::test]
async fn no_link_or_form_leads_to_a_refusal() {
    for (queue, scopes) in [
        ("orders", &[Scope::Read, Scope::Operate][..]),
        ("other", &[Scope::Operate]),
        ("orders", &[Scope::View]),
    ] {
        let site = Site::new().await;
        site.sql(&format!(
            "{PARENT} {FAIL} SELECT vtq.send('orders', '1'), vtq.move_all('orders', 'other', '{{}}');
            SELECT vtq.send('orders', '1', group_key => 'acme'); SELECT vtq.read('orders')"
        ))
        .await;
        let token = site.token("limited", scopes, Some(queue)).await;
        let mut pending = vec![format!("/q/{queue}"), format!("/q/{queue}/1"), format!("/q/{queue}/2")];
        let (mut seen, mut forms) = (BTreeSet::new(), BTreeSet::new());

        while let Some(path) = pending.pop() {
            let reply = site.call(request("GET", &path, Some(&token)), "").await;
            assert_ne!(reply.status, 403, "{path} with {scopes:?}");
            let mut links = addresses(&reply.text, " href=\"");
            links.extend(reply.headers.get("location").map(|to| to.to_str().unwrap().to_owned()));
            links.extend(reply.text.contains("Find 4711").then(|| "/go?to=1".to_owned()));
            pending.extend(links.into_iter().filter(|link| seen.insert(link.clone())));
            forms.extend(addresses(&reply.text, "method=\"post\" action=\""));
        }

        assert!(seen.len() > 5 && !forms.is_empty(), "{seen:?}");
        for form in forms {
            assert_ne!(submit(&site, &form, "", &token).await.status, 403, "{form} with {scopes:?}");
        }
    }
}

#[tokio::test]
async fn search_box_covers_exactly_the_queues_of_the_token() {
    let site = Site::new().await;
    site.sql("SELECT vtq.create_queue(q), vtq.send(q, '4711') FROM unnest('{a,b,c}'::text[]) AS q").await;
    let queues = ["a", "b"].map(|name| QueueName::new(name).unwrap());
    let token = site.vtq.create_token("limited", &[Scope::Read], Some(&queues[..])).await.unwrap();

    let redirect = site.call(request("GET", "/go?to=4711", Some(&token)), "").await;
    let path = format!("{}&longer=true", redirect.headers["location"].to_str().unwrap());
    let page = site.call(request("GET", &path, Some(&token)), "").await.text;

    assert_eq!([">a/1<", ">b/1<", ">c/1<"].map(|job| page.contains(job)), [true, true, false], "{page}");
    assert!(page.contains("/q/b/messages?search=4711"), "{page}");
}

#[tokio::test]
async fn signal_follows_a_move_only_into_the_queues_of_its_token() {
    let site = Site::new().await;
    site.sql(r#"SELECT vtq.send('orders', '1'); SELECT vtq.move_all('orders', 'other', '{"msg_id": [1]}')"#)
        .await;
    let signal = async |name: &str, queues: &str| {
        let token = site.sql(&format!("SELECT vtq.create_token('{name}', '{{send}}', '{queues}')")).await;
        site.call(api("POST", "/queues/orders/messages/1/signals/approved", Some(&token)), "").await
    };

    let detail = signal("one", "{orders}").await.problem(403, "forbidden");

    assert!(detail.contains("has moved") && !detail.contains("other"), "{detail}");
    assert_eq!(signal("both", "{orders,other}").await.json(200)["outcome"], "stored");
}
