//! Reads JSON messages from files and standard input.
//!
//! The input is decoded to UTF-8, split into JSON values, and turned into messages that know their position, so that an
//! error can say where to resume.

pub(crate) mod ahead;
mod envelope;
mod kind;
pub(crate) mod place;
pub(crate) mod reader;
mod scan;
pub(crate) mod source;
mod text;
mod values;
pub(crate) mod whole;
