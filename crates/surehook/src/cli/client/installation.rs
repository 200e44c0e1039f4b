//! Reports options that point at no installation.

use crate::cli::output::CliError;

/// A command's behavior when there is no installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfMissing {
    /// Services create one.
    Create,
    /// A server does too, unless its data directory belongs to another installation.
    CreateForDataDirectory,
    /// Other commands do too, because scripts run them before the first `serve`, but with a warning.
    Warn,
    /// Commands whose success would vouch for it fail.
    Fail,
}

impl IfMissing {
    pub(crate) fn report(self, location: &dyn std::fmt::Display) -> Result<(), CliError> {
        match self {
            Self::Create | Self::CreateForDataDirectory => tracing::info!(%location, "creating a new installation"),
            Self::Warn => eprintln!(
                "warning: there is no surehook installation in {location}; using a new, empty one. If you expected \
                 existing data, check --data, --database-url and --schema."
            ),
            Self::Fail => {
                return Err(CliError::new(
                    format!("There is no surehook installation in {location}."),
                    "Check --data, --database-url and --schema, and their SUREHOOK_* variables. `surehook serve` \
                     creates a new installation.",
                ));
            }
        }
        Ok(())
    }
}
