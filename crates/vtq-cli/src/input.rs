//! Reads JSON messages from files and standard input.
//!
//! The input is decoded to UTF-8, split into JSON values, and turned into messages that know their position, so that an
//! error can report where to resume.

mod decode;
mod envelope;
pub(crate) mod file;
pub(crate) mod position;
pub(crate) mod read_ahead;
pub(crate) mod reader;
mod scan;
mod sniff;
pub(crate) mod source;
mod values;
pub(crate) mod whole;
