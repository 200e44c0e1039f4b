//! Exports an installation's settings as a TOML manifest, and makes an installation match one.
//!
//! Each kind of resource has a module that describes it as keys and values, validates such values, and saves them
//! through the ordinary use cases. Parsing, comparing and hiding secrets are the same for all kinds.

mod customers;
mod document;
mod endpoints;
mod export;
mod forges;
mod lock;
mod offline;
mod owned_secrets;
mod plan;
mod planning;
mod recipients;
mod references;
mod remotes;
mod renames;
mod repositories;
mod retained;
mod run;
mod scopes;
mod size;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use surehook_core::model::message::{Interface, Warning};
use utoipa::ToSchema;

use self::document::Entry;
pub use self::document::{Source, references};
pub use self::export::{Exported, export};
use self::plan::Step;
pub use self::run::{apply, apply_until};
use self::values::{Values, is_secret, key_text, value_text};
use super::{App, AppError, ErrorCode, ErrorKind};
use crate::views::mask::{HIDDEN, Mask};

/// The largest manifest, without the values of its references.
pub const MANIFEST_BYTES_MAX: usize = 8 * 1024 * 1024;
const PROBLEMS_SHOWN_MAX: usize = 50;

/// The settings of every resource, without defaults.
type Installation = BTreeMap<(Kind, String), Values>;

/// A manifest to apply.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyManifest {
    /// TOML, as the export returns it.
    pub manifest: String,
    /// The value of each reference, under `file:PATH` or `env:VARIABLE`. The server reads no file or variable.
    #[serde(default)]
    pub references: BTreeMap<String, String>,
    /// Only validates the manifest and lists the changes. It is `offline` if the manifest uses one of the references
    /// differently than the last apply.
    #[serde(default)]
    pub dry_run: bool,
    /// A dry run that needs no references and contacts no forge or remote, for a manifest that is not trusted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
    /// Also removes the endpoints, forges and remotes that the manifest lacks. Their repositories remain.
    #[serde(default)]
    pub prune: bool,
}

/// The result of applying a valid manifest.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct Applied {
    pub dry_run: bool,
    /// The changes that were made, or that a dry run would make.
    pub changes: Vec<ResourceChange>,
    /// Why the next change failed. The listed ones remain, and applying again continues from there.
    pub error: Option<String>,
    /// The line of the manifest that `error` concerns. Null for a removal.
    pub error_line: Option<usize>,
    /// The resources that only `prune` would remove, such as `endpoint ci`.
    pub undeclared: Vec<String>,
    /// The unset variables whose stored values were kept.
    pub kept: Vec<String>,
    pub warnings: Vec<String>,
}

/// A change to one resource.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct ResourceChange {
    pub kind: Kind,
    pub name: String,
    pub action: Action,
    pub settings: Vec<SettingDifference>,
    /// The generated signing secret of a new endpoint. It is not shown again.
    pub secret: Option<String>,
    /// The URL to which the forge can send the webhooks of a new forge connection or remote.
    pub hook_url: Option<String>,
    /// The secret of those webhooks. It is not shown again.
    pub hook_secret: Option<String>,
}

/// The values of a setting as TOML, with secrets hidden. Null is the default.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SettingDifference {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
    /// Where the new value comes from, as `env:VARIABLE` or `file:PATH`. Absent if it is in the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
}

/// The type of a change.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = ResourceAction)]
pub enum Action {
    Create,
    Update,
    Remove,
}

/// The kinds of resource, in the order in which they are created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
#[schema(as = ResourceKind)]
pub enum Kind {
    Repository,
    Remote,
    Forge,
    Endpoint,
}

impl Applied {
    /// Whether a resource remains although the manifest lacks it.
    pub fn is_undeclared(&self, kind: Kind, name: &str) -> bool {
        self.undeclared.contains(&resource_id(kind, name))
    }
}

/// Identifies a resource in [`Applied::undeclared`].
fn resource_id(kind: Kind, name: &str) -> String {
    format!("{kind} {name}")
}

fn warning_text(kind: Kind, name: &str, warning: &Warning) -> String {
    format!("{kind} {name}: {}", warning.message.spell(Interface::Manifest))
}

/// With `declared_endpoints`, the settings of the other endpoints are incomplete.
async fn read_installation(app: &App, declared_endpoints: Option<&BTreeSet<String>>) -> Result<Installation, AppError> {
    let kinds = [
        (Kind::Repository, repositories::read(app).await?),
        (Kind::Remote, remotes::read(app).await?),
        (Kind::Forge, forges::read(app).await?),
        (Kind::Endpoint, endpoints::read(app, declared_endpoints).await?),
    ];
    let mut installation = Installation::new();
    for (kind, resources) in kinds {
        installation.extend(resources.into_iter().map(|(name, values)| ((kind, name), kind.without_defaults(values))));
    }
    Ok(installation)
}

impl ResourceChange {
    fn new(kind: Kind, name: String, action: Action) -> Self {
        Self { kind, name, action, settings: Vec::new(), secret: None, hook_url: None, hook_secret: None }
    }

