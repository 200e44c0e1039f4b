//! The receiver with real HTTP, a real PostgreSQL and real builds.

mod builds;
mod database;
mod recovery;
mod requests;
