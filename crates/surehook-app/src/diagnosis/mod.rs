//! Why a delivery waits or has failed. The lists of pushes and `deliveries::next_steps` both build on it.

mod action;
pub(crate) mod brief;
pub(crate) mod cause;
pub mod sql;
pub(crate) mod waiting;

pub use action::Action;
