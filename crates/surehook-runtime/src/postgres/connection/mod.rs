//! Connects to PostgreSQL as libpq does: the same parameters, defaults, files and TLS modes. `settings` lists the
//! exceptions.

mod chain;
mod connector;
mod files;
mod parameters;
mod redact;
pub(super) mod refusals;
mod settings;
mod syntax;
mod tls;
mod verifier;

pub use connector::HostWithoutTls;
pub(super) use connector::{ConnectError, Connector};
pub use parameters::SettingsError;
pub use settings::ConnectionSettings;
