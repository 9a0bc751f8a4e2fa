//! An error that happens to be JSON is stored completely, whichever way it reaches vtq.

use serde_json::json;

use crate::server::Server;
use crate::worker::{Worker, World};

const ERROR: &str = r#"{"errors":["email is taken"],"message":"Validation failed"}"#;

async fn world_with_message() -> (World, i64) {
    let world = World::with_options(r#"{"backoff": {"kind": "fixed", "base": 3600}}"#).await;
    let id = world.send("1").await;
    (world, id)
}

fn pipe_handler(reply: &serde_json::Value) -> String {
    format!("while read -r line; do printf '%s\\n' '{reply}'; done")
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_store_json_text_as_given() {
    let server = Server::start(|_| Some(("500 Internal Server Error".into(), ERROR.into())));
    let handlers = [
        ["--url".to_owned(), server.url()],
        ["--exec".to_owned(), format!("echo '{ERROR}' >&2; exit 1")],
        ["--pipe".to_owned(), pipe_handler(&json!({"outcome": "retry", "error": ERROR}))],
        ["--pipe".to_owned(), pipe_handler(&json!({"outcome": "permanent", "error": ERROR}))],
    ];
    let (world, mut id) = world_with_message().await;

    for [flag, value] in handlers {
        world.once(&[&flag, &value]).await;

        assert_eq!(world.attempt(id).await["error_message"], ERROR, "{flag} {value}");
        id = world.send("1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_fields_of_a_reply_error_are_kept_in_the_detail() {
    let (world, id) = world_with_message().await;
    let error: serde_json::Value = serde_json::from_str(ERROR).unwrap();

    world.once(&["--pipe", &pipe_handler(&json!({"outcome": "retry", "error": error}))]).await;

    let attempt = world.attempt(id).await;
    assert_eq!(attempt["error_message"], "Validation failed");
    assert_eq!(attempt["error_detail"], ERROR);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fail_command_stores_json_text_as_given() {
    let (world, id) = world_with_message().await;
    world.client.batch_execute("SELECT vtq.read('q')").await.unwrap();

    let ended =
        Worker::start(&mut world.vtq(&["fail", &format!("q/{id}:1"), "--error", ERROR])).ended().await;

    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(world.attempt(id).await["error_message"], ERROR);
}

#[tokio::test(flavor = "multi_thread")]
async fn standard_output_is_the_error_only_if_standard_error_is_empty() {
    let (world, mut id) = world_with_message().await;

    for flag in ["--exec", "--pipe"] {
        for (to_stderr, expected) in [("", "card declined"), ("echo no such card >&2;", "no such card")] {
            world.once(&[flag, &format!("read -r line; echo card declined; {to_stderr} exit 255")]).await;

            assert_eq!(world.attempt(id).await["error_message"], expected, "{flag}");
            id = world.send("1").await;
        }
    }
}
