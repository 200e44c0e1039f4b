//! Repositories that live elsewhere: imported, followed and let go, with the real program and the ways in which people write
//! to their repositories: over SSH, by gitolite, in the folder itself.

mod commands;
mod doorbell;
mod following;
mod kills;
mod owners;
mod refusals;
mod ssh;
mod support;
