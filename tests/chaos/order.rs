//! The jobs of `steps.rs`: an order, and its two parcels.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vtq::worker::Transaction;
use vtq::{Context, Failure, Job, Message};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Shop {
    Order(i32),
    Parcel(i32),
}

impl Job for Shop {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = None;
    type State = Message;

    async fn run(self, message: &Message, context: Context) -> Result<(), Failure> {
        let headers: Value = message.headers.as_deref().map_or(Ok(Value::Null), |text| text.get().parse())?;
        let dies = |n: i32, every: i32| n % every == 0 && headers["vtq_redrives"].is_null();
        let n = match self {
            Self::Order(n) => n,
            Self::Parcel(n) if dies(n, 41) => return Err(Failure::permanent("meant to die")),
            Self::Parcel(n) => {
                context.set_result(&n);
                return Ok(());
            }
        };
        let charge = || async {
            let tx = context.transaction().await?;
            let id = record(&tx, n, "charge", message, Value::Null).await?;
            tx.commit().await?;
            Ok::<_, Failure>(id)
        };
        let payment = context.step("charge", charge).await?;
        if dies(n, 17) {
            return Err(Failure::permanent("meant to die"));
        } else if n % 7 == 0 && message.lease.read_ct == 1 {
            return Err(Failure::new("the first delivery fails").retry_after(Duration::from_millis(50)));
        }
        context.sleep("cool off", Duration::from_millis(n as u64 % 300)).await?;
        let approval: i32 = context.wait("approved", Duration::from_secs(86_400)).await?;
        let labels: Vec<i32> =
            context.call("labels", &[Self::Parcel(2 * n), Self::Parcel(2 * n + 1)]).await?;
        let seen = json!([payment, approval, labels]);
        let receipt = async |tx: &Transaction| record(tx, n, "receipt", message, seen).await;
        context.step_in_transaction("receipt", receipt).await.map(drop)
    }
}

async fn record(
    tx: &Transaction,
    n: i32,
    step: &str,
    message: &Message,
    seen: Value,
) -> Result<i64, Failure> {
    let insert = "INSERT INTO effect (n, step, read_at, seen) VALUES ($1, $2, $3, $4) RETURNING id";
    Ok(tx.query_one(insert, &[&n, &step, &message.last_read_at, &seen]).await?.get(0))
}
