//! Forge connections in a manifest.

use std::collections::BTreeMap;

use secrecy::ExposeSecret as _;
use serde_json::{Value, json};
use surehook_core::model::forges::{CloneUrlFrom, ForgeSettings};
use surehook_core::model::message::{Setting, Warning, WarningCode};
use surehook_forge::Credential;
use surehook_store::forges::{self as rows, budgets, credentials};

use super::document::Entry;
use super::plan::{Plan, Step};
use super::values::{NAME, Values, members, old_name, request};
use super::{Installation, Kind, ResourceChange};
use crate::forges::{self, AUTOMATIC_INTERVAL, AddForge, RemoveForge};
use crate::{App, AppError, ErrorKind};

pub(super) fn defaults() -> Values {
    members(json!({
        "kind": null, "url": null, "org": null, "token": null, "app_id": null, "app_key": null,
        "interval_s": AUTOMATIC_INTERVAL, "includes": [], "excludes": [], "allow_private": false, "ca_certificates": "",
        "clone_url_from": CloneUrlFrom::default(),
    }))
}

fn describe(settings: &ForgeSettings, credential: Option<&Credential>, is_interval_chosen: bool) -> Values {
    let ForgeSettings {
        kind,
        url,
        org,
        interval_s,
        includes,
        excludes,
        allow_private,
        ca_certificates,
        clone_url_from,
        paused: _,
    } = settings;
    let interval_s = if is_interval_chosen { *interval_s } else { AUTOMATIC_INTERVAL };
    let secret = credential.map(|credential| credential.secret().expose_secret());
    let app_id = credential.and_then(Credential::app_id);
    let (token, app_key) = if app_id.is_some() { (None, secret) } else { (secret, None) };
    members(json!({
        "kind": kind, "url": url.as_str(), "org": org, "token": token, "app_id": app_id, "app_key": app_key,
        "interval_s": interval_s, "excludes": excludes, "allow_private": allow_private, "ca_certificates": ca_certificates,
        "includes": includes,
        "clone_url_from": clone_url_from,
    }))
}

pub(super) async fn read(app: &App) -> Result<Vec<(String, Values)>, AppError> {
    let session = app.database.session().await?;
    let mut all = Vec::new();
    for listed in rows::list(&session).await? {
        let Some(forge) = rows::find(&session, listed.connection_id).await? else { continue };
        let credential = credentials::read(&session, forge.connection_id).await?;
        let is_chosen = budgets::is_interval_chosen(&session, forge.connection_id).await?;
        all.push((forge.name, describe(&forge.settings, credential.as_ref(), is_chosen)));
    }
    Ok(all)
}

/// As for a remote, `allow_private` is always explicit.
fn add_request(name: &str, mut values: Values) -> Result<AddForge, AppError> {
    values.insert("name".into(), name.into());
    values.entry("allow_private".into()).or_insert(false.into());
    if let Some(kind) = values.get_mut("kind")
        && let Some(text) = kind.as_str()
    {
        *kind = text.to_lowercase().into();
    }
    request(&values)
}

/// Identifies an organization. Only one connection can follow it.
fn owner(values: &Values) -> String {
    json!([values.get("url"), values.get("org")]).to_string().to_lowercase()
}

/// The [`owner`] in a table that is not yet validated.
fn declared_owner(app: &App, entry: &Entry, resolved: &BTreeMap<String, String>) -> Option<String> {
    let mut values = members(json!({ "token": "unused" }));
    for key in ["kind", "url", "org"] {
        let referenced = entry.references.get(key).and_then(|reference| resolved.get(&reference.source.id()));
        let value = referenced.map(|text| Value::from(text.trim())).or_else(|| entry.values.get(key).cloned());
        values.extend(value.map(|value| (key.to_owned(), value)));
    }
    let (settings, _) = add_request(&entry.name, values).ok()?.resolve(app).ok()?;
    Some(owner(&describe(&settings, None, false)))
}

/// Files each connection that would be pruned under the name of the new table that has its organization.
pub(super) fn match_renamed(
    app: &App,
    entries: &[Entry],
    resolved: &BTreeMap<String, String>,
    installation: &mut Installation,
) {
    let declared = Vec::from_iter(entries.iter().filter(|entry| entry.kind == Kind::Forge));
    for entry in &declared {
        let key = (Kind::Forge, entry.name.clone());
        let wanted = declared_owner(app, entry, resolved);
        if installation.contains_key(&key) {
            continue;
        }
        let found = installation.iter().find(|((kind, name), values)| {
            *kind == Kind::Forge && Some(owner(values)) == wanted && declared.iter().all(|other| other.name != *name)
        });
        let old_key = found.map(|(key, _)| key.clone());
        if let Some(((_, old_name), mut values)) = old_key.and_then(|key| installation.remove_entry(&key)) {
            values.insert(NAME.into(), old_name.into());
            installation.insert(key, values);
        }
    }
}

