//! Git processes, the wire protocol and repositories on disk.
//!
//! [`command`] starts all Git processes. [`hosted`] creates and deletes repositories, [`imported`] configures existing
//! ones, and [`stale`] cleans up after killed processes. [`name`], [`pktline`], [`push_request`] and [`push_response`]
//! are pure.
//!
//! This crate is internal to surehook. The compatibility promise does not cover it, and any release can change it.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![expect(missing_docs, reason = "an item here is public for the crates above, not for users")]

pub mod account_config;
pub mod advertisement;
pub mod backend;
pub mod command;
pub mod directory_lock;
pub mod head;
pub mod hooks;
pub mod hosted;
pub mod imported;
pub mod lock;
pub mod name;
pub mod network_disk;
pub mod owner;
pub mod pktline;
pub mod presence;
pub mod process;
pub mod protection;
pub mod push_request;
pub mod push_response;
pub mod ref_lock;
pub mod remote;
pub mod scope;
pub mod sharing;
mod spawn;
pub mod stale;
pub mod stderr;
pub mod version;
pub mod working_copy;

/// The largest commit, tag or tree that is read. Objects are compressed, so a small push can contain a huge one.
pub const OBJECT_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Options that open exactly the given path, regardless of its owner, without user or system configuration.
pub fn open_options() -> gix::open::Options {
    use gix::config::tree::Key as _;
    use gix::config::tree::gitoxide::Objects;

    // gix ignores an unknown key, so these are its own constants.
    let size_limit = format!("{}={OBJECT_BYTES_MAX}", Objects::MAX_DECODE_WORKSPACE_BYTES.logical_name());
    // By default, an object that a repack has just moved would seem to be missing for a second.
    let always_refresh = format!("{}=0", Objects::REFRESH_AFTER.logical_name());
    gix::open::Options::isolated()
        .with_enforced_trust(gix::sec::Trust::Full)
        .open_path_as_is(true)
        .cli_overrides([size_limit, always_refresh])
}
