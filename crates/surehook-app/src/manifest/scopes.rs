//! The repositories that an endpoint names, but that the installation lacks and the manifest does not declare.

use serde_json::Value;
use surehook_core::model::forges::name_in;
use surehook_core::model::message::Setting;
use surehook_outbox::model::scope::Selector;
use surehook_store::repositories::find_by_name;

use super::plan::Plan;
use super::values::Values;
use super::{Installation, Kind};
use crate::forges::{self, Coverage};
use crate::{App, AppError, repositories};

/// Lets an endpoint name repositories that do not exist. It is not stored.
pub(super) const ALLOW_MISSING: &str = "allow_missing";
/// Follows the name of a deleted repository, so that a new one with that name does not match.
pub(super) const DELETED_SUFFIX: &str = " (deleted)";

/// Each suggestion compares a name with those of all repositories.
const SUGGESTIONS_MAX: usize = 50;

/// The organizations of the stored forge connections.
pub(super) fn organizations(installation: &Installation) -> Vec<String> {
    Vec::from_iter(installation.values().filter_map(|values| Some(values.get("org")?.as_str()?.to_owned())))
}

/// Whether an empty installation would reject one of this endpoint's scopes.
pub(super) fn needs_allow_missing(endpoint: &Values, installation: &Installation, orgs: &[String]) -> bool {
    let has_table = |name: &str| {
        [Kind::Repository, Kind::Remote].iter().any(|kind| installation.contains_key(&(*kind, name.to_owned())))
    };
    names(endpoint).iter().any(|name| !(Selector::is_glob(name) || has_table(name) || is_in(name, orgs)))
}

/// The name that a forge's repository has there, if the scope has it in another case. Any other scope is unchanged.
pub(super) async fn spelled_as_in_forge(
    app: &App,
    name: &str,
    stored: Option<&Values>,
    plan: &mut Plan,
) -> Result<String, AppError> {
    if !is_in(name, &plan.orgs) || repositories::parse_name(name).is_err() || plan.new_repositories.contains(name) {
        return Ok(name.to_owned());
    }
    if let Some(repository) = repositories::find_in_any_case(app, name).await? {
        return Ok(repository.name);
    }
    let is_stored = stored.is_some_and(|stored| names(stored).contains(&name));
    if !is_stored && !plan.is_offline && !is_in(name, &plan.unlisted_orgs) {
        is_new_upstream(app, name, plan).await?;
    }
    let listed = plan.new_repositories.iter().find(|listed| listed.eq_ignore_ascii_case(name));
    Ok(listed.map_or(name, String::as_str).to_owned())
}

/// Checks one scope of an endpoint. Returns a warning if no repository will have this name.
pub(super) async fn check(
    app: &App,
    name: &str,
    stored: Option<&Values>,
    allow_missing: bool,
    plan: &mut Plan,
) -> Result<Option<String>, AppError> {
    // Saving validates globs, and rejects invalid names.
    if repositories::parse_name(name.trim_end_matches(DELETED_SUFFIX)).is_err() {
        return Ok(None);
    }
    if let Some(repository) = find_by_name(&app.database, name).await? {
        plan.repository_ids.insert(name.to_owned(), repository.repository_id);
        return Ok(None);
    }
    if is_in(name, &plan.unlisted_orgs) {
        plan.new_repositories.insert(name.to_owned());
    }
    if plan.new_repositories.contains(name) {
        return Ok(None);
    }
    let is_stored = stored.is_some_and(|stored| names(stored).contains(&name));
    if !is_stored && !plan.is_offline && is_new_upstream(app, name, plan).await? {
        return Ok(None);
    }
    let suggestion = suggestion(app, name, plan).await?;
    let message = format!("There is no repository named {name}.");
    let cause = if plan.is_offline && is_in(name, &plan.orgs) {
        " Its forge may have it, but was not asked."
    } else if is_in(name, &plan.orgs) {
        " Its forge connection is paused, excludes it or cannot see it."
    } else if allow_missing || is_stored {
        ""
    } else {
        let hint = format!("{suggestion} Correct the name, declare the repository, or set {ALLOW_MISSING} = true.");
        return Err(AppError::not_found(message).about(Setting::Repositories).hint(hint.trim_start()));
    };
    plan.missing_repositories.insert(name.to_owned());
    Ok(Some(format!("{message}{cause} The scope is kept, and matches nothing for now.{suggestion}")))
}

/// A sentence about the repository that a missing name may mean, with a leading space.
async fn suggestion(app: &App, name: &str, plan: &Plan) -> Result<String, AppError> {
    if plan.missing_repositories.len() >= SUGGESTIONS_MAX {
        return Ok(String::new());
    }
    if let Some((current, _)) = plan.former_names.iter().find(|(_, names)| names.iter().any(|former| former == name)) {
        return Ok(format!(" It was renamed to {current}."));
    }
    let similar = repositories::similar(app, name).await?;
    Ok(similar.map(|known| format!(" Did you mean {known}?")).unwrap_or_default())
}

/// Whether a connection's next listing would find this repository. If so, the plan begins with that listing.
async fn is_new_upstream(app: &App, name: &str, plan: &mut Plan) -> Result<bool, AppError> {
    let all = surehook_store::forges::list(&app.database.session().await?).await?;
    for forge in all {
        if forge.settings.paused || !Coverage::of(&forge.settings).includes(name) {
            continue;
        }
        if plan.previewed_forges.insert(forge.connection_id) {
            let found = surehook_store::forges::find(&app.database.session().await?, forge.connection_id).await?;
            let Some(forge) = found else { continue };
            let credential = forges::stored_credential(app, forge.connection_id).await?;
            plan.new_repositories.extend(forges::preview(&forge.settings, &credential).await?);
            plan.forges_to_list.push(forge.name);
        }
    }
    Ok(plan.new_repositories.contains(name))
}

/// The names and globs that an endpoint includes or excludes.
pub(super) fn names(endpoint: &Values) -> Vec<&str> {
    let scopes = endpoint.get("repositories").and_then(Value::as_array);
    Vec::from_iter(scopes.into_iter().flatten().filter_map(Value::as_str).map(|scope| Selector::split_sign(scope).1))
}

/// Whether a name or glob is in one of these organizations.
pub(super) fn is_in(name: &str, orgs: &[String]) -> bool {
    orgs.iter().any(|org| name_in(name, org).is_some())
}
