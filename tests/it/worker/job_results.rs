//! Jobs that declare their result. The documentation of `JobWithResult` shows that a mismatch does not compile.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use vtq::schedule::Schedule;
use vtq::{Context, ErrorKind, Failure, JobKeys, JobWithResult, QueueOptions, SendOptions};

use super::{Fixture, Running, until};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
enum Count {
    Words(String),
    Texts(Vec<String>),
    /// Completes the job in a transaction.
    Committed {
        sets_result: bool,
    },
    Attempts,
}

impl JobWithResult for Count {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("count");
    type State = ();
    type Output = usize;

    fn send_defaults() -> SendOptions {
        SendOptions::new().max_attempts(2)
    }

    fn job_keys(&self) -> JobKeys {
        JobKeys::new().exclusive(serde_json::to_string(self).unwrap())
    }

    async fn compute(self, (): &(), context: Context) -> Result<usize, Failure> {
        match self {
            Self::Words(text) => Ok(text.split(' ').count()),
            Self::Texts(texts) => {
                let children: Vec<_> = texts.into_iter().map(Self::Words).collect();
                Ok(context.call_for_results("count", &children).await?.iter().sum())
            }
            Self::Committed { sets_result } => {
                if sets_result {
                    context.set_result(&7);
                }
                context
                    .transaction()
                    .await?
                    .done()
                    .await
                    .map_err(|error| Failure::from(error).into_permanent())?;
                Ok(7)
            }
            Self::Attempts if context.attempt() < context.max_attempts() => {
                Err(Failure::new("not yet").retry_after(Duration::ZERO))
            }
            Self::Attempts => Ok(context.attempt().try_into()?),
        }
    }
}

async fn start() -> (Fixture, Running) {
    let f = Fixture::new(QueueOptions::new()).await;
    let worker = f.start_custom(|builder| builder.job::<Count>(()));
    (f, worker)
}

#[tokio::test]
async fn callers_and_parents_get_the_value_that_the_handler_returns() {
    let (f, worker) = start().await;
    let mut client = f.db.client().await;

    let tx = client.transaction().await.unwrap();
    let id = f.vtq.on(&tx).enqueue(&Count::Words("a job queue".into())).await.unwrap();
    tx.commit().await.unwrap();
    let words = f.vtq.wait_for_result::<Count>(id, MINUTE).await.unwrap();
    let texts = f.vtq.call_for_result(&Count::Texts(vec!["a b".into(), "c d".into()]), MINUTE).await.unwrap();
    let attempts = f.vtq.call_for_result(&Count::Attempts, MINUTE).await.unwrap();

    assert_eq!((words, texts, attempts), (3, 4, 2));
    worker.stop().await;
}

#[tokio::test]
async fn transaction_cannot_complete_the_job_without_its_result() {
    let (f, worker) = start().await;

    let with = f.vtq.call_for_result(&Count::Committed { sets_result: true }, MINUTE).await;
    let without = f.vtq.call_for_result(&Count::Committed { sets_result: false }, MINUTE).await;

    assert_eq!((with.unwrap(), without.unwrap_err().kind()), (7, ErrorKind::Refused));
    let error = f.text("SELECT max(error_message) FROM vtq.q_attempts").await;
    assert!(error.ends_with("call `Context::set_result` first"), "{error}");
    worker.stop().await;
}

#[tokio::test]
async fn scheduled_job_has_its_options_and_keeps_no_result() {
    let f = Fixture::new(QueueOptions::new()).await;

    f.vtq.schedule_add(&Schedule::job("count", "0 3 1 1 *", &Count::Attempts).unwrap()).await.unwrap();
    f.vtq.schedule_run("count").await.unwrap();

    let stored = "SELECT concat_ws(' ', headers ->> 'vtq_kind', max_attempts, exclusive_key, headers -> 'vtq_result') FROM vtq.q";
    assert_eq!(f.text(stored).await, r#"count 2 "Attempts""#);
}

#[derive(Serialize, Deserialize)]
struct Price {}

impl JobWithResult for Price {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("price");
    type State = Semaphore;
    type Output = u32;

    fn job_keys(&self) -> JobKeys {
        JobKeys::new().unique("price")
    }

    async fn compute(self, gate: &Semaphore, _: Context) -> Result<u32, Failure> {
        let _permit = gate.acquire().await?;
        Ok(1999)
    }
}

#[tokio::test]
async fn caller_gets_the_result_of_a_running_job_with_its_unique_key() {
    let f = Fixture::new(QueueOptions::new()).await;
    let gate = Arc::new(Semaphore::new(0));
    let worker = f.start_custom(|builder| builder.job::<Price>(gate.clone()));
    f.number(r#"SELECT vtq.send('q', '{}', '{"vtq_kind": "price"}', unique_key => 'price')"#).await;
    until("the read", async || f.number("SELECT sum(read_ct) FROM vtq.q").await == 1).await;

    let id = f.vtq.enqueue(&Price {}).await.unwrap();
    gate.add_permits(1);

    assert_eq!((id, f.vtq.wait_for_result::<Price>(id, MINUTE).await.unwrap()), (1, 1999));
    worker.stop().await;
}

#[derive(Serialize, Deserialize)]
struct Declined {}

impl JobWithResult for Declined {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("declined");
    type State = ();
    type Output = ();

    async fn compute(self, (): &(), _: Context) -> Result<(), Failure> {
        Err(Failure::permanent("card 4242 is blocked").class("BankError").code("card_declined"))
    }
}

#[tokio::test]
async fn error_of_a_call_shows_the_class_and_the_code_and_only_its_accessor_the_message() {
    let f = Fixture::new(QueueOptions::new()).await;
    let worker = f.start_custom(|builder| builder.job::<Declined>(()));

    let error = f.vtq.call_for_result(&Declined {}, MINUTE).await.unwrap_err();

    assert!(
        error.to_string().ends_with(r#"dead, error class "BankError", error code "card_declined""#),
        "{error}"
    );
    assert!(!format!("{error:?}").contains("4242"), "{error:?}");
    assert_eq!(error.job_message(), Some("card 4242 is blocked"));
    worker.stop().await;
}
