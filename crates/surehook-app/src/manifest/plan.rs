//! Validates every entry of a manifest and compares it with the installation. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use surehook_runtime::admission;
use surehook_store::repositories::former_names::{self, FormerNames};
use uuid::Uuid;

use super::document::Entry;
use super::offline::{self, Unvalidated};
use super::retained::RetainedSettings;
use super::scopes::{self, ALLOW_MISSING};
use super::values::{Values, at_key};
use super::{Installation, Kind, Problems, endpoints, forges, references, remotes, repositories};
use crate::{App, AppError, ErrorKind};

/// The work that makes an installation match a manifest.
#[derive(Default)]
pub(super) struct Plan {
    /// Whether the validation must do without references, and without requests to forges and remotes.
    pub(super) is_offline: bool,
    pub(super) steps: Vec<Step>,
    pub(super) former_names: FormerNames,
    pub(super) retained: RetainedSettings,
    /// The repository that each name in a scope had during the validation.
    pub(super) repository_ids: BTreeMap<String, Uuid>,
    /// The repositories that the steps so far will create.
    pub(super) new_repositories: BTreeSet<String>,
    /// The names in scopes that no repository will have.
    pub(super) missing_repositories: BTreeSet<String>,
    /// The organizations of the stored and the declared connections.
    pub(super) orgs: Vec<String>,
    /// Those whose repositories are unknown, because the plan is offline.
    pub(super) unlisted_orgs: Vec<String>,
    /// The stored connections whose repositories are among the new ones.
    pub(super) previewed_forges: BTreeSet<Uuid>,
    /// Those of them that no step lists.
    pub(super) forges_to_list: Vec<String>,
    /// The variables that are not set, and stand for a stored value.
    pub(super) kept: Vec<String>,
    /// Saving reports these again, and more.
    pub(super) warnings: Vec<String>,
    /// Warnings about the parts of the manifest that will have no effect, or an unintended one.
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
        let defaults = self.entry.kind.defaults_for(&self.wanted);
        let value = |key: &String| self.wanted.get(key).or(defaults.get(key)).cloned().unwrap_or_default();
        self.changed_keys().into_iter().map(|key| (key.clone(), value(key))).collect()
    }
}

impl Plan {
    /// A plan without steps.
    pub(super) async fn start(app: &App, installation: &Installation) -> Result<Self, AppError> {
        let former_names = former_names::all(&app.database.session().await?).await?;
        Ok(Self {
            former_names,
            retained: RetainedSettings::read(app).await?,
            orgs: scopes::organizations(installation),
            ..Self::default()
        })
    }

    /// Makes the validation do without references and requests. `warning` says why.
    pub(super) fn go_offline(&mut self, warning: &str) {
        self.is_offline = true;
        self.warnings.push(warning.to_owned());
    }

    /// Adds a step for each entry that differs. Fails with the problems of all entries.
    pub(super) async fn complete(
        mut self,
        app: &App,
        entries: Vec<Entry>,
        resolved: &BTreeMap<String, String>,
        installation: &Installation,
    ) -> Result<Self, AppError> {
        let mut problems = Problems::default();
        for mut entry in entries {
            let stored = installation.get(&(entry.kind, entry.name.clone()));
            if entry.kind.is_repository() {
                self.new_repositories.insert(entry.name.clone());
            }
            let mut unvalidated = Unvalidated::default();
            if self.is_offline {
                unvalidated = offline::assume_references(&mut entry, stored);
                self.warnings.append(&mut unvalidated.warnings);
            } else {
                let Some(kept) = references::resolve(&mut entry, resolved, stored, &mut problems) else { continue };
                self.kept.extend(kept);
            }
            if !references::keep_omitted(&mut entry, stored, &mut problems) {
                continue;
            }
            self.retained.require_keys(&entry, stored, &mut problems);
            let checked = if unvalidated.is_whole_table() {
                self.add_unlisted_org(&entry.values);
                Ok(entry.kind.without_defaults(entry.values.clone()))
            } else {
                admission::transient(self.check(app, &entry, stored)).await
            };
            match checked {
                Ok(mut wanted) => {
                    wanted.append(&mut unvalidated.values);
                    if Some(&wanted) != stored {
                        // Any number of tables can refer to the same large file.
                        let referenced = entry.references.keys().filter_map(|key| entry.values.get(key)?.as_str());
                        let bytes = referenced.map(str::len).sum();
                        admission::charge_patiently(admission::cost(bytes, wanted.len())).await?;
                        self.steps.push(Step { entry, stored: stored.cloned(), wanted });
                    }
                }
                Err(error) => {
                    let (line, text) = entry.locate(&error);
                    problems.add(line, text);
                    problems.is_transient |= error.kind == ErrorKind::Unavailable;
                }
            }
        }
        problems.into_result(self)
    }

    /// Records that a connection with these settings may have any repository of its organization.
    pub(super) fn add_unlisted_org(&mut self, values: &Values) {
        self.unlisted_orgs.extend(values.get("org").and_then(Value::as_str).map(str::to_owned));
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
            Kind::Remote => remotes::check(app, name, values.clone(), stored, self).await?,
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
