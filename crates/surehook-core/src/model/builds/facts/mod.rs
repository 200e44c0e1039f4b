//! What is known about updates and their statuses, before any endpoint's settings or memories apply.
//!
//! - `gathered` holds the facts about one ref. `update` has one push or pull request, with its `class` and its `keys`.
//!   `demand` applies an endpoint's filters to it, and `sightings` has the other refs that had its commit.
//! - `status` has one report of a CI server, and `reporter` classifies the service behind it, with its `context_parts`.
//!   `checks` decides which statuses are current, and what they say together.
//!   `runs` applies the verdict of a whole run to its jobs.
//! - `triggers` says which workflows of Actions an update starts.

pub(super) mod checks;
pub(super) mod ci_files;
pub(super) mod class;
pub(super) mod context_glob;
pub(super) mod context_parts;
pub mod demand;
pub(super) mod deployed;
pub(super) mod ending;
pub(super) mod gathered;
pub(super) mod history;
pub mod keys;
pub mod pull_request;
pub(super) mod reporter;
pub(super) mod runs;
pub(super) mod sightings;
pub mod status;
pub mod triggers;
pub(super) mod update;
