//! Reports options that point at no installation.

use crate::cli::output::CliError;

/// A command's behavior when there is no installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfMissing {
    /// Services and `migrate` create one.
    Create,
    /// A server does too, unless its data directory belongs to another installation.
    CreateForDataDirectory,
    /// Set-up commands do too, because scripts run them before the first `serve`, but with a warning.
    Warn,
    /// All other commands fail.
    Fail,
    /// So does a backup, which alone accepts the installation of an earlier release as it is.
    FailUnlessOlder,
}

impl IfMissing {
    pub(crate) fn fails(self) -> bool {
        matches!(self, Self::Fail | Self::FailUnlessOlder)
    }

    /// Whether the command also upgrades an installation of an earlier release, which locks that release out.
    pub(crate) fn upgrades(self) -> bool {
        matches!(self, Self::Create | Self::CreateForDataDirectory)
    }

    pub(crate) fn report(self, location: &dyn std::fmt::Display) -> Result<(), CliError> {
        match self {
            Self::Create | Self::CreateForDataDirectory => tracing::info!(%location, "creating a new installation"),
            Self::Warn => eprintln!(
                "warning: there is no surehook installation in {location}; using a new, empty one. If you expected \
                 existing data, check --data, --database-url and --schema."
            ),
            Self::Fail | Self::FailUnlessOlder => {
                return Err(CliError::new(
                    format!("There is no surehook installation in {location}."),
                    "Check --data, --database-url and --schema, and their SUREHOOK_* variables. `surehook serve` \
                     creates a new installation, and `surehook receive` that of a receiver.",
                ));
            }
        }
        Ok(())
    }
}
