//! Checks that a connection's app is set up for it. Listings store the app's settings, and each view compares them
//! with the current endpoints.

use std::time::Duration;

use surehook_capture::payload::relayed::Relayed;
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_forge::{AppNeeds, AppSetup, Client, ReceivedHooks};
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::endpoints::build_policies;
use surehook_store::endpoints::endpoint_checks;
use surehook_store::forges::{Forge, access, app_setup};

use super::ForgeView;
use crate::App;

/// Stores the app's settings, unless this process has read them within `age_max`. A failed request leaves the earlier
/// ones. If the failure lasts, the renewal of the app's token fails too, and the listing reports that.
pub(super) async fn record(app: &App, forge: &Forge, client: &Client, age_max: Duration) -> Result<(), DatabaseError> {
    let id = forge.connection_id;
    match client.app_setup(&id.to_string(), age_max).await {
        Ok(Some(setup)) => app_setup::save(&app.database.session().await?, id, &setup).await?,
        Ok(None) => {}
        Err(error) => tracing::warn!(forge = forge.name, %error, "cannot read the app's installation; will retry"),
    }
    Ok(())
}

/// Empty for a connection with a token.
pub(super) async fn problems(client: &impl Sql, forge: &ForgeView) -> Result<Vec<String>, DatabaseError> {
    Ok(read(client, forge).await?.map(|(setup, needs)| setup.problems(&needs)).unwrap_or_default())
}

/// The one of the view's `app_problems` that loses events. The others only delay them, or may be deliberate.
pub(crate) async fn lost_events(client: &impl Sql, forge: &ForgeView) -> Result<Option<String>, DatabaseError> {
    if forge.app_problems.is_empty() {
        return Ok(None);
    }
    Ok(read(client, forge).await?.and_then(|(setup, needs)| setup.lost_events(&needs)))
}

async fn read(client: &impl Sql, forge: &ForgeView) -> Result<Option<(AppSetup, AppNeeds)>, DatabaseError> {
    let id = forge.connection_id;
    let Some(app_id) = forge.app_id else { return Ok(None) };
    let Some(setup) = app_setup::find(client, id, app_id).await? else { return Ok(None) };
    let received = if forge.last_hook_at.is_none() {
        ReceivedHooks::Never
    } else if access::expects_organization_hook(client, id).await? {
        ReceivedHooks::Recoverable
    } else {
        ReceivedHooks::Other
    };
    let events = selected_events(client, forge).await?;
    let expects_builds = expects_builds(client, forge).await?;
    Ok(Some((setup, AppNeeds { events, expects_builds, received })))
}

/// The forge's events that an endpoint names for one of the connection's repositories, other than pushes.
async fn selected_events(client: &impl Sql, forge: &ForgeView) -> Result<Vec<String>, DatabaseError> {
    let selectable = Vec::from_iter(Relayed::selectable(forge.kind));
    let names = Vec::from_iter(selectable.iter().map(|event| event.name));
    let named = endpoint_checks::named_event_types(client, forge.kind.as_str(), &names).await?;
    let mut selected = Vec::new();
    for event in selectable {
        let is_named = named.iter().any(|name| name == event.name);
        if is_named && app_setup::has_subscriber(client, forge.connection_id, &[&event.event_type()], None).await? {
            selected.push(event.name.to_owned());
        }
    }
    Ok(selected)
}

/// Whether an endpoint with a build deadline gets the pushes or pull requests of one of the connection's repositories.
async fn expects_builds(client: &impl Sql, forge: &ForgeView) -> Result<bool, DatabaseError> {
    let expecting = build_policies::expecting_builds(client).await?;
    if expecting.is_empty() {
        return Ok(false);
    }
    let pull_request = Relayed::pull_request(forge.kind).event_type();
    app_setup::has_subscriber(client, forge.connection_id, &[EVENT_TYPE, &pull_request], Some(&expecting)).await
}
