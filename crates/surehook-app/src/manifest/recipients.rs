//! Compares where a manifest sends each variable and file with where the last apply sent it. Only names are compared,
//! so an offline check can do it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use surehook_core::model::forges::remote::RemoteUrl;
use surehook_store::manifest::references::{self, ReferenceUse};

use super::document::Entry;
use super::references::{is_sent, server};
use super::{Installation, Kind, resource_id};
use crate::{App, AppError};

/// The references in a manifest.
pub(super) struct Recipients {
    resources: Vec<String>,
    uses: Vec<ReferenceUse>,
}

impl Recipients {
    /// The values of the references must not be filled in yet.
    pub(super) fn of(entries: &[Entry]) -> Self {
        let mut recipients = Self { resources: Vec::new(), uses: Vec::new() };
        for entry in entries {
            let resource = resource_id(entry.kind, &entry.name);
            for (key, reference) in &entry.references {
                // A referenced format may be one that sends the secret.
                let is_sent = is_sent(key, &entry.values)
                    || ["username", "body_template"].contains(&key.as_str())
                    || entry.references.contains_key("format");
                recipients.uses.push(ReferenceUse {
                    resource: resource.clone(),
                    key: key.clone(),
                    source: reference.source.id(),
                    recipient: is_sent.then(|| recipient(entry)),
                });
            }
            recipients.resources.push(resource);
        }
        recipients
    }

    /// Whether one of the `resolved` values has a setting or a server that it did not have in the last apply.
    pub(super) async fn has_new_use(
        &self,
        app: &App,
        installation: &Installation,
        resolved: &BTreeMap<String, String>,
    ) -> Result<bool, AppError> {
        let applied = BTreeSet::from_iter(applied_uses(app, installation).await?);
        Ok(self.uses.iter().any(|used| resolved.contains_key(&used.source) && !applied.contains(used)))
    }

    /// Names each reference that goes to a new server, or replaces another one.
    pub(super) async fn warnings(&self, app: &App, installation: &Installation) -> Result<Vec<String>, AppError> {
        let applied = applied_uses(app, installation).await?;
        let known = BTreeSet::from_iter(applied.iter().map(|used| (&used.source, &used.recipient)));
        let sources = BTreeMap::from_iter(applied.iter().map(|used| ((&used.resource, &used.key), &used.source)));
        let mut warnings = Vec::new();
        for ReferenceUse { resource, key, source, recipient } in &self.uses {
            if let Some(server) = recipient.as_ref().filter(|_| !known.contains(&(source, recipient))) {
                warnings.push(format!("{resource}: {key} will send {source} to {server}, which is new for it."));
            } else if let Some(former) = sources.get(&(resource, key)).filter(|former| **former != source) {
                warnings.push(format!("{resource}: {key} will come from {source} instead of {former}."));
            }
        }
        Ok(warnings)
    }

    pub(super) async fn record(&self, app: &App) -> Result<(), AppError> {
        Ok(references::replace(&app.database, &self.resources, &self.uses).await?)
    }
}

/// The references with which the existing resources were last applied.
async fn applied_uses(app: &App, installation: &Installation) -> Result<Vec<ReferenceUse>, AppError> {
    let existing = Vec::from_iter(installation.keys().map(|(kind, name)| resource_id(*kind, name)));
    Ok(references::list(&app.database, &existing).await?)
}

/// The server that a table's requests go to, without the parts of its URL that can be secret.
fn recipient(entry: &Entry) -> String {
    let text = |key: &str| entry.values.get(key).and_then(Value::as_str);
    match (entry.references.get("url"), text("url")) {
        (Some(reference), _) => format!("the URL in {}", reference.source.id()),
        (None, Some(url)) if entry.kind == Kind::Remote => {
            RemoteUrl::parse_displayed(url).map_or_else(|_| server(url), |(url, _)| server(url.as_str()))
        }
        (None, Some(url)) => server(url),
        (None, None) => format!("the default server of {}", text("kind").or(text("format")).unwrap_or("its kind")),
    }
}
