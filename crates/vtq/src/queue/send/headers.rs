//! Chooses the headers of each message of a send.

use std::borrow::Cow;

use super::options::SendOptions;
use super::outgoing::Outgoing;
use crate::error::Result;
use crate::message::payload;
use crate::sql::wire::Json;
use crate::trace::Sender;

/// The headers of the messages of one send, with the sender's trace context.
pub(crate) struct Headers {
    sender: Sender,
    shared: Option<String>,
}

impl Headers {
    pub(crate) fn of(options: &SendOptions) -> Result<Self> {
        let sender = Sender::current();
        let headers = payload::encode_unless_empty("headers", &options.headers)?;
        Ok(Self { shared: sender.inject(headers.as_deref()).map(Cow::into_owned), sender })
    }

    /// Returns the message's headers, or else the headers from the options.
    pub(crate) fn of_message<'a>(&'a self, message: &'a Outgoing) -> Option<Cow<'a, str>> {
        match message.headers.as_deref() {
            Some(own) => self.sender.inject(Some(own)),
            None => self.shared.as_deref().map(Cow::Borrowed),
        }
    }

    pub(super) fn of_each<'a>(&'a self, messages: &'a [Outgoing]) -> Option<Vec<Option<Json<Cow<'a, str>>>>> {
        unless_all_null(messages.iter().map(|message| self.of_message(message).map(Json)).collect())
    }
}

/// Returns `None` if all values are absent, so that a single NULL is sent.
pub(super) fn unless_all_null<T>(values: Vec<Option<T>>) -> Option<Vec<Option<T>>> {
    values.iter().any(Option::is_some).then_some(values)
}
