//! The lifecycle of repositories, on disk and in the database.
//!
//! `hosted` creates, renames and deletes surehook's own repositories. `imported` attaches one that another program
//! hosts, and `watched` finds those in a directory. `remote` mirrors a followed one: it downloads objects, moves the
//! refs through the updates that the forge has reported (`remote/replay`), and clones a lost mirror again
//! (`remote/rebuild`). `maintenance` and `backup` work on the files.

pub mod backup;
pub mod commit;
pub mod comparison;
pub mod heads;
pub mod hook_socket;
pub mod hosted;
pub mod imported;
pub mod links;
pub mod maintenance;
pub mod pull_request;
pub mod remote;
pub mod service;
pub mod watched;
pub mod workflows;
pub mod write_test;
