//! The SQL of pages, and the facts that only alerts read. `surehook_store::alerts` opens and resolves alerts.
//!
//! The planner reads the open alerts with their `scopes`, and stores what it has sent in `pages`. `monitors` shows
//! which release decides during an upgrade. The checks read `duplicate_ids`, `outages` and `process_starts`.

pub mod duplicate_ids;
pub mod monitors;
pub mod outages;
pub mod pages;
pub mod process_starts;
pub mod scopes;
