//! Fixtures for surehook's tests and drill: PostgreSQL, git clients, a recording receiver, a mock forge, a fault
//! proxy, an event audit, seeded randomness and polling. Setup failures panic. Not part of the product.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod fault_proxy;
pub mod forge;
pub mod git;
pub mod ledger;
mod memory;
pub mod pager;
pub mod postgres;
pub mod prerequisite;
pub mod pusher;
pub mod receiver;
pub mod rng;
mod script;
mod server_thread;
pub mod sshd;
mod wait;

pub use memory::memory_directory;
pub use script::script;
pub use wait::{DEADLINE, TIMINGS, eventually, try_eventually};
