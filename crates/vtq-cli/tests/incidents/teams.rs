//! The manual's script for Microsoft Teams, with a local receiver.

use serde_json::{Value, json};
use vtq_tests::code_blocks;

use crate::server::Server;
use crate::worker::{Worker, World};

/// The request that Microsoft documents for the trigger "When a Teams webhook request is received".
fn card(paragraphs: [&str; 3]) -> Value {
    let body = paragraphs
        .map(|text| json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text}]}));
    json!({"type": "message", "attachments": [{
        "contentType": "application/vnd.microsoft.card.adaptive",
        "contentUrl": null,
        "content": {"type": "AdaptiveCard", "version": "1.2", "body": body},
    }]})
}

#[tokio::test(flavor = "multi_thread")]
async fn notices_are_posted_as_adaptive_cards_until_the_receiver_accepts_them() {
    let script = code_blocks(include_str!("../../../../docs/manual/dead-letters.md"), "bash").concat();
    let world = World::new().await;
    let notices = r#"SELECT vtq.create_queue('jobs', '{"max_attempts": 1, "on_dead": {"queue": "q", "chat": true}, "on_redrive": {"queue": "q", "chat": true}}');
        SELECT vtq.send('jobs', '1'); SELECT vtq.read('jobs');
        SELECT vtq.fail('jobs', 1, 1, jsonb_build_object('message', E'"Zoë"\n$(id) at db://ann:secret@db ' || repeat('é', 600)));
        SELECT vtq.redrive('jobs', 1)"#;
    world.client.batch_execute(notices).await.unwrap();
    let server = Server::start(|request| {
        let status = if request.body.contains("retried") { "429 Too Many Requests" } else { "202 Accepted" };
        Some((status.into(), String::new()))
    });

    let mut command = world.vtq(&["start", "--queues", "q: 1", "--once", "--exec", &script]);
    Worker::start(command.env("WEBHOOK", server.url())).ended().await;

    let error: String = format!("attempts_exhausted: \"Zoë\"\n$(id) at db://db {}", "é".repeat(600))
        .chars()
        .take(500)
        .collect();
    let requests = server.requests();
    for (request, title) in requests.iter().zip(["Job jobs/1 was dead-lettered", "Job jobs/1 was retried"]) {
        assert_eq!(request.header("content-type"), Some("application/json"));
        assert_eq!(
            serde_json::from_str::<Value>(&request.body).unwrap(),
            card([title, &error, "vtq explain jobs/1"])
        );
    }
    assert_eq!(world.fate(1).await, "done");
    assert!(world.attempt(2).await["error_message"].as_str().unwrap().contains("429"));
}
