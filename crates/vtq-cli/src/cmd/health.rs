//! `vtq health`: probes a local worker or web UI.

use std::time::Duration;

use anyhow::Context;

use crate::args::serve::HealthArgs;
use crate::exit::Exit;
use crate::output::Output;
use crate::runner::url;

/// The timeout of the probe.
const LIMIT: Duration = Duration::from_secs(5);

pub(super) async fn run(output: Output, args: &HealthArgs) -> anyhow::Result<Exit> {
    let path = if args.live { "livez" } else { "readyz" };
    // A wildcard address is reached over loopback.
    let address = match args.http.ip().is_unspecified() {
        true => format!("127.0.0.1:{}", args.http.port()),
        false => args.http.to_string(),
    };
    let url = format!("http://{address}/{path}");
    let client = url::client(true).no_proxy().timeout(LIMIT).build();
    let client = client.context("cannot set up the HTTP client")?;
    let answer = match client.get(&url).send().await {
        Ok(answer) => answer,
        Err(error) => {
            output.remark(&match error.is_timeout() {
                true => format!("{url} is not responding"),
                false => format!("cannot connect to {url}: start the worker with --http {address}"),
            });
            return Ok(Exit::Nothing);
        }
    };
    let is_well = answer.status().is_success();
    let says = answer.text().await.unwrap_or_default();
    output.remark(says.trim_end());
    Ok(if is_well { Exit::Done } else { Exit::Nothing })
}
