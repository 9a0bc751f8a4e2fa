#![doc = include_str!("../README.md")]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod attempt;
mod backend;
mod connection;
mod dial;
mod error;
mod host;
mod login;
mod monitor;
mod options;
mod params;
mod passfile;
mod primary;
mod settings;
mod socket;
mod tls;

pub use backend::is_direct;
pub use connection::Connection;
pub use dial::Dialer;
pub use error::{DriverError, Error, ErrorKind, Result, without_value};
pub use options::Options;
pub use primary::{Primary, Timeline};
pub use tls::provider::install_tls_provider;

#[cfg(test)]
mod tests;
