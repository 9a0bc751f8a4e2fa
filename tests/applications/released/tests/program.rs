use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use vtq::on::SqlxConnection;
use vtq::{Context, Failure, Job, Outgoing, Queue, SendOptions, Vtq, Worker};

const AMOUNT: &str = "123456789012345678901234567890.10";
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Serialize, Deserialize)]
struct Pay {
    amount: Value,
}

impl Job for Pay {
    const QUEUE: &'static str = "payments";
    type State = ();

    async fn run(self, (): &(), context: Context) -> Result<(), Failure> {
        let amount = context.step("book", || async { Ok::<_, std::io::Error>(self.amount) }).await?;
        let approver: String = context.wait("approved", DAY).await?;
        context.set_result(&(amount, approver));
        Ok(())
    }
}

async fn send<C: SqlxConnection>(queue: &Queue, connection: &mut C, job: &Pay) -> vtq::Result<i64> {
    queue.on_sqlx(connection).send_with(&Outgoing::new(job)?, &SendOptions::new().keep_result(DAY)).await
}

#[tokio::test]
async fn value_keeps_its_digits_through_a_job_with_steps() -> Result<(), Box<dyn std::error::Error>> {
    let postgres = vtq_dev::Cluster::builder().fetch_if_missing().start()?;
    let vtq = Vtq::connect(&postgres.url()).await?;
    vtq.migrate().await?;
    vtq.create::<Pay>().await?;
    let queue = vtq.queue(Pay::QUEUE)?;
    let work =
        async || Worker::builder(&vtq).job::<Pay>(()).once().build()?.run(std::future::pending()).await;

    let mut tx = sqlx::PgPool::connect(&postgres.url()).await?.begin().await?;
    let id = send(&queue, &mut *tx, &Pay { amount: AMOUNT.parse()? }).await?;
    tx.commit().await?;
    assert_eq!(work().await?.done, 0);
    queue.signal(id, "approved", "ann").await?;
    assert_eq!(work().await?.done, 1);

    let result: Value = queue.wait_for_result(id, DAY).await?.value()?;
    assert_eq!(result.to_string(), format!(r#"[{AMOUNT},"ann"]"#));
    Ok(())
}

#[test]
#[allow(deprecated)]
fn rustls_has_ring_and_tls_1_2() {
    rustls::ClientConfig::builder_with_protocol_versions(&[&rustls::version::TLS12]);
    rustls::crypto::ring::default_provider();
}
