//! Turns ref updates on disk into events.
//!
//! The refs on disk are authoritative. The database holds a cursor for each ref: its last captured value and reflog
//! position.
//!
//! [`refs`], [`reflog`] and [`snapshot`] read the disk. [`transitions`] derives the updates, [`prepare`] adds their
//! commits, and [`accept`] writes the events. [`capturer`] is the entry point. [`trim`] shortens reflogs, and
//! [`unchanged`] lets a scan skip idle repositories. `budget` bounds what a push stores, and `crashes` suspends a capture that
//! keeps crashing the process. `evidence` and `recorded` add the updates that hooks recorded, and `order` sorts them.

pub mod accept;
pub(crate) mod arrival;
mod backlog;
mod budget;
pub mod capturer;
mod changes;
mod commit;
pub(crate) mod copies;
mod crashes;
pub mod directory;
pub(crate) mod evidence;
pub mod holds;
mod hook_records;
pub(crate) mod inherited;
mod markers;
mod marks;
mod numbering;
mod order;
pub mod prepare;
pub mod prepared;
mod provenance;
pub mod queue;
mod read;
mod recorded;
pub mod reflog;
pub mod refs;
mod removal;
pub(crate) mod reservation;
mod run;
pub mod scan;
pub mod self_check;
pub mod snapshot;
pub mod storage;
pub mod transitions;
pub mod trim;
pub mod unchanged;
pub mod waits;
