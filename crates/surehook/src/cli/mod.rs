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
mod commands;
mod globals;
mod output;
mod signals;
mod startup;

pub use self::commands::Cli;
pub use self::output::CliError;
pub use self::startup::main;
#[cfg(feature = "crash-points")]
pub use self::startup::run_in_process;
