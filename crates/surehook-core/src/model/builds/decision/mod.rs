//! Decides the next state of one build. `step` has the sequence, and returns a `rule` and `lessons`.
//!
//! It applies the `deadlines`, postpones them behind a `queue`, and asks for the `verdict` on an overdue build. `rescue`
//! searches for a reason not to send a withheld webhook. `passed` defines when a build has passed, and `shown` turns
//! both into what people and scripts see. `deployable` adds what only a deployment waits for.

pub(super) mod deadlines;
pub(super) mod deployable;
pub(super) mod lessons;
pub(super) mod passed;
pub(super) mod queue;
pub mod rescue;
pub(super) mod rule;
pub(super) mod shown;
pub(super) mod step;
pub mod verdict;
