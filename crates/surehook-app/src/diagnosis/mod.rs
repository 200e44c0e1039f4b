//! Why a delivery waits or has failed. `deliveries::next_steps` builds on it.

mod action;
pub(crate) mod cause;
pub mod sql;
pub(crate) mod waiting;

pub use action::Action;
