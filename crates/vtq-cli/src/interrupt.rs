//! Counts termination signals. The first asks a command to stop cleanly, and the second aborts it.

use std::time::Duration;

use tokio::sync::watch;

use vtq::signals::Signals;

/// How long the current step may continue after the first signal.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The number of termination signals received. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Interrupt(watch::Receiver<u32>);

impl Interrupt {
    /// Installs the signal handlers. From then on, termination signals do not kill the process.
    pub(crate) fn listen() -> Self {
        // If the handlers cannot be installed, signals keep their default action and none is counted.
        let Ok(mut signals) = Signals::catch() else { return Self::never() };
        let (sender, receiver) = watch::channel(0);
        tokio::spawn(async move {
            loop {
                signals.next().await;
                sender.send_modify(|times| *times += 1);
            }
        });
        Self(receiver)
    }

    /// Returns a handle that never fires, for commands that handle signals themselves.
    pub(crate) fn never() -> Self {
        Self(watch::channel(0).1)
    }

    /// Tells whether a signal has arrived.
    pub(crate) fn is_requested(&self) -> bool {
        *self.0.borrow() > 0
    }

    /// Waits until this many signals have arrived.
    pub(crate) async fn requested(&self, times: u32) {
        let mut receiver = self.0.clone();
        if receiver.wait_for(|seen| *seen >= times).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Awaits `step`. Returns `None` if it does not finish within the grace period after a signal.
    pub(crate) async fn with_grace<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        let too_late = async {
            self.requested(1).await;
            tokio::time::sleep(GRACE_PERIOD).await;
        };
        tokio::select! {
            ended = step => Some(ended),
            () = too_late => None,
        }
    }
}
