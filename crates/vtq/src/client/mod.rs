//! The handle `Vtq`, its pool, and dedicated connections. The crate `vtq-connect` opens the connections.

mod caching;
mod cancel;
mod connection;
mod handler;
pub(crate) mod list;
mod listener;
mod options;
mod pool;
mod rotation;
mod session;

pub(crate) use vtq_connect::Primary;

pub(crate) use self::caching::CachingClient;
pub use self::connection::{Connection, Dedicated};
pub(crate) use self::handler::HandlerClient;
pub use self::options::ConnectOptions;
pub use self::pool::Vtq;
pub(crate) use self::pool::{Watch, is_alive};

#[cfg(test)]
mod tests;
