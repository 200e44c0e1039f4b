//! Shows what became of each push and pull request. The crate `surehook-capture` records pushes.
//!
//! `progress` shows a commit's outcome at each endpoint, which [`crate::outcomes`] reads. The lists all show the one
//! result that those outcomes give a push:
//!
//! - `events` lists all events, including those of applications, and `list` only pushes and pull requests.
//! - `build_list` lists expected builds.
//! - `search` finds events, repositories and endpoints from one term.
//!
//! `labels` reads the ref and the commit of a row from its payload.

use uuid::Uuid;

use crate::AppError;

pub mod build_list;
pub mod changes;
pub mod events;
pub mod labels;
pub mod list;
pub mod progress;
pub mod search;
mod sql;

pub(crate) fn event_not_found(event_id: Uuid) -> AppError {
    AppError::not_found(format!("There is no event {event_id}."))
        .hint("It may be older than the retention period. List events with: surehook event list")
}
