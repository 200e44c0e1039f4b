//! Why a delivery waits or has failed. `deliveries::next_steps` builds on it.

pub(crate) mod cause;
pub mod sql;
pub(crate) mod waiting;
