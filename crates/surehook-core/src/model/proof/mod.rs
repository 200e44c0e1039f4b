//! Decides what a deployment needs beyond a build that has passed. Pure.
//!
//! The rules about builds were made for paging, where a doubt should stay quiet. A deployment needs proof:
//!
//! | Module | Requirement |
//! |---|---|
//! | `ledger` | Every check that was due on a push since the last one sent has succeeded there, or on a later push |
//! | `required` | Every context of `--require-status` has succeeded on the commit |
//! | `history` | Enough is known about the CI server to tell that no check is still to come |
//!
//! Each yields a [`Hold`], which `hold` turns into a state and words. `ci_change` says when a check no longer exists.

mod ci_change;
mod history;
mod hold;
mod ledger;
mod required;
#[cfg(test)]
mod tests;

pub use self::ci_change::{ChangedCiFile, CiChanges};
pub use self::history::{ActionsRuns, CandidateHistory};
pub use self::hold::{Hold, HoldReason};
pub use self::ledger::{Ledger, PUSHES_READ_MAX, PushReading};
pub use self::required::required_hold;
