//! Posts each job to the service of `tests/failures` with reqwest. The outcomes are those of the manual, with a shorter
//! deferral.

use std::env;
use std::time::Duration;

use reqwest::Client;
use serde::{Deserialize, Serialize};
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(Serialize, Deserialize)]
struct Deliver {
    order: u32,
}

impl Job for Deliver {
    const QUEUE: &'static str = "hooks";
    const KIND: Option<&'static str> = None;
    type State = Client;

    async fn run(self, client: &Client, _: Context) -> Result<(), Failure> {
        let request = client.post(env::var("SERVICE_URL")?).body(serde_json::to_vec(&self)?);
        let response = request.send().await?;
        let status = response.status().as_u16();
        let message = format!("status {status}: {}", response.text().await?);
        match status {
            200..300 => Ok(()),
            429 => Err(Failure::defer(Duration::from_secs(5))),
            400 | 410 | 422 => Err(Failure::permanent(message)),
            _ => Err(Failure::new(message)),
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The workspace builds reqwest without a provider, and reqwest needs one even for plain HTTP.
    vtq_connect::install_tls_provider();
    let client = Client::builder().timeout(Duration::from_secs(8)).build()?;
    let vtq = Vtq::connect(&env::var("DATABASE_URL")?).await?;
    let worker =
        Worker::builder(&vtq).job::<Deliver>(client).on_event(|event| eprintln!("{event:?}")).build()?;
    worker.run(vtq::shutdown_signal()).await?;
    Ok(())
}
