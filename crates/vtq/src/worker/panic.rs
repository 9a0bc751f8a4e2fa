//! Catches the panics of handlers, with their locations.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Once;
use std::task::Poll;

use crate::failure::Failure;
use crate::worker::handler::outcome::panic_text;

thread_local! {
    /// The file and line of this thread's last panic. The payload of a panic has no location.
    static LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

#[derive(Debug, Clone)]
pub(crate) struct Panic {
    text: String,
    location: Option<String>,
}

/// Installs a panic hook that records the location, and then calls the previous hook.
pub(super) fn record_locations() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let location = info.location().map(|at| format!("{}:{}", at.file(), at.line()));
            // This fails while the thread exits.
            let _ = LOCATION.try_with(|last| last.set(location));
            previous(info);
        }));
    });
}

pub(crate) fn catch<T>(call: impl FnOnce() -> T) -> Result<T, Panic> {
    // `resume_unwind` calls no hook, and must not get the location of an earlier panic.
    LOCATION.take();
    std::panic::catch_unwind(AssertUnwindSafe(call)).map_err(|payload| match payload.downcast::<Panic>() {
        Ok(resumed) => *resumed,
        Err(payload) => Panic { text: panic_text(&*payload), location: LOCATION.take() },
    })
}

/// Like [`catch`], for each poll of a future.
pub(crate) fn catch_async<F: Future>(future: F) -> impl Future<Output = Result<F::Output, Panic>> {
    let mut future = Box::pin(future);
    poll_fn(move |task| match catch(|| future.as_mut().poll(task)) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
}

impl Panic {
    pub(crate) fn describe(&self) -> String {
        let at = self.location.as_ref().map(|location| format!(" at {location}")).unwrap_or_default();
        format!("panicked{at}: {}", self.text)
    }

    /// The location is the error code, so that different panics with the same text form different causes.
    pub(crate) fn into_failure(self) -> Failure {
        let failure = Failure::new(&self.text).class("panic").outcome("panicked");
        match &self.location {
            Some(location) => failure.code(as_code(location)).detail(self.describe()),
            None => failure,
        }
    }
}

/// Converts `src/job.rs:7` to `src.job.rs-7`, because a code has few characters and a limited length.
fn as_code(location: &str) -> String {
    let parts: Vec<&str> = location.split(['/', '\\']).collect();
    parts[parts.len().saturating_sub(3)..].join(".").replace(':', "-")
}
