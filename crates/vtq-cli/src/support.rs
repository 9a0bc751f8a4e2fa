//! Code that several commands share.

pub(crate) mod attempts;
pub(crate) mod bulk;
pub(crate) mod by_filter;
pub(crate) mod by_id;
pub(crate) mod clock;
pub(crate) mod dead_letters;
pub(crate) mod differences;
pub(crate) mod load;
pub(crate) mod locate;
pub(crate) mod metrics;
pub(crate) mod pause;
pub(crate) mod payload;
pub(crate) mod per_queue;
pub(crate) mod problems;
pub(crate) mod result;
pub(crate) mod reveal;
pub(crate) mod severity;
pub(crate) mod steps;
pub(crate) mod web_server;
