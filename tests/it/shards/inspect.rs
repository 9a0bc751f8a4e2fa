//! Operators see one queue.

use axum::body::{Body, to_bytes};
use axum::http::Request;
use tower::ServiceExt;
use vtq::admin::{Became, MessageFilter, RedriveFilter, Severity, Undo};
use vtq::{ConnectOptions, ErrorKind, MessageId, ReadOptions, Vtq};
use vtq_web::Page;

use super::Shards;

/// Two shards on which six messages have died by turns, and their ids in that order.
async fn with_dead_letters() -> (Shards, Vec<MessageId>) {
    let (shards, mut ids) = (Shards::joined(2).await, Vec::new());
    for shard in [0, 1].repeat(3) {
        ids.push(shards.sql(shard, "SELECT vtq.send('q', '1')").await.parse().unwrap());
        shards.kill_all(shard).await;
    }
    (shards, ids)
}

async fn page(vtq: &Vtq, path: &str) -> String {
    let request = Request::get(path).header("host", "localhost").body(Body::empty()).unwrap();
    let response = Page::new(vtq).router().oneshot(request).await.unwrap();
    assert_eq!(response.status(), 200, "{path}");
    String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap()
}

#[tokio::test]
async fn dead_letters_and_causes_of_all_shards_are_merged() {
    let (shards, ids) = with_dead_letters().await;

    let first = shards.queue.dlq_list(4, None).await.unwrap();
    let rest = shards.queue.dlq_list(4, Some((first[3].dead_lettered_at, first[3].id))).await.unwrap();

    assert_eq!(first.iter().chain(&rest).rev().map(|letter| letter.id).collect::<Vec<_>>(), ids);
    let causes = shards.queue.dlq_causes(&RedriveFilter::new(), 9).await.unwrap();
    assert_eq!(causes.iter().map(|cause| cause.letters).collect::<Vec<_>>(), [6]);
    let outcomes = shards.queue.outcomes(&ids).await.unwrap();
    assert_eq!(outcomes.iter().map(|one| one.became).collect::<Vec<_>>(), [Became::Dead; 6]);
}

#[tokio::test]
async fn batches_cover_all_shards_as_one_operation() {
    let (shards, _) = with_dead_letters().await;
    let queue = &shards.queue;
    for moved in [4, 2, 0] {
        assert_eq!(queue.redrive_all(4, &RedriveFilter::new()).await.unwrap(), moved);
    }

    let (act, mut after) = (Undo::Together(shards.vtq.now().await.unwrap()), None);
    for cancelled in [2, 1, 2, 1, 0] {
        let batch = queue.cancel_all(&MessageFilter::new(), 2, after, act).await.unwrap();
        assert_eq!((batch.done, batch.last.is_some()), (cancelled, cancelled > 0));
        after = batch.last;
    }

    let acts = queue.acts().await.unwrap();
    assert_eq!(acts.iter().map(|act| act.messages).collect::<Vec<_>>(), [6]);
    assert_eq!(queue.undo(acts[0].id, 99).await.unwrap().moved, 6);
}

#[tokio::test]
async fn single_database_calls_are_rejected_and_doctor_reports_nothing() {
    let shards = Shards::joined(2).await;

    assert_eq!(shards.queue.read(&ReadOptions::new()).await.unwrap_err().kind(), ErrorKind::Refused);
    assert_eq!(shards.vtq.dedicated().await.unwrap_err().kind(), ErrorKind::Refused);
    let found = shards.vtq.doctor(&[]).await.unwrap();
    let is_ours = |object: &str| object.contains("vtq") || object.contains("queue");
    assert!(!found.iter().any(|one| one.severity > Severity::Note && is_ours(&one.object)), "{found:?}");
}

#[tokio::test]
async fn web_ui_shows_one_queue_and_names_the_shard_that_is_not_counted() {
    let (shards, ids) = with_dead_letters().await;

    for (path, says) in [("/q/q".to_owned(), "6 dead letters"), (format!("/q/q/{}", ids[1]), "Broken")] {
        let text = page(&shards.vtq, &path).await;
        assert!(text.contains(says), "{text}");
    }
    for path in ["/", "/q/q/dead", "/q/q/messages", "/workers", "/schedules", "/metrics"] {
        page(&shards.vtq, path).await;
    }

    let no_server = tempfile::tempdir().unwrap();
    let away = ConnectOptions::from_env()
        .unwrap()
        .param("host", no_server.path().to_str().unwrap())
        .unwrap()
        .lazy()
        .unwrap();
    let text = page(&Vtq::sharded([shards.vtq.shards()[0].clone(), away]).unwrap(), "/").await;
    assert!(text.contains("Shard 1: the database is unavailable"), "{text}");
}

#[tokio::test]
async fn doctor_reports_an_unavailable_shard_until_its_url_is_corrected() {
    let shards = Shards::joined(2).await;
    let no_server = tempfile::tempdir().unwrap();
    let options =
        ConnectOptions::from_env().unwrap().param("host", no_server.path().to_str().unwrap()).unwrap();
    let wrong = Vtq::sharded([shards.vtq.shards()[0].clone(), options.lazy().unwrap()]).unwrap();
    let is_reported =
        async |vtq: &Vtq| vtq.doctor(&[]).await.unwrap().iter().any(|one| one.code == "shard.unavailable");

    assert!(is_reported(&wrong).await);
    assert!(!is_reported(&shards.vtq).await);
}
