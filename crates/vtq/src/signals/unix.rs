//! The signals that ask a program to stop, on Unix.

use std::time::{Duration, Instant};
use std::{fs, io};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that come this soon after one another are one wish: shorter than between two that somebody types.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// SIGTERM from supervisors, SIGINT from the terminal, SIGHUP when the terminal is gone.
#[derive(Debug)]
pub struct Signals {
    term: Option<Signal>,
    int: Option<Signal>,
    hup: Option<Signal>,
    debounce: Debounce,
}

impl Signals {
    /// From here on none of them ends the process by itself.
    pub fn catch() -> io::Result<Self> {
        Ok(Self { hup: catch(SignalKind::hangup())?, ..Self::catch_but_hangup()? })
    }

    /// SIGHUP is left alone: to many services it says that they are to read their configuration again.
    pub(super) fn catch_but_hangup() -> io::Result<Self> {
        let (term, int) = (catch(SignalKind::terminate())?, catch(SignalKind::interrupt())?);
        Ok(Self { term, int, hup: None, debounce: Debounce::default() })
    }

    /// Waits for one, and names it. Several at once are one. Cancel safe.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let name = tokio::select! {
                () = given(&mut self.term) => "SIGTERM",
                () = given(&mut self.int) => "SIGINT",
                () = given(&mut self.hup) => "SIGHUP",
            };
            if self.debounce.is_new() {
                return name;
            }
        }
    }
}

/// Tells a wish from its echo: `timeout` signals its command and then the whole group, which the command is in.
#[derive(Debug, Default)]
struct Debounce(Option<Instant>);

impl Debounce {
    /// Takes note of a signal, and tells whether it is a wish of its own.
    fn is_new(&mut self) -> bool {
        let is_new = self.0.is_none_or(|last| last.elapsed() > DEBOUNCE);
        if is_new {
            self.0 = Some(Instant::now());
        }
        is_new
    }
}

/// Catches a signal from here on.
///
/// One that is ignored stays so: that is how `nohup` and a shell's `&` say that it is not meant for us.
pub fn catch(kind: SignalKind) -> io::Result<Option<Signal>> {
    let is_ignored = ignored() & (1 << (kind.as_raw_value() - 1)) != 0;
    if is_ignored { Ok(None) } else { signal(kind).map(Some) }
}

/// Waits for a signal that was caught; for one that is ignored, for ever. Cancel safe.
pub async fn given(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// The set of signals that this process was started to ignore; where there is no /proc, none.
fn ignored() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}
