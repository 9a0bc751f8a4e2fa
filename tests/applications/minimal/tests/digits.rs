//! JSON without serde_json's `arbitrary_precision`.

use axum::body::{Body, to_bytes};
use axum::http::Request;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tower::ServiceExt;
use vtq::admin::{MessageFilter, RedriveFilter, RedriveOptions, Undo};
use vtq::{
    Context, Failure, Job, Outgoing, Queue, QueueOptions, ReadOptions, Reason, SendOptions, Vtq, Worker,
};
use vtq_dev::Cluster;

const EXACT: &str = "123456789012345678901234567890.10";
/// As a float, this is equal to `EXACT`.
const NEAR: &str = "123456789012345678901234567891.10";

async fn queue() -> (Cluster, Vtq, Queue) {
    let cluster = Cluster::builder().fetch_if_missing().start().unwrap();
    let vtq = Vtq::connect(&cluster.url()).await.unwrap();
    vtq.migrate().await.unwrap();
    let queue = vtq.queue("q").unwrap();
    queue.create(&QueueOptions::new()).await.unwrap();
    (cluster, vtq, queue)
}

fn object(key: &str, number: &str) -> Box<RawValue> {
    RawValue::from_string(format!(r#"{{"{key}": {number}}}"#)).unwrap()
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Resize {
    Scale { factor: f64 },
}

impl Job for Resize {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = None;
    type State = ();

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[tokio::test]
async fn float_in_a_tagged_enum_is_decoded() {
    let (_cluster, vtq, _) = queue().await;
    vtq.enqueue(&Resize::Scale { factor: 0.5 }).await.unwrap();

    let worker = Worker::builder(&vtq).job::<Resize>(()).once().build().unwrap();

    assert_eq!(worker.run(std::future::pending()).await.unwrap().done, 1);
}

#[tokio::test]
async fn move_export_import_and_patched_retry_keep_the_digits() {
    let (_cluster, vtq, queue) = queue().await;
    let [moved, imported] = ["moved", "imported"].map(|name| vtq.queue(name).unwrap());
    for target in [&moved, &imported] {
        target.create(&QueueOptions::new()).await.unwrap();
    }
    for number in [EXACT, NEAR] {
        let message =
            Outgoing::new(&object("a", number)).unwrap().headers_json(&object("h", number)).unwrap();
        queue.send_with(&message, &SendOptions::new()).await.unwrap();
    }

    let filter = MessageFilter::new().message_holds_json(&object("a", EXACT));
    queue.move_all(moved.name(), &filter, 10, None, Undo::Never).await.unwrap();
    let [message] = &moved.read(&ReadOptions::new()).await.unwrap()[..] else {
        panic!("one message has moved")
    };
    let _ = moved.dead_letter(message.lease, Reason::ByOperator, None).await.unwrap();
    let filter = RedriveFilter::new().message_holds_json(&object("a", EXACT));
    let exported = moved.dlq_export(&filter, 10, None).await.unwrap();
    imported.dlq_import(&[Outgoing::new(&exported[0].json).unwrap()]).await.unwrap();
    imported.redrive_with(10, &filter, &RedriveOptions::new().patch_json(&object("b", NEAR))).await.unwrap();

    let retried = imported.peek(1).await.unwrap().remove(0);
    assert_eq!(retried.body.get(), format!(r#"{{"a": {EXACT}, "b": {NEAR}}}"#));
    assert_eq!(retried.header::<Box<RawValue>>("h").unwrap().unwrap().get(), EXACT);
    assert_eq!(queue.count(&MessageFilter::new()).await.unwrap(), 1);
}

#[tokio::test]
async fn http_api_and_web_ui_keep_the_digits() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let (_cluster, vtq, queue) = queue().await;
    let token = vtq.create_token("shop", &[vtq::admin::Scope::Send], None).await.unwrap();
    let router =
        vtq_web::Page::new(&vtq).token(TOKEN, vtq_web::Rights { may_read: true, may_act: true }).router();
    let call = async |method: &str, path: &str, token: &str, body: String| {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .header("authorization", format!("Bearer {token}"))
            .header("content-type", "application/json")
            .header("idempotency-key", "order 7");
        let response = router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8(to_bytes(response.into_body(), usize::MAX).await.unwrap().into()).unwrap())
    };

    for (number, expected) in [(EXACT, 201), (EXACT, 200), (NEAR, 422)] {
        let body = format!(r#"{{"payload": {{"a": {number}}}, "headers": {{"h": {number}}}}}"#);
        let (status, text) = call("POST", "/api/v1/queues/q/messages", &token, body).await;
        assert_eq!(status, expected, "{text}");
    }

    let stored = queue.peek(1).await.unwrap().remove(0);
    assert_eq!(stored.header::<Box<RawValue>>("h").unwrap().unwrap().get(), EXACT);
    let (_, page) = call("GET", "/q/q/1?message=show", TOKEN, String::new()).await;
    assert!(page.contains(&format!("&quot;a&quot;: {EXACT}")), "{page}");
    for (number, is_found) in [(EXACT, true), (NEAR, false)] {
        let path = format!("/q/q/messages?message=%7B%22a%22:{number}%7D");
        let (_, page) = call("GET", &path, TOKEN, String::new()).await;
        assert_eq!(page.contains(r#"href="/q/q/1""#), is_found, "{page}");
    }
}
