//! The source of a new endpoint's secret. `endpoint add` reports it, because an exported variable is easy to forget.

use serde::Serialize;

use crate::cli::arguments::values::SecretArgs;
use crate::cli::output::CliError;

/// Where a secret came from. `--json` prints these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SecretSource {
    Generated,
    Flag,
    File,
    StandardInput,
    Environment,
}

impl SecretSource {
    /// Follows the precedence of [`SecretArgs::read`]. `is_from_environment` says whether the variable set `--secret`.
    pub(crate) fn of(args: &SecretArgs, is_from_environment: bool) -> Self {
        match (&args.secret_file, &args.secret) {
            (Some(file), _) if file.as_os_str() == "-" => Self::StandardInput,
            (Some(_), _) => Self::File,
            (None, Some(_)) if is_from_environment => Self::Environment,
            (None, Some(_)) => Self::Flag,
            (None, None) => Self::Generated,
        }
    }

    /// Refuses the variable for an owned endpoint. Ignoring it would change the secret of a script that relies on it.
    pub(super) fn check_for_owner(self, owner: Option<&str>) -> Result<(), CliError> {
        if self == Self::Environment && owner.is_some() {
            return Err(CliError::new(
                "An endpoint with an owner cannot take its secret from SUREHOOK_SECRET, because owners who share a \
                 secret can forge each other's webhooks.",
                "Unset the variable to generate a secret, or pass this owner's own with --secret-file.",
            ));
        }
        Ok(())
    }

    pub(super) fn sentence(self) -> &'static str {
        match self {
            Self::Generated => "The secret was generated.",
            Self::Flag => "The secret came from --secret.",
            Self::File => "The secret came from the file in --secret-file.",
            Self::StandardInput => "The secret came from standard input.",
            Self::Environment => {
                "The secret came from the environment variable SUREHOOK_SECRET. If you did not intend that, replace \
                 it: see surehook endpoint rotate-secret --help"
            }
        }
    }
}
