//! Followed repositories: hosted repositories that mirror the branches and tags of a remote.
//!
//! Capture, maintenance, backups and the trash treat a mirror like any other hosted repository.

mod create;
mod mirror;
mod plan;
mod poll;

pub(crate) use self::create::{FollowError, NewMirror};
pub(crate) use self::mirror::Synced;
pub(crate) use self::poll::{PollMode, Poller};
