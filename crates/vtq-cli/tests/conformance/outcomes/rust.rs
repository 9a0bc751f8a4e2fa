//! The Rust worker for the table. The test binary runs it when its first argument is [`FLAG`].

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use vtq::{Context, Failure, Job, Vtq, Worker};

use super::job::Ending;

pub(crate) const FLAG: &str = "--rust-outcomes";

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize)]
struct Payload {
    path: PathBuf,
    ending: Ending,
    watches: bool,
}

impl Job for Payload {
    const QUEUE: &'static str = "outcomes";
    const KIND: Option<&'static str> = Some("job");
    type State = ();

    async fn run(self, (): &(), context: Context) -> Result<(), Failure> {
        let note = |event| fs::write(self.path.with_extension(event), "");
        // A check that answers no has no effect.
        context.check_cancelled()?;
        note("started")?;
        while !self.path.with_extension("end").exists() {
            if self.watches && context.clone().cancelled().is_some() {
                note("cancelled")?;
            }
            sleep(Duration::from_millis(20)).await;
        }
        note("ended")?;
        match self.ending {
            Ending::Success => Ok(()),
            Ending::Deferral => Err(Failure::defer(HOUR)),
            Ending::Error => Err(Failure::new("connection reset by peer")),
            Ending::Delay => Err(Failure::new("503 Service Unavailable").retry_after(HOUR)),
            Ending::Crash => panic!("index out of bounds"),
        }
    }
}

/// Takes flags of `vtq start`, in the form `--grace=100ms`.
#[tokio::main]
pub(crate) async fn work(flags: &[String]) -> anyhow::Result<()> {
    let vtq = Vtq::connect_from_env().await?;
    let mut worker = Worker::builder(&vtq).job::<Payload>(());
    for flag in flags {
        let (name, value) = flag.split_once('=').unwrap();
        let duration = Duration::from_millis(value.trim_end_matches("ms").parse()?);
        worker = match name {
            "--drain-timeout" => worker.drain_timeout(duration),
            "--grace" => worker.grace(duration),
            "--heartbeat" => worker.heartbeat(duration),
            _ => anyhow::bail!("unknown flag {name}"),
        };
    }
    worker.build()?.run(vtq::shutdown_signal()).await?;
    Ok(())
}