    fn of(step: &Step) -> Self {
        let Step { entry, stored, wanted } = step;
        let shown = |key: &str, value: &Value| match value.as_str() {
            _ if entry.references.contains_key(key) => HIDDEN.to_owned(),
            Some(url) if key == "url" && entry.kind == Kind::Endpoint => value_text(&Value::from(Mask::Hide.url(url))),
            _ if is_secret(entry.kind, key, value) => HIDDEN.to_owned(),
            _ => value_text(value),
        };
        // A stored URL may have come from a reference, so any part after its host can be secret.
        let shown_as_old = |key: &str, value: &Value| match value.as_str() {
            Some(url) if key == "url" && entry.kind == Kind::Endpoint && !entry.references.contains_key(key) => {
                value_text(&Value::from(format!("{}/{HIDDEN}", references::server(url))))
            }
            _ => shown(key, value),
        };
        let difference = |key: &String| SettingDifference {
            key: key_text(key),
            old: stored.as_ref().and_then(|stored| stored.get(key)).map(|value| shown_as_old(key, value)),
            reference: entry.references.get(key).map(|reference| reference.source.id()),
            new: wanted.get(key).map(|value| shown(key, value)),
        };
        let action = if stored.is_some() { Action::Update } else { Action::Create };
        let settings = step.changed_keys().into_iter().map(difference).collect();
        Self { settings, ..Self::new(entry.kind, entry.name.clone(), action) }
    }
}

impl Kind {
    const ALL: [Self; 4] = [Self::Repository, Self::Remote, Self::Forge, Self::Endpoint];

    fn section(self) -> &'static str {
        match self {
            Self::Repository => "repositories",
            Self::Remote => "remotes",
            Self::Forge => "forges",
            Self::Endpoint => "endpoints",
        }
    }

    fn is_repository(self) -> bool {
        matches!(self, Self::Repository | Self::Remote)
    }

    /// Every key, with the value that restores its default, or null if no value does.
    fn defaults(self) -> Values {
        match self {
            Self::Repository => repositories::defaults(),
            Self::Remote => remotes::defaults(),
            Self::Forge => forges::defaults(),
            Self::Endpoint => endpoints::defaults(),
        }
    }

    /// Like [`Self::defaults`], for a resource with these values.
    fn defaults_for(self, values: &Values) -> Values {
        let mut defaults = self.defaults();
        if self == Self::Endpoint {
            defaults.extend(endpoints::dependent_defaults(values));
        }
        defaults
    }

    /// The settings that are chosen at creation.
    fn fixed_keys(self) -> &'static [&'static str] {
        match self {
            Self::Repository => &["object_format"],
            Self::Remote => &[],
            Self::Forge => &["kind", "url"],
            Self::Endpoint => &["format", "alerts"],
        }
    }

    /// Whether a remote or forge must be contacted to validate these settings.
    fn needs_probe(self, stored: Option<&Values>, wanted: &Values) -> bool {
        let access = |values: &Values| {
            let mut values = self.without_defaults(values.clone());
            values.remove("interval_s");
            values.remove("clone_url_from");
            values.remove(values::NAME);
            values
        };
        stored.map(access) != Some(access(wanted))
    }

    fn without_defaults(self, mut values: Values) -> Values {
        let defaults = self.defaults_for(&values);
        values.retain(|key, value| !value.is_null() && defaults.get(key) != Some(value));
        values
    }
}

/// The errors in a manifest, with their lines.
#[derive(Default)]
struct Problems {
    found: BTreeSet<(usize, String)>,
    is_transient: bool,
}

impl Problems {
    fn add(&mut self, line: usize, text: String) {
        self.found.insert((line, text));
        if self.found.len() > PROBLEMS_SHOWN_MAX {
            self.found.pop_last();
        }
    }

    fn add_error(&mut self, entry: &Entry, error: &AppError) {
        let (line, text) = entry.locate(error);
        self.add(line, text);
        self.is_transient |= error.kind == ErrorKind::Unavailable;
    }

    /// The error's message has one line for each problem.
    fn into_result<T>(self, value: T) -> Result<T, AppError> {
        if self.found.is_empty() {
            return Ok(value);
        }
        let shown = self.found.iter();
        let message = Vec::from_iter(shown.map(|(line, text)| format!("line {line}: {}", text.replace('\n', " "))));
        let message = message.join("\n");
        let error = if self.is_transient { AppError::unavailable(message) } else { AppError::invalid(message) };
        Err(error.code(ErrorCode::InvalidManifest).hint("Nothing was changed."))
    }
}

#[cfg(test)]
mod tests {
    use surehook_core::model::message::Setting;
    use surehook_outbox::InvalidSetting;
    use surehook_outbox::model::invalid_setting::InvalidReason;

    use super::*;

    #[test]
    fn the_settings_are_the_keys_of_a_manifest() {
        let mut keys = BTreeSet::from_iter(Kind::ALL.into_iter().flat_map(|kind| kind.defaults().into_keys()));
        // This key is not stored, and the name is in the table's header.
        keys.remove(scopes::ALLOW_MISSING);
        // A command or a form chooses the default scope by omitting the repositories.
        keys.remove(endpoints::DEFAULT_SCOPE);
        keys.insert(Setting::Name.key().into());
        assert_eq!(keys, Setting::ALL.iter().map(|setting| setting.key().to_owned()).collect());
    }

    #[test]
    fn an_error_has_the_line_and_the_key_of_its_setting() {
        let manifest =
            "[endpoints.ci]\nurl = 'http://10.0.0.1'\nheaders.Accept = 'a'\nheaders.Host = 'b'\ntags = ['url']";
        let entry = document::parse(manifest).unwrap().remove(0);
        let (line, text) = entry.locate(&InvalidSetting::from(InvalidReason::PrivateAddress("10.0.0.1".into())).into());
        assert_eq!(line, 2);
        assert_eq!(
            text,
            "endpoint ci: url: 10.0.0.1 is not a public address; use allow_private = true to allow loopback and \
             private addresses, or allowed_ranges for one network."
        );
        let header = InvalidSetting::from(InvalidReason::Header { name: "Host".into(), problem: "reserved".into() });
        assert_eq!(entry.locate(&header.into()).0, 4);
        let misleading = AppError::invalid("Invalid \"url\", as in --allow-range.");
        assert_eq!(entry.locate(&misleading), (1, format!("endpoint ci: {misleading}")));
    }
}