pub(super) async fn check(
    app: &App,
    name: &str,
    values: Values,
    stored: Option<&Values>,
    plan: &mut Plan,
) -> Result<Values, AppError> {
    let add = add_request(name, values)?;
    let (settings, credential) = add.resolve(app)?;
    let is_chosen = add.interval_s.is_some_and(|interval_s| interval_s != AUTOMATIC_INTERVAL);
    let mut wanted = describe(&settings, Some(&credential), is_chosen);
    wanted.extend(old_name(stored).map(|_| (NAME.to_owned(), Value::from(name))));
    plan.orgs.push(settings.org.clone());
    let own = rows::find_by_name(&app.database.session().await?, old_name(stored).unwrap_or(name)).await?;
    let own_id = own.as_ref().map(|forge| forge.connection_id);
    forges::require_unique(app, name, &settings, own_id).await.map_err(|error| match error.kind {
        ErrorKind::Conflict if stored.is_none() => {
            error.hint("To rename that connection, leave its table out and apply with --prune.")
        }
        _ => error,
    })?;
    let is_rival = |step: &&Step| step.entry.kind == Kind::Forge && owner(&step.wanted) == owner(&wanted);
    if let Some(other) = plan.steps.iter().find(is_rival) {
        return Err(
            AppError::conflict(format!("The connection {} has the same org.", other.entry.name)).about(Setting::Org)
        );
    }
    // The caller rejects such a change. A probe would first send the stored token to the other server.
    let is_moved = stored.is_some_and(|stored| ["kind", "url"].iter().any(|key| stored.get(*key) != wanted.get(*key)));
    let needs_probe = !is_moved && Kind::Forge.needs_probe(stored, &wanted);
    if needs_probe && plan.is_offline {
        plan.add_unlisted_org(&wanted);
    } else if needs_probe {
        app.open_storage().await?;
        let listed = forges::preview(&settings, &credential).await?;
        plan.previewed_forges.extend(own_id);
        if own.is_none_or(|forge| !forge.settings.paused) {
            plan.new_repositories.extend(listed);
        }
    }
    Ok(wanted)
}

pub(super) async fn save(app: &App, step: &Step, change: &mut ResourceChange) -> Result<Vec<Warning>, AppError> {
    let name = &step.entry.name;
    if step.stored.is_some() {
        let mut changes = step.changes();
        if let Some(old_name) = old_name(step.stored.as_ref()) {
            forges::rename(app, old_name, name).await?;
            changes.remove(NAME);
        }
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        let warnings = forges::update(app, name, request(&changes)?).await?.warnings;
        // A manifest always gives the whole list.
        return Ok(warnings.into_iter().filter(|warning| warning.code != WarningCode::DroppedEntry).collect());
    }
    let added = forges::add(app, add_request(name, step.wanted.clone())?).await?;
    change.hook_url = Some(added.value.forge.hook_url);
    change.hook_secret = added.value.hook_secret;
    Ok(added.warnings)
}

/// Fails if an endpoint depends on the connection for its builds. `leaving` are those that the manifest may take off it.
pub(super) async fn check_removal(app: &App, name: &str, leaving: &[&str]) -> Result<(), AppError> {
    let Some(forge) = rows::find_by_name(&app.database.session().await?, name).await? else { return Ok(()) };
    let dependent = Box::pin(forges::always_sending_endpoints(app, &forge)).await?;
    let Some(endpoint) = dependent.iter().filter(|endpoint| !leaving.contains(&endpoint.as_str())).min() else {
        return Ok(());
    };
    Err(AppError::conflict(format!(
        "Pruning connection {name} would stop its webhooks to endpoint {endpoint}. Keep its table in the manifest, or \
         turn the receiver's own webhook back on in the forge, and run: surehook forge remove {name}"
    )))
}

pub(super) async fn remove(app: &App, name: &str) -> Result<Vec<Warning>, AppError> {
    // The endpoints now have the manifest's settings.
    check_removal(app, name, &[]).await?;
    Ok(forges::remove(app, name, RemoveForge { delete_mirrors: false }).await?.warnings)
}
