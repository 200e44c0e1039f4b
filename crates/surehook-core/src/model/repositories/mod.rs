//! Repositories.

pub mod cursor;
pub mod maintenance;
pub mod unproven;
