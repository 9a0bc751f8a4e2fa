//! State that the parts of the engine share. These modules run no tasks, and depend on none of the parts.

pub(crate) mod breaker;
pub(super) mod connectivity;
pub(super) mod distance;
mod end;
pub(crate) mod gate;
pub(crate) mod held;
pub(crate) mod hint;
pub(super) mod idle;
pub(crate) mod keys;
pub(crate) mod moment;
pub(crate) mod permits;
pub(crate) mod queues;
pub(crate) mod report;
pub(crate) mod served;
pub(crate) mod slots;
pub(crate) mod state;
pub(crate) mod stats;
pub(crate) mod stopped;
pub(crate) mod suspend;
pub(crate) mod wake;
