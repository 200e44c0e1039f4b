//! The rules for an owner's token that depend on stored state. Each check runs in the transaction that makes the change,
//! and passes for an administrator. `restricted_tokens::owner_changes` has the rules that depend only on the request.

use serde_json::json;
use sha2::{Digest as _, Sha256};
use surehook_capture::routing::Routing;
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::message::Setting;
use surehook_outbox::model::endpoint::{APPLICATION_TYPES, Endpoint, NATIVE};
use surehook_outbox::model::owner::may_select;
use surehook_outbox::store::endpoints::{endpoint_rows, owner_pauses};
use surehook_runtime::{Sql, Transaction};
use surehook_store::access::owner_limits;
use surehook_store::endpoints::build_policies;
use surehook_store::endpoints::owner_changes::{self, OwnerChange};
use url::Url;
use uuid::Uuid;

use super::{EndpointPatch, EndpointRecord, OptionsView};
use crate::{App, AppError, ErrorCode, access};

/// An owner's token adds no endpoint beyond this number. An administrator can.
const ENDPOINTS_MAX: i64 = 20;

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

/// Fails if an administrator has paused the endpoint.
pub(crate) async fn check_pause(app: &App, transaction: &impl Sql, endpoint_id: Uuid) -> Result<(), AppError> {
    if app.actor().is_admin || !owner_pauses::lock_and_check(transaction, endpoint_id).await? {
        return Ok(());
    }
    Err(AppError::forbidden("An administrator has paused this endpoint.").hint("Ask your provider to resume it."))
}

/// Fails if the owner cannot have another endpoint.
pub(super) async fn check_creation(app: &App, transaction: &Transaction<'_>) -> Result<(), AppError> {
    if app.actor().is_admin {
        return Ok(());
    }
    let endpoints = owner_limits::lock_and_count_endpoints(transaction, app.actor().token_id).await?;
    if endpoints.ok_or_else(access::invalid_token)? >= ENDPOINTS_MAX {
        return Err(AppError::conflict(format!("You can have at most {ENDPOINTS_MAX} endpoints."))
            .code(ErrorCode::TooManyEndpoints)
            .hint("Remove one that you no longer need."));
    }
    Ok(())
}

/// Fails if the change would turn an administrator's setting, or a hidden header value, to another use.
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
    if !is_plain(&stored, &policy, &routing, &app.actor().event_types) {
        return Err(AppError::forbidden(
            "An administrator has configured this endpoint, so you can change only its secret.",
        )
        .hint("Add another endpoint, or ask your provider for the change."));
    }

    // The values are never shown, and a new receiver would learn them.
    let origin = |url: &str| Url::parse(url.trim()).ok().map(|url| url.origin());
    let source = if settings.headers.is_some() { read } else { &stored };
    let destination = origin(settings.url.as_deref().unwrap_or(&stored.url));
    let moves = destination.is_some() && destination != origin(&source.url);
    if moves && !source.headers.is_empty() && !enters_headers {
        return Err(AppError::forbidden("The stored header values are not sent to another host.")
            .about(Setting::Headers)
            .hint("Enter the headers again together with the URL, or remove them."));
    }
    Ok(())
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
