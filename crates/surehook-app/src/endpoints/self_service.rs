//! What only an owner's token needs: its own pause, the record of its changes, and the facts for permitting an addition
//! or a change. The two checks run in the transaction that makes the change, and pass for an administrator.

use serde_json::json;
use sha2::{Digest as _, Sha256};
use surehook_capture::routing::Routing;
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::outcome::permit::{EndpointAction, EndpointEdit};
use surehook_outbox::model::endpoint::{APPLICATION_TYPES, Endpoint, NATIVE};
use surehook_outbox::model::owner::may_select;
use surehook_outbox::store::endpoints::{endpoint_rows, owner_pauses};
use surehook_runtime::{Sql, Transaction};
use surehook_store::access::owner_limits;
use surehook_store::endpoints::build_policies;
use surehook_store::endpoints::owner_changes::{self, OwnerChange};

use super::{EndpointPatch, EndpointRecord, OptionsView, permission};
use crate::{App, AppError, access};

/// The settings that an owner can change at any of its endpoints. They affect neither what is sent nor where.
pub(crate) const SECRET_SETTINGS: [&str; 3] = ["secret", "secret_next", "end_rotation"];

/// The part of the owner's hash that ends the names of the endpoints that its tokens add.
const SUFFIX_BYTES: usize = 6;

/// The end of the name of each endpoint that this owner's tokens add.
pub(crate) fn name_suffix(owner: &str) -> String {
    format!(".{}", hex::encode(&Sha256::digest(owner.as_bytes())[..SUFFIX_BYTES]))
}

/// Records whether the caller is the endpoint's owner, so that no manifest undoes an owner's changes.
pub(super) async fn record_changes(
    app: &App,
    client: &impl Sql,
    endpoint: &Endpoint,
    changes: &[OwnerChange],
) -> Result<(), AppError> {
    if endpoint.owner.is_some() && !changes.is_empty() {
        owner_changes::record(client, endpoint.endpoint_id, changes, app.actor().owner.is_some()).await?;
    }
    Ok(())
}

/// The parts that an update sets, of those that an owner can change.
pub(super) fn changed_parts(settings: &EndpointPatch) -> Vec<OwnerChange> {
    let sets_secret = settings.secret.is_some() || settings.secret_next.is_some() || settings.end_rotation;
    let parts = [
        (OwnerChange::Url, settings.url.is_some()),
        (OwnerChange::Headers, settings.headers.is_some()),
        (OwnerChange::EventTypes, settings.event_types.is_some()),
        (OwnerChange::Secret, sets_secret),
    ];
    parts.into_iter().filter(|(_, is_set)| *is_set).map(|(part, _)| part).collect()
}

/// Pauses an endpoint so that its owner can resume it. Idempotent, and an earlier pause stays as it is.
pub(crate) async fn pause(app: &App, endpoint: &Endpoint) -> Result<EndpointRecord, AppError> {
    let change = async {
        let session = app.database.session().await?;
        owner_pauses::pause(&session, endpoint.endpoint_id).await?;
        endpoint_rows::find_by_id(&session, endpoint.endpoint_id).await
    };
    let details = json!({ "reason": owner_pauses::OWNER_REASON });
    EndpointRecord::read(app, app.audited("endpoint.pause", &endpoint.name, details, change).await?).await
}

/// Fails if the owner may not have this endpoint, which the transaction has just added.
pub(super) async fn check_creation(app: &App, transaction: &Transaction<'_>, added: &Endpoint) -> Result<(), AppError> {
    if app.actor().is_admin {
        return Ok(());
    }
    let owned = owner_limits::lock_and_count_endpoints(transaction, app.actor().token_id).await?;
    let action = EndpointAction::Add { owned: owned.ok_or_else(access::invalid_token)? };
    permission::require(app, transaction, added, action).await
}

/// Fails if the owner may not make this change.
/// `read` is the endpoint as it was before the transaction, from which masked values were filled in.
pub(super) async fn check_update(
    app: &App,
    transaction: &Transaction<'_>,
    read: &Endpoint,
    settings: &EndpointPatch,
    enters_headers: bool,
) -> Result<(), AppError> {
    // `owner` is the stored one.
    let is_always_allowed = |name: &String| name == "owner" || SECRET_SETTINGS.contains(&name.as_str());
    if app.actor().is_admin || settings.given_settings().iter().all(is_always_allowed) {
        return Ok(());
    }

    let endpoint_id = read.endpoint_id;
    let stored = endpoint_rows::lock(transaction, &endpoint_id.to_string()).await?;
    let policy = build_policies::load(transaction, endpoint_id).await?;
    let routing = Routing::load(transaction, endpoint_id).await?;
    let header_source = if settings.headers.is_some() { read } else { &stored };
    let keeps_headers = !header_source.headers.is_empty() && !enters_headers;
    let edit = EndpointEdit {
        url: settings.url.as_deref().unwrap_or(&stored.url),
        is_plain: is_plain(&stored, &policy, &routing, &app.actor().event_types),
        url_of_kept_headers: keeps_headers.then_some(header_source.url.as_str()),
    };
    permission::require(app, transaction, &stored, EndpointAction::Change(edit)).await
}

/// Whether a token with these event types could have made the endpoint. All options are compared, including future ones.
fn is_plain(endpoint: &Endpoint, policy: &BuildPolicy, routing: &Routing, selectable: &[String]) -> bool {
    let plain = Endpoint {
        owner: endpoint.owner.clone(),
        url_credentials: endpoint.url_credentials.clone(),
        ..Endpoint::owned_defaults()
    };
    let has_default_options =
        json!(OptionsView::new(endpoint, policy)) == json!(OptionsView::new(&plain, &BuildPolicy::default()));
    let has_default_routing = routing.error.is_none() && json!(routing) == json!(Routing::default());
    let has_selectable_types = match &endpoint.event_types {
        Some(types) => types.iter().all(|name| may_select(selectable, name)),
        None => may_select(selectable, APPLICATION_TYPES),
    };

    endpoint.format == NATIVE
        && endpoint.has_default_scope
        && has_default_options
        && has_default_routing
        && has_selectable_types
}
