//! Stored text appears only in responses to callers who may read it, and each such response is audited.
//!
//! The requests come from the lists of routes and tools, and from the links on the pages. So a new route is covered
//! automatically, and the test fails if no request to it succeeds.

use std::collections::{BTreeSet, VecDeque};

use serde_json::{Value, json};
use vtq::admin::Scope::{self, Operate, Read, Send, View, Work};
use vtq_tests::wait_until;

use crate::site::{LIMIT, Reply, Site, api, request};

const FILL: &str = include_str!("markers.sql");
const UI_ROUTES: &str = include_str!("../../../vtq-web/src/routes.rs");

/// Each marker, and the audited actions of which one must accompany it. A lease includes the payload and the headers.
const MARKERS: [(&str, &[&str]); 9] = [
    ("MK_PAYLOAD", &["view_payload", "read"]),
    ("MK_HEADER", &["view_payload", "read"]),
    ("MK_RESULT", &["view_payload"]),
    ("MK_NOTE", &["view_payload"]),
    ("MK_KEY", &["view_error", "view_payload"]),
    ("MK_ERROR", &["view_error"]),
    ("MK_STEP", &["view_error", "view_payload"]),
    ("MK_VALUE", &["view_payload"]),
    ("MK_SECRET", &["view_secrets", "read"]),
];

/// The IDs of messages in different states.
const IDS: [i64; 13] = [1, 2, 3, 4, 5, 6, 7, 10, 48, 49, 50, 51, 52];

/// The callers, with the queue that each is limited to. Those who change nothing come first.
const CALLERS: [(&[Scope], Option<&str>); 9] = [
    (&[], None),
    (&[View], None),
    (Scope::ALL, Some("other")),
    (&[Read], None),
    (&[Read], Some("orders")),
    (&[Send], None),
    (&[Work], None),
    (&[Operate], None),
    (&[Read, Operate], None),
];

/// The columns of a queue's tables that have a type for text, but no text of the application.
const PUBLIC_COLUMNS: [&str; 10] = [
    "error_class",
    "error_code",
    "outcome",
    "policy",
    "role",
    "unique_kind",
    "unique_until",
    "verb",
    "worker",
    "queue",
];

