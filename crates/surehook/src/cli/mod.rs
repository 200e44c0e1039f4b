//! The command line. A command parses its arguments, calls a use case and prints the result. Exit codes: 0 success,
//! 1 failure, 2 usage error, 130 interrupted. Command and option names are stable.
//!
//! A module imports only those below it in this table.
//!
//! | Module | Job |
//! |---|---|
//! | `startup` | Parses the command line, loads the configuration, and runs one command |
//! | `commands` | The commands, in the groups that `--help` shows, with one module for each noun |
//! | `client` | Reaches an installation through its database or its API |
//! | `arguments` | Values and options that several commands take, the help, and the hints for mistakes |
//! | `globals`, `signals` | The global options with their configuration; requests to stop |
//! | `output` | Results, warnings and errors |

mod arguments;
mod client;
pub(crate) mod commands;
mod globals;
mod output;
mod signals;
mod startup;

pub use self::arguments::values::{SecretArgs, Since, parse_duration_ms};
pub use self::client::connect::{Connected, connect, connect_receive};
pub use self::commands::run::demo::DemoArgs;
pub use self::commands::run::receive::{ReceiveArgs, ReceiveCommand};
pub use self::commands::run::services::{NetworkArgs, ServeArgs, WorkerArgs};
pub use self::commands::{Cli, Command};
pub use self::globals::{Configuration, Globals, LogFormat};
pub use self::output::CliError;
#[cfg(feature = "crash-points")]
pub use self::startup::run_in_process;
pub use self::startup::{main, run};
pub use crate::compat::in_cli::*;
