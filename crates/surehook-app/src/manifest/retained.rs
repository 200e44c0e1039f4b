//! Keeps the values that an upgrade has set to preserve the behavior of an earlier release.
//!
//! A manifest of that release cannot have their keys. Omitting one therefore does not restore its default.

use surehook_outbox::internal::endpoints;
use surehook_store::forges as connections;

use super::document::Entry;
use super::values::{Values, members};
use super::{Installation, Kind, forges};
use crate::{App, AppError};

/// The values that an upgrade has set, for each resource that has any.
#[derive(Default)]
pub(super) struct RetainedSettings(Installation);

impl RetainedSettings {
    pub(super) async fn read(app: &App) -> Result<Self, AppError> {
        let session = app.database.session().await?;
        let kinds = [
            (Kind::Endpoint, endpoints::retained_settings(&session).await?),
            (Kind::Forge, connections::retained_settings(&session).await?),
        ];
        let mut retained = Installation::new();
        for (kind, resources) in kinds {
            for (name, json) in resources {
                retained.insert((kind, name), members(serde_json::from_str(&json).unwrap_or_default()));
            }
        }
        Ok(Self(retained))
    }

    /// Fills in each such value that is still stored, if the table omits its key.
    pub(super) fn keep_omitted(&self, entry: &mut Entry, stored: Option<&Values>) {
        let name = forges::old_name(stored).unwrap_or(&entry.name).to_owned();
        let Some((retained, stored)) = self.0.get(&(entry.kind, name)).zip(stored) else { return };
        for (key, value) in retained {
            if stored.get(key) == Some(value) {
                entry.values.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
    }
}
