//! The signals that ask a program to stop, on Unix.

use std::time::{Duration, Instant};
use std::{io, mem, ptr};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals within this interval count as one. It is shorter than the time between two key presses.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The same for a worker behind a launcher, such as `tsx` or nodemon, which repeats the signals of the terminal.
const RELAY_DEBOUNCE: Duration = Duration::from_millis(500);

/// SIGTERM from supervisors, SIGINT from the terminal, SIGHUP when the terminal is gone.
#[derive(Debug)]
pub struct Signals {
    term: Option<Signal>,
    int: Option<Signal>,
    hup: Option<Signal>,
    usr2: Option<Signal>,
    debounce: Debounce,
}

impl Signals {
    /// Installs handlers for all three signals, so that they no longer end the process.
    pub fn catch() -> io::Result<Self> {
        Ok(Self { hup: catch(SignalKind::hangup())?, ..Self::catch_but_hangup()? })
    }

    /// Like [`catch`](Self::catch), for the worker of a language package. It also catches SIGUSR2, which nodemon sends.
    pub fn catch_relayed() -> io::Result<Self> {
        let debounce = Debounce { interval: RELAY_DEBOUNCE, last: None };
        Ok(Self { usr2: catch(SignalKind::user_defined2())?, debounce, ..Self::catch()? })
    }

    /// Installs handlers for SIGTERM and SIGINT only, since many services use SIGHUP to reload their configuration.
    pub(super) fn catch_but_hangup() -> io::Result<Self> {
        let (term, int) = (catch(SignalKind::terminate())?, catch(SignalKind::interrupt())?);
        Ok(Self { term, int, hup: None, usr2: None, debounce: Debounce { interval: DEBOUNCE, last: None } })
    }

    /// Waits for a signal, and returns its name. Simultaneous signals count as one. Cancel safe.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let name = tokio::select! {
                () = given(&mut self.term) => "SIGTERM",
                () = given(&mut self.int) => "SIGINT",
                () = given(&mut self.hup) => "SIGHUP",
                () = given(&mut self.usr2) => "SIGUSR2",
            };
            if self.debounce.is_new() {
                return name;
            }
        }
    }
}

/// Filters out duplicate signals: `timeout` signals its command, and then the command's whole process group.
#[derive(Debug)]
struct Debounce {
    interval: Duration,
    last: Option<Instant>,
}

impl Debounce {
    /// Records a signal, and returns whether it is a new request.
    fn is_new(&mut self) -> bool {
        let is_new = self.last.is_none_or(|last| last.elapsed() > self.interval);
        if is_new {
            self.last = Some(Instant::now());
        }
        is_new
    }
}

/// Installs a handler for a signal.
///
/// An ignored signal stays ignored, because `nohup` and a shell's `&` rely on that.
pub fn catch(kind: SignalKind) -> io::Result<Option<Signal>> {
    if is_ignored(kind)? { Ok(None) } else { signal(kind).map(Some) }
}

/// Waits for a caught signal. For an ignored signal, it never completes. Cancel safe.
pub async fn given(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// Returns whether this process ignores a signal.
#[expect(unsafe_code, reason = "no safe wrapper reads a signal's action without changing it")]
fn is_ignored(kind: SignalKind) -> io::Result<bool> {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes to `action`.
    let (status, action) = unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        (libc::sigaction(kind.as_raw_value(), ptr::null(), &raw mut action), action)
    };
    if status == 0 { Ok(action.sa_sigaction == libc::SIG_IGN) } else { Err(io::Error::last_os_error()) }
}
