//! The wish to stop: the first asks a command to stop where it can stop cleanly, the second ends it.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;

use vtq::signals::Signals;

/// How long the step that is under way may take after the first wish.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// How often the user, or whoever started the program, has asked it to stop. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Interrupt(watch::Receiver<u32>);

impl Interrupt {
    /// Starts to listen; from here on no signal that asks for an end kills the process.
    pub(crate) fn listen() -> Self {
        let (sender, receiver) = watch::channel(0);
        // Where signals cannot be caught, they kill as ever: nobody must be told that one came.
        let signals = Signals::catch().ok();
        tokio::spawn(async move {
            if let Some(mut signals) = signals {
                loop {
                    signals.next().await;
                    sender.send_modify(|times| *times += 1);
                }
            }
            std::future::pending::<()>().await;
        });
        Self(receiver)
    }

    /// Leaves the signals to somebody else.
    pub(crate) fn never() -> Self {
        Self(watch::channel(0).1)
    }

    /// Tells whether somebody has asked to stop.
    pub(crate) fn is_requested(&self) -> bool {
        *self.0.borrow() > 0
    }

    /// Waits until somebody has asked this many times.
    pub(crate) async fn requested(&self, times: u32) {
        let mut receiver = self.0.clone();
        if receiver.wait_for(|seen| *seen >= times).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for a step of longer work. Once somebody has asked to stop, it has little time left to come to its end, and is
    /// then given up: `None`.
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
