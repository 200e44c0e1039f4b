//! What has been learned about the CI servers of one repository. `memories` joins the three kinds.
//!
//! - `precedent`: the classes of updates that have been built.
//! - `excuses`: the updates that are not built, although their class is.
//! - `record`: what has built each `recorded_update`. It shows the `usual_ci`, and the workflows that `stops` finds,
//!   unless they are among the `retirements`. `actions` compares it with the triggers of the workflows. Together they show
//!   what is `due` for an update. A deployment also needs its `regular_stages`.

pub mod actions;
pub(super) mod due;
pub mod excuses;
pub(super) mod memories;
pub mod precedent;
pub mod record;
pub(super) mod recorded_update;
mod regular_stages;
pub(super) mod retirements;
pub mod stops;
pub(super) mod usual_ci;
