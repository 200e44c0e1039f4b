//! Followed repositories: hosted repositories that mirror the branches and tags of a remote.
//!
//! A mirror is a cache. Only a poll captures it, and any server can clone it again and continue from the cursors.

mod condition;
mod connection;
mod create;
mod mirror;
mod objects;
mod plan;
mod poll;
mod probe;
mod rebuild;
mod replay;
mod room;

pub use self::create::{FollowError, NewMirror};
pub use self::mirror::Synced;
pub use self::poll::{PollMode, Poller};
