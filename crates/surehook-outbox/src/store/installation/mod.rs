//! The state of an installation as a whole.
//!
//! - `migrate` lists the migrations.
//! - `encryption` encrypts stored secrets, and changes their key.
//! - `clock` repairs stored times after the clock was set back, and `sequences` repairs sequences after a move.

pub mod access;
pub mod clock;
pub mod encryption;
pub mod migrate;
pub(crate) mod sequences;
