//! Refuses a manifest that would reset a value which an upgrade has chosen.
//!
//! An omitted key always means its default. The author of an older manifest cannot know of such a value, so the
//! resource's table must name its key once. That apply deletes the record of the value.

use surehook_store::endpoints::endpoint_checks;
use surehook_store::forges as connections;

use super::document::Entry;
use super::values::{self, Values, members, value_text};
use super::{Installation, Kind, Problems};
use crate::{App, AppError};

/// The values that an upgrade has chosen, and that no applied manifest has named since.
#[derive(Default)]
pub(super) struct RetainedSettings {
    values: Installation,
    /// The resources that have such values, under their names in the manifest.
    declared: Vec<(Kind, String)>,
}

impl RetainedSettings {
    pub(super) async fn read(app: &App) -> Result<Self, AppError> {
        let session = app.database.session().await?;
        let kinds = [
            (Kind::Endpoint, endpoint_checks::retained_settings(&session).await?),
            (Kind::Forge, connections::retained_settings(&session).await?),
        ];
        let mut values = Installation::new();
        for (kind, resources) in kinds {
            for (name, json) in resources {
                values.insert((kind, name), members(serde_json::from_str(&json).unwrap_or_default()));
            }
        }
        Ok(Self { values, declared: Vec::new() })
    }

    /// Adds a problem for each such value that is still stored, if the table omits its key.
    pub(super) fn require_keys(&mut self, entry: &Entry, stored: Option<&Values>, problems: &mut Problems) {
        let name = values::old_name(stored).unwrap_or(&entry.name).to_owned();
        let Some((retained, stored)) = self.values.get(&(entry.kind, name)).zip(stored) else { return };
        self.declared.push((entry.kind, entry.name.clone()));
        let defaults = entry.kind.defaults_for(stored);
        for (key, value) in retained {
            let is_named = entry.values.contains_key(key) || entry.references.contains_key(key);
            if is_named || stored.get(key) != Some(value) {
                continue;
            }
            let Some(default) = defaults.get(key) else { continue };
            let problem = format!(
                "Omitting {key} would reset the value that an upgrade has set. To keep it, add {key} = {}, or export \
                 the manifest again. For the default, add {key} = {}.",
                value_text(value),
                value_text(default),
            );
            problems.add(entry.line, format!("{}: {problem}", entry.subject()));
        }
    }

    /// Deletes the records of the declared resources, once the manifest is applied.
    pub(super) async fn forget_declared(&self, app: &App) -> Result<(), AppError> {
        for (kind, name) in &self.declared {
            let session = app.database.session().await?;
            if *kind == Kind::Forge {
                connections::forget_retained_settings(&session, name).await?;
            } else {
                endpoint_checks::forget_retained_settings(&session, name).await?;
            }
        }
        Ok(())
    }
}
