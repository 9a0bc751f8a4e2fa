//! The queue as SQL alone. These run on every PostgreSQL that vtq supports.

mod findings;
mod history;
pub(crate) mod internals;
mod promises;
pub(crate) mod role;
pub(crate) mod session;
