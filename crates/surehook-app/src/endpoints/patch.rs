//! A request to change an endpoint, and its conversion for the three groups of settings: delivery, routing and builds.

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use surehook_capture::payload::formats::{Format, template};
use surehook_capture::routing::Routing;
use surehook_capture::routing::configure::{self, ConfigureError};
use surehook_core::message;
use surehook_core::model::builds::{BuildPolicyChange, ContextGlob, build_options};
use surehook_core::model::endpoints::filter::{Pattern, PushFilter};
use surehook_core::model::message::{Message, Part, Setting};
use surehook_outbox::InvalidSetting;
use surehook_outbox::model::client_identity::{CertificateSummary, NewClientIdentity};
use surehook_outbox::model::delivery_options::delivery_options;
use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::model::option_value::{OptionValue, parsed};
use utoipa::ToSchema;

use crate::{App, AppError, time};

/// Per filter. Each pattern is compiled to a regular expression.
const PATTERNS_MAX: usize = 256;
/// How far the clock of a certificate's issuer may be ahead.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);

macro_rules! define_patch {
    (
        [$($(#[$doc:meta])* $name:ident($input:ty) -> $type:ty $(as $shown:ty)? { $($rules:tt)* })*]
        [$($(#[$build_doc:meta])* $build:ident($build_input:ty) -> $build_type:ty $(as $build_shown:ty)? { $($build_rules:tt)* })*]
    ) => {
        /// Endpoint settings. An omitted one keeps its value, or its default in a new endpoint. Lists replace the stored list.
        #[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
        // The module `flag_names` wraps the derived code.
        #[serde(remote = "Self", default, deny_unknown_fields)]
        #[schema(as = EndpointSettings)]
        pub struct EndpointPatch {
            /// The URL that webhooks are sent to. Its path and query may be a template. It can be empty if `send` is `never`.
            pub url: Option<String>,
            /// Applies `url` even if it equals the displayed URL, which drops the stored userinfo and path template.
            pub replace_url: bool,
            /// A repository name, `GROUP/*`, a glob or `*`. Replaces every scope.
            pub repository: Option<String>,
            /// Several such scopes, instead of `repository`. An event that matches more than one is delivered once.
            /// A leading `!` excludes a repository or glob from the others.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub repositories: Option<Vec<String>>,
            /// Names that are stored as they are, instead of being rejected, if no repository has them.
            #[serde(skip)]
            pub optional_repositories: BTreeSet<String>,
            /// Returns an owned endpoint to its default scope.
            #[serde(skip)]
            pub use_default_scope: bool,
            /// An application's aggregate to subscribe to instead of a repository.
            pub aggregate_id: Option<String>,
            /// Names or globs, at least one. `push` selects pushes, `?*` every event of an application, and `*` both.
            pub event_types: Option<Vec<String>>,
            /// Returns to the default event types of the endpoint's format.
            #[serde(skip)]
            pub use_default_event_types: bool,
            /// Custom request headers.
            pub headers: Option<BTreeMap<String, String>>,
            /// Replaces the signing secret and cancels a rotation.
            pub secret: Option<String>,
            /// Starts a rotation: requests are also signed with this secret.
            pub secret_next: Option<String>,
            /// Makes the second secret the only one.
            pub end_rotation: bool,
            /// The only private addresses or CIDR ranges that it may resolve to. Turns `allow_private` off.
            pub allowed_ranges: Option<Vec<String>>,
            /// Restores the default timeout.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub use_default_timeout: bool,
            /// PEM certificates to trust in addition to the system roots.
            pub ca_certificates: Option<String>,
            /// Removes the stored certificates.
            pub clear_ca_certificates: bool,
            /// A PEM certificate to present to the receiver, followed by its intermediates.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub client_certificate: Option<String>,
            /// Its PEM private key, which is never returned. Defaults to the key in `client_certificate`, then to the stored key.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub client_key: Option<String>,
            /// Removes the client certificate and its key.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub clear_client_certificate: bool,
            /// Removes the body template and its content type before new ones are applied.
            #[serde(skip)]
            pub clear_templates: bool,
            /// Removes all filters before the following ones are applied.
            pub clear_filters: bool,
            /// Globs for branch names. A leading `!` excludes.
            pub branches: Option<Vec<String>>,
            /// Globs for tag names.
            pub tags: Option<Vec<String>>,
            /// Globs for full ref names.
            pub refs: Option<Vec<String>>,
            /// Globs for changed files or directories.
            pub paths: Option<Vec<String>>,
            /// Whether to drop pushes that ask to skip CI.
            pub skip_ci: Option<bool>,
            /// Whether to drop the deletions of refs. The default is true for a deploy hook.
            pub skip_deletions: Option<bool>,
            /// A Jinja template for the request body.
            pub body_template: Option<String>,
            /// The media type of the rendered body.
            pub content_type: Option<String>,
            $(
                $(#[$doc])*
                #[serde(skip_serializing_if = "Option::is_none")]
                pub $name: Option<$input>,
            )*
            $(
                $(#[$build_doc])*
                #[serde(skip_serializing_if = "Option::is_none")]
                pub $build: Option<$build_input>,
            )*
        }

        impl EndpointPatch {
            fn option_changes(&self) -> Result<EndpointChange, InvalidSetting> {
                Ok(EndpointChange {
                    $($name: parsed(stringify!($name), Clone::clone(&self.$name), OptionValue::from_input)?,)*
                    ..EndpointChange::default()
                })
            }

            /// The change to the endpoint's policy about builds.
            pub(super) fn policy_change(&self) -> Result<BuildPolicyChange, InvalidSetting> {
                Ok(BuildPolicyChange {
                    $($build: parsed(stringify!($build), Clone::clone(&self.$build), OptionValue::from_input)?,)*
                })
            }
        }
    };
}
delivery_options!(build_options define_patch);

impl EndpointPatch {
    /// Whether it sets which builds are expected, or what follows if one is missing. Other changes need no new check.
    pub fn affects_expectation(&self) -> bool {
        let texts =
            [&self.expect_status, &self.expect_builds, &self.expect_pull_requests, &self.send, &self.repository];
        let lists = [&self.repositories, &self.branches, &self.refs, &self.paths];
        texts.into_iter().any(Option::is_some)
            || lists.into_iter().any(Option::is_some)
            || self.expect_within_s.is_some()
            || self.clear_filters
    }

    /// The change to the delivery settings of an endpoint with this format. The outbox checks names, URLs and ranges when it is saved.
    pub(super) async fn change(&self, app: &App, format: &str) -> Result<EndpointChange, AppError> {
        self.check_exclusions()?;
        self.reject_masked_values()?;
        if let Some(Err(reason)) = self.expect_status.as_deref().map(ContextGlob::parse) {
            return Err(AppError::invalid(format!("The expected status is not a valid glob: {reason}."))
                .about(Setting::ExpectStatus)
                .hint("For example: ci/* or {lint,test}"));
        }
        let event_types = match &self.event_types {
            Some(types) => Some(configure::event_types(format, Some(types.clone()))?),
            None if self.use_default_event_types => {
                Some(Format::parse(format).and_then(configure::default_event_types))
            }
            None => None,
        };
        let sets_secret = self.secret.is_some() || self.secret_next.is_some();
        Ok(EndpointChange {
            url: self.split_url()?.map(|(url, _)| url.to_owned()),
            scopes: self.scopes(app).await?,
            use_default_scope: self.use_default_scope,
            client_identity: self.client_identity(app).await?,
            event_types,
            headers: self.headers.clone(),
            secret: self.secret.clone().map(Into::into),
            secret_next: sets_secret.then(|| self.secret_next.clone().map(Into::into)),
            ca_certificates: self.ca_certificates.clone().map(Some).or(self.clear_ca_certificates.then_some(None)),
            // Each of these replaces the other, which would otherwise look like a restriction or defeat it.
            allow_private: self.allow_private.or(self.has_ranges().then_some(false)),
            allowed_ranges: self.allowed_ranges.clone().or((self.allow_private == Some(true)).then(Vec::new)),
            reset_timeout: self.use_default_timeout,
            send: parsed("send", self.send.clone(), OptionValue::from_input)?,
            ..self.option_changes()?
        })
    }

    /// Applies the filter and template settings to the stored ones.
    pub(super) fn routing(&self, stored: Routing) -> Result<Routing, AppError> {
        let Routing { mut filter, mut template, error } = stored.clone();
        if self.clear_filters {
            filter = PushFilter::default();
        }
        replace_patterns(Setting::Branches, &mut filter.refs.branches, self.branches.as_deref(), Pattern::branch)?;
        replace_patterns(Setting::Tags, &mut filter.refs.tags, self.tags.as_deref(), Pattern::tag)?;
        replace_patterns(Setting::Refs, &mut filter.refs.refs, self.refs.as_deref(), Pattern::full_ref)?;
        replace_patterns(Setting::Paths, &mut filter.paths, self.paths.as_deref(), Pattern::path)?;
        filter.skip_ci = self.skip_ci.unwrap_or(filter.skip_ci);
        filter.skip_deletions = self.skip_deletions.unwrap_or(filter.skip_deletions);
        if self.clear_templates {
            template.body = None;
            template.content_type = None;
        }
        template.path = self.split_url()?.map_or(template.path, |(_, path)| path);
        template.body = self.body_template.clone().or(template.body);
        template.content_type = self.content_type.clone().or(template.content_type);
        // Any other change would replace an unreadable filter with one that passes every ref.
        let repairs = self.clear_filters
            || !filter.refs.branches.is_empty()
            || !filter.refs.tags.is_empty()
            || !filter.refs.refs.is_empty();
        match error.filter(|_| !repairs) {
            Some(error) if template != stored.template || !filter.options().is_empty() => {
                let refs = message![Setting::Branches, ", ", Setting::Tags, " or ", Setting::Refs];
                Err(AppError::conflict(format!("Cannot change a part of the endpoint's filter or templates: {error}."))
                    .hint(message![
                        "Also select its refs, with ",
                        refs,
                        Message::command_line_only(", or pass --no-filters"),
                        "."
                    ]))
            }
            error => Ok(Routing { filter, template, error }),
        }
    }

    fn has_ranges(&self) -> bool {
        self.allowed_ranges.as_ref().is_some_and(|ranges| !ranges.is_empty())
    }

    fn check_exclusions(&self) -> Result<(), AppError> {
        let conflict =
            |names: Message| AppError::invalid(message!["Cannot combine ", names, "."]).hint("Omit one of them.");
        let pair =
            |first, second| conflict(message![Part::Heading(first), " and ", Part::Heading(second)]).about(second);
        if self.allow_private == Some(true) && self.has_ranges() {
            return Err(pair(Setting::AllowPrivate, Setting::AllowedRanges));
        }
        if self.repositories.is_some() && self.aggregate_id.is_some() {
            return Err(pair(Setting::Repositories, Setting::AggregateId));
        }
        // These name fields of the API that are not settings.
        let exclusions = [
            (self.repository.is_some() && self.aggregate_id.is_some(), "repository and aggregate_id"),
            (self.repositories.is_some() && self.repository.is_some(), "repositories and repository"),
            (
                self.clear_client_certificate && self.client_certificate.is_some(),
                "clear_client_certificate and client_certificate",
            ),
            (self.end_rotation && (self.secret.is_some() || self.secret_next.is_some()), "end_rotation and a secret"),
            (self.use_default_timeout && self.timeout_ms.is_some(), "use_default_timeout and timeout_ms"),
            (self.clear_ca_certificates && self.ca_certificates.is_some(), "clear_ca_certificates and ca_certificates"),
        ];
        match exclusions.into_iter().find(|(has_both, _)| *has_both) {
            Some((_, names)) => Err(conflict(names.into())),
            None => Ok(()),
        }
    }

    /// The fixed part of the URL, and the template of its path if it has one.
    fn split_url(&self) -> Result<Option<(&str, Option<String>)>, ConfigureError> {
        // A customer has chosen this URL, so its braces are ordinary characters.
        if self.owner.is_some() {
            return Ok(self.url.as_deref().map(|url| (url.trim(), None)));
        }
        self.url
            .as_deref()
            .map(|url| template::split_url(url.trim()))
            .transpose()
            .map_err(|problem| ConfigureError::InvalidTemplate { setting: Setting::Url, problem })
    }

    /// Checks the dates of a new certificate. The outbox checks the rest.
    async fn client_identity(&self, app: &App) -> Result<Option<Option<NewClientIdentity>>, AppError> {
        let Some(certificate) = self.client_certificate.clone() else {
            if self.client_key.is_some() {
                return Err(AppError::missing(Setting::ClientCertificate, "A client key needs its certificate.")
                    .hint(message!["Give ", Setting::ClientCertificate, " too."]));
            }
            return Ok(self.clear_client_certificate.then_some(None));
        };
        let now = time::now(app).await?;
        let problem = match CertificateSummary::of(&certificate) {
            Some(chain) if chain.expires_at < now => format!("expired at {}", chain.expires_at),
            Some(chain) if chain.valid_from > now + CLOCK_SKEW_MAX => {
                format!("is not valid until {}", chain.valid_from)
            }
            _ => {
                return Ok(Some(Some(NewClientIdentity { certificate, key: self.client_key.clone().map(Into::into) })));
            }
        };
        Err(AppError::invalid(format!("The client certificate or one of its issuers {problem}."))
            .about(Setting::ClientCertificate)
            .hint("Use a certificate that is valid now."))
    }
}

fn replace_patterns(
    setting: Setting,
    stored: &mut Vec<Pattern>,
    globs: Option<&[String]>,
    parse: fn(&str) -> Result<Pattern, Message>,
) -> Result<(), AppError> {
    let parse = |glob: &String| {
        parse(glob).map_err(|reason| {
            AppError::invalid(message![format!("Invalid glob {glob:?}: "), reason, "."]).about(setting)
        })
    };
    if let Some(globs) = globs {
        if globs.len() > PATTERNS_MAX {
            return Err(AppError::invalid(format!("A filter can have at most {PATTERNS_MAX} patterns."))
                .about(setting)
                .hint("Combine some with * or {a,b}."));
        }
        *stored = globs.iter().map(parse).collect::<Result<_, _>>()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn requests_are_validated_without_the_command_line() {
        let settings = |value| from_value::<EndpointPatch>(value).unwrap();
        assert!(from_value::<EndpointPatch>(json!({ "branchs": ["main"] })).is_err());
        assert!(settings(json!({ "repository": "a", "aggregate_id": "b" })).check_exclusions().is_err());
        assert!(settings(json!({ "branches": ["^main$"] })).routing(Routing::default()).is_err());

        let error = settings(json!({ "conflict": "" })).option_changes().unwrap_err();
        assert_eq!(error.to_string(), r#"conflict: "" is not one of auto, success, reject"#);
        assert_eq!(settings(json!({ "on_dead": "stop" })).option_changes().unwrap_err().setting, "on_dead");
        assert_eq!(settings(json!({ "expect_builds": "some" })).policy_change().unwrap_err().setting, "expect_builds");
    }
}
