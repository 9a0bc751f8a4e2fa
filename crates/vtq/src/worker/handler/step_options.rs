//! The options of checkpoints and of child jobs.

use std::time::Duration;

use crate::queue::backoff::Backoff;

/// The options of [`Context::step_with`](crate::Context::step_with) and its variants.
///
/// # Examples
/// ```
/// use vtq::steps::StepOptions;
///
/// # async fn example(context: vtq::Context) -> Result<(), vtq::Failure> {
/// # let (ship, refund) = (async || Ok(()), async || Ok(()));
/// match context.checkpoint_with("ship", &StepOptions::new().attempts(3), ship).await {
///     Err(error) if error.failed_step().is_some() => context.checkpoint("refund", refund).await,
///     other => other,
/// }
/// # }
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct StepOptions {
    pub(super) attempts: Option<u16>,
    pub(super) backoff: Option<Backoff>,
    pub(super) saves_failure: Option<bool>,
}

impl StepOptions {
    /// Creates the options of a plain [`step`](crate::Context::step).
    pub fn new() -> Self {
        Self::default()
    }

    /// Calls the function up to this many times, from 1 to 32767, without using the job's attempts.
    ///
    /// An error or a panic fails a try, and the job is suspended between the tries. The handler sees only the final
    /// failure, which is saved first. It is permanent, and has a [`failed_step`](crate::Failure::failed_step). NUL in a
    /// string of the value becomes U+FFFD.
    pub fn attempts(mut self, attempts: u16) -> Self {
        self.attempts = Some(attempts);
        self
    }

    /// Sets the delay between the tries of a step with [`attempts`](Self::attempts). Unset fields come from the job.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = Some(backoff);
        self
    }

    /// With `false`, every delivery calls the function until it has succeeded, even if the handler has continued after
    /// its failure. Use that for polls, and never for a step that you compensate for.
    pub fn save_failure(mut self, is_saved: bool) -> Self {
        self.saves_failure = Some(is_saved);
        self
    }

    /// Says what is wrong with the options, in words that follow the name of the step.
    pub(super) fn problem(&self) -> Option<String> {
        match self.attempts {
            Some(attempts @ (0 | 32_768..)) => {
                Some(format!("has {attempts} attempts, but must have 1 to 32767"))
            }
            Some(_) if self.saves_failure == Some(false) => {
                Some("has attempts, so its final failure is saved: remove save_failure".to_owned())
            }
            None if self.backoff.is_some() => Some("has a backoff, which needs attempts".to_owned()),
            _ => None,
        }
    }
}

/// The options of [`Context::call_with`](crate::Context::call_with).
#[derive(Debug, Clone)]
#[must_use]
pub struct CallOptions {
    pub(crate) timeout: Duration,
    pub(crate) on_timeout: OnTimeout,
}

/// What happens to unfinished child jobs when the wait for them times out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnTimeout {
    /// They continue.
    #[default]
    Continue,
    /// They are cancelled before the handler sees the timeout. A running child can still have its effect.
    Cancel,
}

impl Default for CallOptions {
    fn default() -> Self {
        // The default of `vtq.suspend`.
        Self { timeout: Duration::from_secs(7 * 86_400), on_timeout: OnTimeout::default() }
    }
}

impl CallOptions {
    /// Creates the options of a plain [`call`](crate::Context::call).
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how long the job waits for its children. The default is 7 days.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets what happens to the children after the timeout.
    pub fn on_timeout(mut self, action: OnTimeout) -> Self {
        self.on_timeout = action;
        self
    }
}
