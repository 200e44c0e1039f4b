//! Checks that a connection's app is set up for it. Listings store the app's settings, and each view compares them
//! with the current endpoints.

use std::time::Duration;

use surehook_capture::payload::relayed::Relayed;
use surehook_forge::{AppNeeds, Client, ReceivedHooks};
use surehook_outbox::{DatabaseError, Sql};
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
    let id = forge.connection_id;
    let Some(app_id) = forge.app_id else { return Ok(Vec::new()) };
    let Some(setup) = app_setup::find(client, id, app_id).await? else { return Ok(Vec::new()) };
    let received = if forge.last_hook_at.is_none() {
        ReceivedHooks::Never
    } else if access::expects_organization_hook(client, id).await? {
        ReceivedHooks::Recoverable
    } else {
        ReceivedHooks::Other
    };
    let events = app_setup::selected_events(client, id, forge.kind).await?;
    let pull_request_type = Relayed::pull_request(forge.kind).event_type();
    let expects_builds = app_setup::expects_builds(client, id, &pull_request_type).await?;
    Ok(setup.problems(&AppNeeds { events, expects_builds, received }))
}
