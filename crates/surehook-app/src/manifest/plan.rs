//! Validates every entry of a manifest and compares it with the installation. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use url::Url;
use uuid::Uuid;

use super::document::{Entry, Reference, Source};
use super::scopes::{self, ALLOW_MISSING};
use super::values::{HEADER_PREFIX, Values, at_key};
use super::{Installation, Kind, Problems, endpoints, forges, remotes, repositories};
use crate::{App, AppError, ErrorKind};

/// These have no default to return to: the server generates a secret, and the first push selects a branch.
const KEPT_IF_OMITTED: [&str; 2] = ["secret", "default_branch"];

/// The work that makes an installation match a manifest.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// The repositories that the steps so far will create.
    pub(super) new_repositories: BTreeSet<String>,
    /// The names in scopes that no repository will have.
    pub(super) missing_repositories: BTreeSet<String>,
    /// The organizations of the stored and the declared connections.
    pub(super) orgs: Vec<String>,
    /// The stored connections whose repositories are among the new ones.
    pub(super) previewed_forges: BTreeSet<Uuid>,
    /// Those of them that no step lists.
    pub(super) forges_to_list: Vec<String>,
    /// The variables that are not set, and stand for a stored value.
    pub(super) kept: Vec<String>,
    /// Saving reports these again, and more.
    pub(super) warnings: Vec<String>,
    /// Warnings about the parts of the manifest that will have no effect.
    pub(super) omissions: Vec<String>,
}

/// A resource to create or update. Its values are normalized, and omit defaults.
pub(super) struct Step {
    pub(super) entry: Entry,
    pub(super) stored: Option<Values>,
    pub(super) wanted: Values,
}

impl Step {
    pub(super) fn changed_keys(&self) -> BTreeSet<&String> {
        let keys = self.wanted.keys().chain(self.stored.iter().flat_map(Values::keys));
        keys.filter(|key| self.wanted.get(*key) != self.stored.as_ref().and_then(|stored| stored.get(*key))).collect()
    }

    /// The settings that change, with the default for each that was removed.
    pub(super) fn changes(&self) -> Values {
        let defaults = self.entry.kind.defaults();
        let value = |key: &String| self.wanted.get(key).or(defaults.get(key)).cloned().unwrap_or_default();
        self.changed_keys().into_iter().map(|key| (key.clone(), value(key))).collect()
    }
}

impl Plan {
    /// Fails with the problems of all entries.
    pub(super) async fn new(
        app: &App,
        entries: Vec<Entry>,
        resolved: &BTreeMap<String, String>,
        installation: &Installation,
    ) -> Result<Self, AppError> {
        let mut plan = Self { orgs: scopes::organizations(installation), ..Self::default() };
        let mut problems = Problems::default();
        for mut entry in entries {
            let stored = installation.get(&(entry.kind, entry.name.clone()));
            if entry.kind.is_repository() {
                plan.new_repositories.insert(entry.name.clone());
            }
            if !plan.resolve(&mut entry, resolved, stored, &mut problems) {
                continue;
            }
            let checked = Box::pin(plan.check(app, &entry, stored)).await;
            match checked {
                Ok(wanted) if Some(&wanted) == stored => {}
                Ok(wanted) => plan.steps.push(Step { entry, stored: stored.cloned(), wanted }),
                Err(error) => {
                    let (line, text) = entry.locate(&error);
                    problems.add(line, text);
                    problems.is_transient |= error.kind == ErrorKind::Unavailable;
                }
            }
        }
        problems.into_result(plan)
    }

    /// Fills in the referenced and the kept values. Returns whether all are there.
    fn resolve(
        &mut self,
        entry: &mut Entry,
        resolved: &BTreeMap<String, String>,
        stored: Option<&Values>,
        problems: &mut Problems,
    ) -> bool {
        let mut missing = Vec::new();
        for (key, reference) in &entry.references {
            // Whitespace is significant only in a request's body.
            let text = resolved.get(&reference.source.id()).filter(|text| !text.trim().is_empty());
            match text.map(|text| if key == "body_template" { text.as_str() } else { text.trim() }) {
                Some(text) => drop(entry.values.insert(key.clone(), text.replace("\r\n", "\n").into())),
                None => missing.push((key, reference)),
            }
        }
        let is_redirected = entry.values.get("url").zip(stored.and_then(|stored| stored.get("url")));
        let is_redirected = is_redirected.is_some_and(|(new, old)| !is_same_server(new, old));
        let mut is_complete = true;
        for (key, Reference { source, keep, line }) in missing {
            let is_sent = matches!(key.as_str(), "token" | "ssh_key") || key.starts_with(HEADER_PREFIX);
            let problem = match (source, stored.and_then(|stored| stored.get(key))) {
                (Source::File(path), _) => format!("the file {path} is empty"),
                (Source::Env(name), _) if !keep => format!("the variable {name} is not set"),
                (Source::Env(name), None) => format!("the variable {name} is not set, and there is no value to keep"),
                (Source::Env(name), _) if is_redirected && is_sent => {
                    format!("the variable {name} is not set, and a stored credential is never sent to another server")
                }
                (Source::Env(name), Some(value)) => {
                    entry.values.insert(key.clone(), value.clone());
                    self.kept.push(name.clone());
                    continue;
                }
            };
            problems.add(*line, format!("{} {}: {key}: {problem}.", entry.kind, entry.name));
            is_complete = false;
        }
        if let Some(stored) = stored {
            keep_omitted(&mut entry.values, stored);
        }
        is_complete
    }

    async fn check(&mut self, app: &App, entry: &Entry, stored: Option<&Values>) -> Result<Values, AppError> {
        let Entry { kind, name, values, .. } = entry;
        let mut settings = kind.without_defaults(values.clone());
        settings.retain(|key, value| !(key == ALLOW_MISSING && value.is_boolean()));
        if let Some(stored) = stored.filter(|stored| **stored == settings) {
            return Ok(stored.clone());
        }
        let wanted = match kind {
            Kind::Repository => repositories::check(app, name, values.clone(), stored, self).await?,
            Kind::Remote => remotes::check(app, name, values.clone(), stored).await?,
            Kind::Forge => forges::check(app, name, values.clone(), stored, self).await?,
            Kind::Endpoint => endpoints::check(app, name, values.clone(), stored, self).await?,
        };
        let wanted = kind.without_defaults(wanted);
        let is_changed = |key: &&&str| stored.is_some_and(|stored| stored.get(**key) != wanted.get(**key));
        match kind.fixed_keys().iter().find(is_changed) {
            Some(key) => Err(at_key(key, AppError::conflict(format!("{key} cannot be changed.")))
                .hint(format!("Declare another {kind} under a new name."))),
            None => Ok(wanted),
        }
    }
}

fn keep_omitted(values: &mut Values, stored: &Values) {
    // A rotation continues until the manifest has another secret.
    let is_rotating = values.get("secret").is_none_or(|secret| Some(secret) == stored.get("secret"));
    for key in KEPT_IF_OMITTED.into_iter().chain(is_rotating.then_some("secret_next")) {
        if let Some(value) = stored.get(key) {
            values.entry(key.into()).or_insert_with(|| value.clone());
        }
    }
}

fn is_same_server(new: &Value, old: &Value) -> bool {
    let server = |url: &Value| {
        let text = url.as_str().unwrap_or_default();
        match Url::parse(text).ok().filter(Url::has_host) {
            Some(url) => format!("{}://{:?}:{:?}", url.scheme(), url.host_str(), url.port()),
            // USER@HOST:PATH
            None => text.split(':').next().unwrap_or_default().to_owned(),
        }
    };
    server(new) == server(old)
}
