//! Sends a thousand orders and handles them: `cargo run --example orders -- postgres://localhost/shop`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use vtq::worker::Capsule;
use vtq::{Context, Failure, Job, SendOptions, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    id: u64,
}

impl Job for Order {
    const QUEUE: &'static str = "orders";
    const KIND: Option<&'static str> = None;
    /// The number of orders handled.
    type State = AtomicUsize;

    async fn run(self, handled: &AtomicUsize, _: Context) -> Result<(), Failure> {
        if self.id.is_multiple_of(100) {
            return Err(Failure::permanent("every hundredth order is invalid"));
        }
        handled.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("pass the database URL as the first argument")?;
    let vtq = Vtq::connect(&url).await?;
    vtq.migrate().await?;
    vtq.create::<Order>().await?;

    let orders: Vec<Order> = (1..=1000).map(|id| Order { id }).collect();
    vtq.enqueue_batch(&orders, &SendOptions::new()).await?;

    let handled = Arc::new(AtomicUsize::new(0));
    let capsule = Capsule::job::<Order>(handled.clone()).concurrency(16);
    let worker = Worker::builder(&vtq).capsule(capsule).once().build()?;
    let stopped = worker.run(std::future::pending()).await?;

    eprintln!("handled {}, {stopped:?}", handled.load(Ordering::Relaxed));
    Ok(())
}
