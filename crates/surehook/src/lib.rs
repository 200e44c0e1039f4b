//! The code of the `surehook` binary. It is a library only so that the integration tests can call it.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod cli;
mod server;

#[cfg(feature = "crash-points")]
pub use cli::run_in_process;
pub use cli::{Cli, CliError, main};
