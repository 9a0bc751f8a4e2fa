//! The jobs of `tests/bystanders/handlers/pipe.sh` for a Rust worker. The argument is the number of slots for each queue.

use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::time::UNIX_EPOCH;

use serde::Deserialize;
use tokio::process::Command;
use vtq::worker::{Capsule, WakeUp, Worker, json};
use vtq::{Context, Failure, Vtq};

#[derive(Deserialize)]
struct Job {
    name: String,
}

async fn run(job: Job, _: Context) -> Result<(), Failure> {
    let line = format!("{} {} {}\n", job.name, env::var("APP_WORKER")?, UNIX_EPOCH.elapsed()?.as_secs_f64());
    OpenOptions::new().append(true).open("starts")?.write_all(line.as_bytes())?;
    if !job.name.starts_with("short-") {
        Command::new("flock").args(["--shared", "hold", "true"]).kill_on_drop(true).status().await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let slots = env::args().nth(1).ok_or("the number of slots is missing")?.parse()?;
    let vtq = Vtq::connect(&env::var("DATABASE_URL")?).await?;
    let listener = Vtq::connect(&env::var("VTQ_LISTEN_URL")?).await?;
    let worker = Worker::builder(&vtq)
        .capsule(Capsule::new(["busy"], json(run)).concurrency(slots))
        .capsule(Capsule::new(["quiet"], json(run)).concurrency(slots))
        .wake_up(WakeUp::ListenAt(listener))
        .on_event(|event| eprintln!("{event:?}"))
        .build()?;
    worker.run(std::future::pending()).await?;
    Ok(())
}
