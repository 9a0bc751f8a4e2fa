//! The Rust side of `tests/benchmarks/sweep.py`. It reads one call per line, and answers with the seconds or with null.

use std::error::Error;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Map, Value, from_value};
use vtq::admin::{MessageFilter, RedriveFilter, Undo};
use vtq::batch::Batch;
use vtq::{KIND_HEADER, OnConflict, Outgoing, QueueName, SendOptions, Vtq};

const MAX_QTY: u16 = 10_000;

#[derive(Deserialize)]
struct Call {
    operation: String,
    options: Map<String, Value>,
    own: Option<String>,
    payloads: Vec<Value>,
    values: Vec<Value>,
}

impl Call {
    fn options(&self) -> Result<SendOptions, Box<dyn Error>> {
        let mut options = SendOptions::new().header(KIND_HEADER, "order");
        for (name, value) in self.options.clone() {
            let duration = Duration::from_secs(value.as_u64().unwrap_or_default());
            options = match name.as_str() {
                "headers" => options.headers(from_value(value)?).header(KIND_HEADER, "order"),
                "delay" => options.delay(duration),
                "visible_at" => options.visible_at(from_value::<String>(value)?.parse()?),
                "priority" => options.priority(from_value(value)?),
                "max_attempts" => options.max_attempts(from_value(value)?),
                "backoff" => options.backoff_json(value),
                "timeout" => options.timeout(duration),
                "expires_at" => options.expires_at(from_value::<String>(value)?.parse()?),
                "retry_until" => options.retry_until(from_value::<String>(value)?.parse()?),
                "keep_result" => options.keep_result(duration),
                "unique_for" => options.unique_for(duration),
                "on_conflict" => options.on_conflict(OnConflict::Replace),
                "max_wait" => options.max_wait(duration),
                _ => return Err(format!("unknown option {name}").into()),
            };
        }
        Ok(options)
    }

    fn messages(&self) -> vtq::Result<Vec<Outgoing>> {
        let message = |(payload, value): (&Value, &Value)| {
            let (message, key) = (Outgoing::new(payload)?, value.as_str().unwrap_or_default());
            Ok(match self.own.as_deref() {
                Some("unique_key") => message.unique_key(key),
                Some("group_key") => message.group_key(key),
                Some("exclusive_key") => message.exclusive_key(key),
                _ => message,
            })
        };
        self.payloads.iter().zip(&self.values).map(message).collect()
    }

    async fn time(&self, vtq: &Vtq) -> Result<Option<f64>, Box<dyn Error>> {
        let (queue, others) = (vtq.queue("orders")?, QueueName::new("others")?);
        let (all, dead) = (MessageFilter::new(), RedriveFilter::new());
        let began = Instant::now();
        match self.operation.as_str() {
            "send" if self.own.as_deref() == Some("delay") => return Ok(None),
            "send" => _ = queue.send_batch(&self.messages()?, &self.options()?).await?,
            "fan_out" => _ = queue.fan_out(&self.messages()?, &Batch::new()).await?,
            "publish" => _ = vtq.publish_batch("order", &self.messages()?, &SendOptions::new()).await?,
            "cancel" => _ = queue.cancel_all(&all, MAX_QTY, None, Undo::Alone).await?,
            "run_now" => _ = queue.run_now_all(&all, MAX_QTY, None).await?,
            "move" => _ = queue.move_all(&others, &all, MAX_QTY, None, Undo::Alone).await?,
            "redrive" => _ = queue.redrive_all(MAX_QTY, &dead).await?,
            "dlq_purge" => _ = queue.dlq_purge_all(&dead, MAX_QTY, Undo::Alone).await?,
            "archive_purge" => _ = queue.archive_purge(&all, MAX_QTY, None).await?,
            other => return Err(format!("unknown operation {other}").into()),
        }
        Ok(Some(began.elapsed().as_secs_f64()))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let vtq = Vtq::connect_from_env().await?;
    for line in io::stdin().lines() {
        let call: Call = serde_json::from_str(&line?)?;
        writeln!(io::stdout(), "{}", Value::from(call.time(&vtq).await?))?;
    }
    Ok(())
}
