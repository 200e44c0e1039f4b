//! Reads the contents of `endpoints.routing`: an endpoint's filter and templates.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use surehook_core::model::endpoints::filter::PushFilter;
use surehook_outbox::store::publishing::routing;
use surehook_runtime::{DatabaseError, Sql};
use uuid::Uuid;

use crate::payload::formats::template::Template;

/// An endpoint's filter and templates.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Routing {
    pub filter: PushFilter,
    pub template: Template,
    /// Why the stored settings are invalid. The filter is then unknown, and no push may be sent.
    #[serde(skip)]
    pub error: Option<String>,
}

impl Routing {
    /// Reads the settings of an endpoint; the defaults if it has none.
    pub async fn load(client: &impl Sql, endpoint_id: Uuid) -> Result<Self, DatabaseError> {
        Ok(Self::parse(routing::subscription(client, endpoint_id).await?.routing.as_deref()))
    }

    /// Reads the settings of existing endpoints, in the same order.
    pub async fn load_many(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Self>, DatabaseError> {
        let subscriptions = routing::subscriptions(client, endpoint_ids).await?;
        Ok(subscriptions.iter().map(|subscription| Self::parse(subscription.routing.as_deref())).collect())
    }

    /// The text for `endpoints.routing`.
    pub(super) fn to_stored(&self) -> String {
        json!(self).to_string()
    }

    /// Of invalid settings, keeps the templates that can be read, so that a repair does not lose them.
    pub(super) fn parse(stored: Option<&str>) -> Self {
        let Some(stored) = stored else { return Self::default() };
        let stored = serde_json::from_str::<Value>(stored).unwrap_or_default();
        let error = match Self::deserialize(&stored) {
            // A misspelled filter would otherwise pass everything.
            Ok(routing) => match unknown_field(&stored, &json!(routing)) {
                Some(name) => format!("unknown field {name:?}"),
                None => return routing,
            },
            Err(error) => error.to_string(),
        };
        let text = |name: &str| stored["template"][name].as_str().map(str::to_owned);
        Self {
            filter: PushFilter::default(),
            template: Template { path: text("path"), body: text("body"), content_type: text("content_type") },
            error: Some(format!("the stored routing settings are invalid ({error})")),
        }
    }
}

/// A member of `stored`, at any depth, that `known` lacks.
fn unknown_field<'a>(stored: &'a Value, known: &Value) -> Option<&'a str> {
    stored.as_object()?.iter().find_map(|(name, value)| match known.get(name) {
        Some(known) => unknown_field(value, known),
        None => Some(name.as_str()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The previous release withholds every push from an endpoint whose settings have a field that it does not know.
    #[test]
    fn the_stored_settings_have_only_the_fields_of_the_previous_release() {
        let released = json!({
            "filter": { "branches": [], "tags": [], "refs": [], "paths": [], "skip_ci": false, "skip_deletions": false },
            "template": { "path": null, "body": null, "content_type": null },
        });
        assert_eq!(serde_json::from_str::<Value>(&Routing::default().to_stored()).unwrap(), released);
    }
}
