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
    /// All other commands fail. They never change a table's definition or owner.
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

    /// Says that the command creates an installation.
    pub(crate) fn report_creation(self, location: &str) {
        if self.upgrades() {
            tracing::info!(%location, "creating a new installation");
        } else {
            eprintln!(
                "warning: there is no surehook installation in {location}; using a new, empty one. If you expected \
                 existing data, check --data, --database-url and --schema."
            );
        }
    }
}

/// The error of a command that needs an installation.
pub(crate) fn not_installed(location: &str) -> CliError {
    CliError::new(
        format!("There is no surehook installation in {location}."),
        "Check --data, --database-url and --schema, and their SUREHOOK_* variables. `surehook serve` creates a new \
         installation, and `surehook receive` that of a receiver.",
    )
}
