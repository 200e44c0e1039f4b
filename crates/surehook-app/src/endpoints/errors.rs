//! Converts the errors of saving an endpoint, and names the setting that is at fault.

use surehook_capture::routing::configure::ConfigureError;
use surehook_core::model::message::{Message, Part, Setting};
use surehook_core::{manual, message};
use surehook_outbox::InvalidSetting;
use surehook_outbox::model::invalid_setting::InvalidReason;
use surehook_outbox::store::endpoints::EndpointError;

use crate::{AppError, ErrorCode};

impl From<EndpointError> for AppError {
    fn from(error: EndpointError) -> Self {
        match error {
            EndpointError::Database(error) => error.into(),
            EndpointError::Invalid(error) => error.into(),
            EndpointError::NameTaken(name) => Self::name_taken(format!("An endpoint named {name} already exists."))
                .hint(format!("Choose another name, or inspect it with: surehook endpoint show {name}")),
            EndpointError::NotFound(name) => Self::not_found(format!("There is no endpoint {name}."))
                .code(ErrorCode::UnknownName)
                .hint("List them with: surehook endpoint list"),
        }
    }
}

impl From<InvalidSetting> for AppError {
    fn from(InvalidSetting { setting: column, problem, reason }: InvalidSetting) -> Self {
        let mut key = None;
        let problem = match reason {
            Some(InvalidReason::PrivateAddress(host)) => message![
                format!("{host} is not a public address; use "),
                Part::Enabled(Setting::AllowPrivate),
                " to allow loopback and private addresses, or ",
                Setting::AllowedRanges,
                " for one network",
            ],
            Some(InvalidReason::CertificateWithoutTls) => Message::either(
                problem,
                "a client certificate needs an https:// URL; use one, or remove the certificate",
            ),
            Some(InvalidReason::MissingClientKey) => Message::either(problem, "the certificate needs its private key"),
            Some(InvalidReason::Header { name, .. }) => {
                key = Some(format!("{}.{name}", Setting::Headers.key()));
                problem.into()
            }
            None => problem.into(),
        };
        let message =
            message![Message::command_line_only("Cannot save the endpoint: "), heading(column), ": ", problem, "."];
        // The message has the name of the column, which can differ from the option's. An endpoint's name has no option.
        let option = match message.setting() {
            Some(setting) if setting != Setting::Name => setting.flag(),
            _ => "that setting",
        };
        let hint = Message::command_line_only(format!("Check {option}. For all options: surehook endpoint add --help"));
        Self { key, ..Self::invalid(message).hint(hint) }
    }
}

/// Names the setting that is stored in a column of `endpoints`.
fn heading(column: &str) -> Message {
    let setting = if column == "scopes" { Ok(Setting::Repositories) } else { column.parse() };
    setting.map_or_else(|_| column.into(), |setting| Message::either(column, Part::Heading(setting)).about(setting))
}

impl From<ConfigureError> for AppError {
    fn from(error: ConfigureError) -> Self {
        let invalid = Self::invalid(error.to_string());
        match error {
            ConfigureError::Database(error) => error.into(),
            ConfigureError::UnknownEventType { known, .. } => {
                invalid.about(Setting::EventTypes).hint(format!("Choose from: {}.", known.join(", ")))
            }
            ConfigureError::FilterWithoutPushes => {
                let refs = message![Setting::Branches, ", ", Setting::Tags, ", ", Setting::Refs];
                let skips = message![Setting::SkipCi, " and ", Setting::SkipDeletions];
                invalid.hint(message!["Remove ", refs, ", ", Setting::Paths, ", ", skips, "."])
            }
            ConfigureError::TemplateInOtherFormat(_) => {
                let format = Part::Value(Setting::Format, "template".into());
                invalid.about(Setting::Format).hint(message!["Add an endpoint with ", format, "."])
            }
            ConfigureError::TemplateMissing => {
                let body = message![Setting::BodyTemplate, Message::command_line_only(" or --template-file")];
                let hint = message!["Give ", body, ", or use {{ variables }} in ", Setting::Url, "."];
                invalid.about(Setting::BodyTemplate).code(ErrorCode::MissingSetting).hint(hint)
            }
            ConfigureError::InvalidTemplate { setting, .. } => invalid.about(setting).hint(message![
                format!("See {} for the variables. ", manual::page("docs/guides/templates.md")),
                "A body that is not JSON needs ",
                Setting::ContentType,
                ".",
            ]),
        }
    }
}

#[cfg(test)]
mod tests {
    use surehook_core::model::message::Interface;

    use super::*;

    fn errors() -> [(InvalidSetting, Setting); 6] {
        let other = |setting| InvalidSetting { setting, problem: "too large".into(), reason: None };
        [
            (InvalidReason::PrivateAddress("10.0.0.1".into()).into(), Setting::Url),
            (InvalidReason::CertificateWithoutTls.into(), Setting::Url),
            (InvalidReason::MissingClientKey.into(), Setting::ClientKey),
            (InvalidReason::Header { name: "Host".into(), problem: "reserved".into() }.into(), Setting::Headers),
            (other("timeout_ms"), Setting::TimeoutMs),
            (other("scopes"), Setting::Repositories),
        ]
    }

    #[test]
    fn the_command_line_has_the_wording_of_the_library() {
        for (error, setting) in errors() {
            let converted = AppError::from(error.clone());
            assert_eq!(converted.to_string(), format!("Cannot save the endpoint: {error}."));
            assert_eq!(converted.setting(), Some(setting));
            assert!(converted.hint.unwrap().to_string().starts_with(&format!("Check {}.", setting.flag())));
        }
    }

    #[test]
    fn manifests_and_forms_get_no_flags() {
        let routing = [
            ConfigureError::FilterWithoutPushes,
            ConfigureError::TemplateInOtherFormat("slack".into()),
            ConfigureError::TemplateMissing,
            ConfigureError::InvalidTemplate { setting: Setting::Url, problem: "syntax error".into() },
        ];
        let settings = errors().map(|(error, _)| AppError::from(error));
        for error in settings.into_iter().chain(routing.map(AppError::from)) {
            for interface in [Interface::Manifest, Interface::Dashboard] {
                let text = error.with_hint().spell(interface);
                assert!(!text.contains("--"), "{text}");
            }
        }
    }

    #[test]
    fn a_private_address_has_its_own_code() {
        assert_eq!(
            AppError::from(InvalidSetting::from(InvalidReason::PrivateAddress("10.0.0.1".into()))).code,
            ErrorCode::PrivateAddress
        );
    }
}