/// Returns the requests for a route that needs more than its path. A body follows the path after a space.
/// Dead letter 1 cannot be retried, and the error for that quotes its key.
fn variants(route: &str) -> &'static [&'static str] {
    match route {
        "GET /go" => &["?to=orders/1"],
        "GET /search" | "GET /q/{queue}/messages" => &["", "?value=10", "?message=10"],
        "GET /search/bulk" | "GET /q/{queue}/bulk" => &["?do=remove"],
        "POST /search/bulk" | "POST /q/{queue}/bulk" => {
            &[" do=retry&state=dead&row=orders/1", " do=retry&state=dead&row=orders/8"]
        }
        "POST /q/{queue}/{id}/redrive" => &["?family=true", "?with_ancestors=true", "?from_start=true", ""],
        "GET /q/{queue}/{id}/restart" => &["", "?step=token"],
        "POST /q/{queue}/{id}/restart" => &[" step=token"],
        "POST /q/{queue}/{id}/signal" => &[" name=go&value=1"],
        "GET /schedules" => &["", "?name=nightly"],
        "POST /api/v1/topics/{topic}/messages" => &[r#" {"payload": 1}"#],
        "POST /schedules" => &[" do=run&schedule=nightly"],
        "POST /q/{queue}/dead" => &[" act=stop&cause="],
        "POST /q/{queue}/purge" => &[" cause={cause}&number={dead}"],
        "POST /q/{queue}/undo" => &["?act={act}"],
        _ => match route.strip_prefix("POST /api/v1/queues/{queue}/").unwrap_or_default() {
            "messages" => &[r#" {"payload": 1}"#],
            "messages/raw" => &[" 1"],
            "messages/bulk" => &[r#" {"messages": [{"payload": 1}]}"#],
            "leases/{lease}/fail" => &[r#" {"error_message": "no"}"#],
            "leases/{lease}/defer" => &[r#" {"delay_seconds": 60}"#],
            "dead-letters/retry" => &[r#" {"msg_ids": [1]}"#, r#" {"msg_ids": [1, 8]}"#],
            "dead-letters/purge" => &[r#" {"confirm": "orders", "msg_ids": [9]}"#],
            _ => &[""],
        },
    }
}

/// Returns the routes of the web UI and of the API, such as `GET /q/{queue}`.
async fn routes(site: &Site) -> Vec<String> {
    let nested = UI_ROUTES.matches(".nest").count() + UI_ROUTES.matches(".merge(").count();
    assert_eq!(nested, 2, "this test knows only the routers of the API and MCP");
    let mut routes = Vec::new();
    for call in UI_ROUTES.split(".route(").skip(1) {
        let (path, handlers) =
            call.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"')).unwrap();
        let handlers = handlers.split("\n        .").next().unwrap();
        let methods = ["get", "post"].into_iter().filter(|method| handlers.contains(&format!("{method}(")));
        let count = routes.len();
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
        assert!(routes.len() > count, "{path} has an unknown method");
    }
    let description = site.call(api("GET", "/openapi.json", None), "").await.json(200);
    for (path, methods) in description["paths"].as_object().unwrap() {
        routes.extend(
            methods
                .as_object()
                .unwrap()
                .keys()
                .map(|method| format!("{} /api/v1{path}", method.to_uppercase())),
        );
    }
    routes
}

/// Returns a call of each MCP tool, for each message if it takes one.
async fn tool_calls(site: &Site) -> Vec<(String, String)> {
    let list = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/list"});
    let tools = send(site, &format!("POST /mcp {list}"), None).await.json(200);
    let mut calls = Vec::new();
    for tool in tools["result"]["tools"].as_array().unwrap() {
        let has = |argument: &str| !tool["inputSchema"]["properties"][argument].is_null();
        let variants: Vec<Value> = match (has("msg_id"), has("state")) {
            (true, _) => IDS.map(|id| json!({"queue": "orders", "msg_id": id})).into(),
            (_, true) => [None, Some("done")].map(|state| json!({"queue": "orders", "state": state})).into(),
            _ => vec![json!({"queue": "orders"})],
        };
        for arguments in variants {
            let params = json!({"name": tool["name"], "arguments": arguments});
            let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
            calls.push((format!("the tool {}", tool["name"]), format!("POST /mcp {call}")));
        }
    }
    calls
}

/// Returns the requests for a route.
fn expand(route: &str) -> Vec<String> {
    let line =
        route.replace("{queue}", "orders").replace("/batches/{id}", "/batches/1").replace("{batch_id}", "1");
    let line =
        line.replace("{name}", "go").replace("{unique_key}", "MK_KEY2").replace("{schedule}", "nightly");
    let line = line.replace("{topic}", "order.paid");
    let lines = variants(route).iter().map(|variant| format!("{line}{variant}").replace("{msg_id}", "{id}"));
    // Changes need only dead letters, and a completed, a retrying and a running message.
    let ids = if route.starts_with("POST") { &[1, 2, 3, 4, 6][..] } else { &IDS };
    let for_each_id =
        |line: String| BTreeSet::from_iter(ids.iter().map(|id| line.replace("{id}", &id.to_string())));
    lines.flat_map(for_each_id).collect()
}

/// Sends a request, after it has filled in the values that depend on earlier requests.
async fn send(site: &Site, line: &str, token: Option<&str>) -> Reply {
    let mut line = line.to_owned();
    for (name, sql) in [
        ("{cause}", "SELECT cause FROM vtq.dlq_causes('orders')"),
        ("{dead}", "SELECT count(*) FROM vtq.orders_dlq"),
        ("{act}", "SELECT min(act) FROM vtq.acts('orders')"),
        (
            "{lease}",
            "SELECT vtq.send('orders', '1'); SELECT msg_id || ':' || read_ct FROM vtq.read('orders')",
        ),
    ] {
        if line.contains(name) {
            line = line.replace(name, &site.sql(sql).await);
        }
    }
    let words: Vec<&str> = line.splitn(3, ' ').collect();
    let kind = if words[1] == "/mcp" { "application/json" } else { "application/x-www-form-urlencoded" };
    let request = request(words[0], words[1], token)
        .header("origin", "http://localhost")
        .header("content-type", kind)
        .header("accept", "application/json, text/event-stream");
    site.call(request, words.get(2).unwrap_or(&"").to_string()).await
}

/// Returns the pages that a page links to.
fn links(page: &str) -> impl Iterator<Item = String> {
    let targets = page.split(" href=\"/").skip(1).filter_map(|rest| rest.split(['"', '#']).next());
    targets.map(|target| format!("GET /{}", target.replace("&amp;", "&")))
}

/// Returns what links to equivalent pages have in common: they differ only in IDs and in the values of most parameters.
fn shape(line: &str) -> String {
    let is_id = |id: &str| id.parse().is_ok_and(|id: i64| !IDS[..3].contains(&id));
    let (path, query) = line.split_once('?').unwrap_or((line, ""));
    let path: Vec<_> = path.split('/').map(|part| if is_id(part) { "ID" } else { part }).collect();
    let has_modes =
        |name: &str| name == "state" && !query.contains('&') || name == "message" && path.len() == 4;
    let names =
        query.split('&').map(|pair| pair.split('=').next().filter(|name| !has_modes(name)).unwrap_or(pair));
    format!("{}?{:?}", path.join("/"), BTreeSet::from_iter(names))
}

/// What the requests have shown so far.
#[derive(Default)]
struct Results {
    tokens: usize,
    problems: Vec<String>,
    succeeded: BTreeSet<String>,
    seen: BTreeSet<&'static str>,
}

impl Results {
    /// Sends a request as a caller, and checks the response and the audit log.
    async fn check(
        &mut self,
        site: &Site,
        (route, line): &(String, String),
        (scopes, queue): (&[Scope], Option<&str>),
    ) -> Reply {
        // Each request has its own token, so its entries are easy to find.
        self.tokens += 1;
        let name = format!("caller-{}", self.tokens);
        let token = if scopes.is_empty() { None } else { Some(site.token(&name, scopes, queue).await) };

        let reply = send(site, line, token.as_deref()).await;

        let actions: Vec<String> = site.entries(&name).await.into_iter().map(|entry| entry.action).collect();
        let text = format!("{:?} {}", reply.headers, reply.text).replace("%5F", "_");
        let needed = if line.ends_with("/orders/read") { Work } else { Read };
        let may_see = scopes.contains(&needed) && queue != Some("other");
        let mut report =
            |problem: String| self.problems.push(format!("{line} with {scopes:?} on {queue:?}: {problem}"));
        for (marker, audited) in MARKERS.into_iter().filter(|(marker, _)| text.contains(marker)) {
            self.seen.insert(marker);
            // A response may repeat what its request contains.
            if !may_see && !line.contains(marker) {
                report(format!("shows {marker}"));
            } else if may_see && !actions.iter().any(|action| audited.contains(&action.as_str())) {
                report(format!("shows {marker}, but records only {actions:?}"));
            }
        }
        let is_change =
            line.starts_with("POST") && !line.starts_with("POST /mcp") && line != "POST /sign-out";
        let is_success = reply.status < 400
            && !reply.text.contains(r#""isError":true"#)
            && !reply.text.contains(r#""error":{"#);
        if is_change && is_success && actions.iter().all(|action| action.starts_with("view_")) {
            report("is not in the audit log".to_owned());
        }
        if is_success {
            self.succeeded.insert(route.clone());
        }
        reply
    }
}

async fn filled_site() -> Site {
    let site = Site::new().await;
    site.sql(FILL).await;
    let page = async |line| send(&site, line, None).await.text;
    wait_until(LIMIT, "the backlog's analysis", async || {
        page("GET /q/orders").await.contains(r#"id="backlog""#)
    })
    .await;
    wait_until(LIMIT, "the dead letters to be grouped", async || {
        !page("GET /q/orders/dead").await.contains("Grouping dead")
    })
    .await;
    site
}

#[tokio::test]
async fn stored_text_appears_only_where_it_is_allowed_and_audited() {
    let site = filled_site().await;
    let mut results = Results::default();
    let mut requests = tool_calls(&site).await;
    for route in routes(&site).await {
        requests.extend(expand(&route).into_iter().map(|line| (route.clone(), line)));
    }
    let expected: BTreeSet<String> = requests.iter().map(|(route, _)| route.clone()).collect();
    let (changes, views): (Vec<_>, Vec<_>) =
        requests.into_iter().partition(|(route, _)| route.starts_with("POST"));

    let mut shapes: BTreeSet<String> = views.iter().map(|(_, line)| shape(line)).collect();
    let mut views = VecDeque::from(views);
    while let Some(view) = views.pop_front() {
        for caller in CALLERS {
            let page = results.check(&site, &view, caller).await.text;
            let new = links(&page).filter(|link| !link.contains("/other") && shapes.insert(shape(link)));
            views.extend(new.map(|link| (String::new(), link)));
        }
    }
    // Changes start from the same messages, and work for one caller at most.
    for (number, route) in BTreeSet::from_iter(changes.iter().map(|(route, _)| route)).into_iter().enumerate()
    {
        if number > 0 {
            refill(&site).await;
        }
        for change in changes.iter().filter(|change| change.0 == *route) {
            for caller in CALLERS {
                results.check(&site, change, caller).await;
            }
        }
    }

    assert!(results.problems.is_empty(), "{}", results.problems.join("\n"));
    let unreached: Vec<_> = expected.difference(&results.succeeded).collect();
    assert!(unreached.is_empty(), "no request succeeded for {unreached:?}: add one to `variants`");
    assert_eq!(results.seen, MARKERS.map(|(marker, _)| marker).into());
}

async fn refill(site: &Site) {
    let empty = "SELECT vtq.schedule_remove('nightly'), vtq.drop_queue('orders'), vtq.create_queue('orders');
        TRUNCATE vtq._batch, vtq._batch_count, vtq._follow_up, vtq._taken, vtq._result;
        ALTER SEQUENCE vtq._batch_ids RESTART; SELECT setval('vtq._orders_seq', 1, false)";
    site.sql(empty).await;
    site.sql(FILL).await;
}

#[tokio::test]
async fn every_column_for_text_has_a_marker_or_is_public() {
    let site = Site::new().await;
    site.sql(FILL).await;
    let columns = "
        SELECT string_agg(format('SELECT %L AS name, count(*) AS ct FROM %s WHERE %1$I::text LIKE ''%%MK_%%''', attname, attrelid::regclass), ' UNION ALL ')
        FROM pg_attribute JOIN pg_class AS c ON c.oid = attrelid
        WHERE relnamespace = 'vtq'::regnamespace AND relname ~ '^(orders|_orders_removed$)' AND relkind IN ('r', 'p')
            AND atttypid = ANY ('{text,text[],jsonb,json,bytea}'::regtype[])";

    let counts = site.sql(columns).await;
    let unmarked = format!(
        "SELECT string_agg(name, ' ') FROM (SELECT name FROM ({counts}) AS c GROUP BY 1 HAVING sum(ct) = 0) AS u"
    );

    let unmarked = site.sql(&unmarked).await;
    let unknown: Vec<_> = unmarked.split(' ').filter(|name| !PUBLIC_COLUMNS.contains(name)).collect();
    assert!(unknown.is_empty(), "plant a marker in {unknown:?} in markers.sql, or list the column as public");
}
