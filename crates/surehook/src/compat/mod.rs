//! The released paths of the items that are now defined in the internal crates. New code imports from those crates.
//!
//! Whatever this crate exports is supported permanently, so each item is listed by name, and the lists do not grow.

pub mod alerting;
pub mod capture;
pub mod config;
pub mod git;
pub(crate) mod in_cli;
pub mod payload;
pub mod postgres;
pub mod receiver;
pub mod repository;
pub mod store;
pub mod telemetry;
pub mod web;

pub use self::alerting::watchdog;
pub use self::git::owner;
pub use self::repository::{
    backup, hook_socket as doorbell, hosted as hosting, imported as importing, maintenance as upkeep,
};
pub use self::{postgres as embedded, receiver as receive};
pub use crate::server as serve;

impl From<surehook_store::access::tokens::TokenError> for crate::cli::CliError {
    fn from(error: surehook_store::access::tokens::TokenError) -> Self {
        surehook_app::AppError::from(error).into()
    }
}
