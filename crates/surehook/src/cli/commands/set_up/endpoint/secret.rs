//! The source of a new endpoint's secret. `endpoint add` reports it, because an exported variable is easy to forget.

use serde::Serialize;
use surehook_app::endpoints::CreateEndpoint;
use surehook_capture::payload::formats::Format;
use surehook_outbox::model::endpoint::transmits_secret;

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

    /// Refuses the variable for an endpoint through which somebody else would learn it. Ignoring it would change the
    /// secret of a script that relies on it.
    pub(super) fn check(self, request: &CreateEndpoint) -> Result<(), CliError> {
        if self != Self::Environment {
            return Ok(());
        }

        if request.settings.owner.is_some() {
            return Err(CliError::new(
                "An endpoint with an owner cannot take its secret from SUREHOOK_SECRET, because owners who share a \
                 secret can forge each other's webhooks.",
                "Unset the variable to generate a secret, or pass this owner's own with --secret-file.",
            ));
        }

        let format = request.format.as_deref().and_then(Format::parse).map(Format::as_str);
        if let Some(format) = format.filter(|format| transmits_secret(format)) {
            return Err(CliError::new(
                format!(
                    "An endpoint in the {format} format cannot take its secret from SUREHOOK_SECRET, because its \
                     requests contain the secret as text, and the receiver could then forge other webhooks."
                ),
                "Unset the variable, or pass this receiver's own token or key with --secret-file.",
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
