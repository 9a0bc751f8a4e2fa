//! What the parts of the engine share: data, and nothing that runs. None of these modules uses one of the parts.

pub(crate) mod breaker;
pub(crate) mod budget;
pub(crate) mod ended;
pub(crate) mod figures;
pub(crate) mod flight;
pub(crate) mod health;
pub(crate) mod moment;
pub(crate) mod mutex;
pub(crate) mod plan;
pub(crate) mod served;
pub(crate) mod slots;
pub(crate) mod suspend;
pub(crate) mod tally;
pub(crate) mod turn;
pub(crate) mod wake;
