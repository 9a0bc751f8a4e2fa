//! A message to be sent.

use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::key::Keys;
use crate::error::Result;
use crate::message::payload;

/// A message to be sent: its payload, and optionally its headers and keys.
///
/// `Debug` shows their lengths, but not their contents.
#[derive(derive_more::Debug, Clone, Default)]
pub struct Outgoing {
    #[debug("{} bytes", body.len())]
    pub(crate) body: String,
    #[debug("{} bytes", headers.as_ref().map_or(0, String::len))]
    pub(crate) headers: Option<String>,
    pub(crate) keys: Keys,
}

impl Outgoing {
    /// Creates a message from any serializable value.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload) if a value cannot be serialized to JSON or stored
    /// as `jsonb`. The error includes the path of the value.
    pub fn new(message: &(impl Serialize + ?Sized)) -> Result<Self> {
        Ok(Self { body: payload::encode("message", message)?, headers: None, keys: Keys::default() })
    }

    /// Creates a message from JSON text.
    ///
    /// The payload is stored as `jsonb`, which preserves values but not formatting; see
    /// [`Message::body`](crate::Message::body). If the exact bytes matter, as for a signature, use `Outgoing::new(text)`
    /// to send the text as a JSON string.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload) if the text is not JSON or cannot be stored as
    /// `jsonb`.
    pub fn from_json(text: impl Into<String>) -> Result<Self> {
        let body = text.into();
        payload::check_text("message", &body)?;
        Ok(Self { body, headers: None, keys: Keys::default() })
    }

    /// Sets the headers of this message.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload) if the headers cannot be stored as `jsonb`.
    pub fn headers(mut self, headers: &Map<String, Value>) -> Result<Self> {
        self.headers = Some(payload::encode("headers", headers)?);
        Ok(self)
    }

    /// Like [`headers`](Self::headers), but takes JSON text, whose numbers keep all their digits.
    ///
    /// # Errors
    /// As [`headers`](Self::headers). The send fails if the text is not an object.
    pub fn headers_json(mut self, headers: &RawValue) -> Result<Self> {
        self.headers = Some(payload::encode("headers", headers)?);
        Ok(self)
    }

    /// Returns whether the message has a unique key, a group or an exclusive key.
    pub(crate) fn has_keys(&self) -> bool {
        self.keys.unique.is_some() || self.keys.group.is_some() || self.keys.exclusive.is_some()
    }

    /// Sets the unique key of this message; see [`SendOptions::unique_key`](crate::SendOptions::unique_key).
    pub fn unique_key(mut self, key: impl Into<String>) -> Self {
        self.keys.unique = Some(key.into());
        self
    }

    /// Sets the group of this message; see [`SendOptions::group_key`](crate::SendOptions::group_key).
    pub fn group_key(mut self, key: impl Into<String>) -> Self {
        self.keys.group = Some(key.into());
        self
    }

    /// Sets the exclusive key of this message; see [`SendOptions::exclusive_key`](crate::SendOptions::exclusive_key).
    pub fn exclusive_key(mut self, key: impl Into<String>) -> Self {
        self.keys.exclusive = Some(key.into());
        self
    }
}
