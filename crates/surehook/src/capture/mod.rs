//! Turns ref updates on disk into events.
//!
//! The refs on disk are authoritative. The database holds a cursor for each ref: its last captured value and reflog
//! position.
//!
//! [`refs`], [`reflog`] and [`snapshot`] read the disk. [`transitions`] derives the updates, [`prepare`] adds their
//! commits, and [`accept`] writes the events. [`announce`] is the entry point. [`trim`] shortens reflogs, and
//! [`unchanged`] lets a scan skip idle repositories.

pub mod accept;
pub mod announce;
mod backlog;
mod changes;
mod commit;
pub mod folder;
mod hook_records;
pub(crate) mod inherited;
mod marks;
mod numbering;
pub mod prepare;
mod provenance;
mod read;
pub mod reflog;
pub mod refs;
mod removal;
pub(crate) mod reservation;
mod run;
pub mod snapshot;
pub mod storage;
pub mod transitions;
pub mod trim;
pub mod turns;
pub mod unchanged;
