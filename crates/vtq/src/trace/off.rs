//! No-op tracing, used when no OpenTelemetry feature is enabled.

use std::borrow::Cow;
use std::future::Future;

use crate::message::Message;
use crate::name::QueueName;

pub(crate) struct Sender;

impl Sender {
    pub(crate) fn current() -> Self {
        Self
    }

    pub(crate) fn inject<'a>(&self, headers: Option<&'a str>) -> Option<Cow<'a, str>> {
        headers.map(Cow::Borrowed)
    }
}

pub(crate) struct RunSpan;

impl RunSpan {
    pub(crate) fn start(_: &QueueName, _: &Message, _: &str) -> Self {
        Self
    }

    pub(crate) fn of_sender(_: &Message) -> Self {
        Self
    }

    pub(crate) fn invalid_header(&self) -> Option<&'static str> {
        None
    }

    pub(crate) fn around<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }

    pub(crate) fn follow<F: Future>(&self, run: F) -> F {
        run
    }

    pub(crate) fn end(self, _: &str, _: Option<&str>) {}
}
