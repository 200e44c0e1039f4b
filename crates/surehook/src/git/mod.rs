//! Git over smart HTTP, and the git processes behind it.
//!
//! [`http`] serves clones, fetches and pushes; who may do what, and what happens after a push, it asks a
//! [`backend::GitBackend`]. [`command`] is the only door to git processes, [`hosted`] makes and removes repositories on
//! disk, [`stale`] removes what killed ones left there, [`imported`] changes what must be changed in those of others. [`name`],
//! [`pktline`], [`push_request`] and [`push_answer`] are pure.

pub mod backend;
pub mod command;
pub(crate) mod gate;
pub(crate) mod head;
pub mod hosted;
pub mod imported;
pub mod lock;
pub mod name;
pub mod network_disk;
pub mod owner;
pub mod pktline;
pub mod presence;
pub(crate) mod process;
pub mod push_answer;
pub mod push_request;
pub(crate) mod ref_lock;
pub mod stale;

pub use crate::compat::in_git::*;

/// How gix opens a repository here: the one at the path and none above it, whoever owns it, without the user's and the system's configuration.
pub(crate) fn open_options() -> gix::open::Options {
    gix::open::Options::isolated().with_enforced_trust(gix::sec::Trust::Full).open_path_as_is(true)
}
