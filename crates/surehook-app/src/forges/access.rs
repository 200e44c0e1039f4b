//! What a connection's token can see, and for how long.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::forges::{ForgeError, ForgeRepository, ForgeSettings};
use surehook_core::model::message::Warning;
use surehook_forge::{Client, Credential, Profile};
use surehook_runtime::DatabaseError;
use surehook_store::forges::{Forge, access};

use crate::App;

/// How long before a token expires the operator is warned.
const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(7 * 24);
/// For each listing. One invisible repository is enough for the alert.
const LOOK_UPS_MAX: i64 = 10;

/// Describes the expiry of a token, if it is near.
pub(crate) fn expiry_notice(expires_at: Option<Timestamp>, now: Timestamp) -> Option<String> {
    let expires_at = expires_at.filter(|at| at.duration_since(now) <= EXPIRY_NOTICE)?;
    let verb = if expires_at > now { "expires" } else { "expired" };
    Some(format!("the token {verb} on {}", expires_at.strftime("%Y-%m-%d at %H:%M UTC")))
}

/// A token without access to an organization gets no error: the forge lists the public repositories.
pub(super) fn visibility_warning(
    settings: &ForgeSettings,
    credential: &Credential,
    listed: &[ForgeRepository],
) -> Option<Warning> {
    // An app's installation states which repositories it has.
    if credential.app_id().is_some() || listed.iter().any(|found| found.is_private) {
        return None;
    }
    let advice = Profile::of(settings.kind).visibility_advice;
    Some(format!("the token sees no private repository of {}; if there are any, {advice}", settings.org).into())
}

/// Records when the token expires. A failed request leaves the earlier value, and the next listing repeats it.
pub(super) async fn record_expiry(app: &App, forge: &Forge, client: &Client) -> Result<(), DatabaseError> {
    let Ok(expires_at) = client.token_expiry().await else { return Ok(()) };
    access::set_token_expiry(&app.database.session().await?, forge.connection_id, expires_at).await
}

/// Looks up the repositories that webhooks have named and `listed` lacks. Adds those that the listing has only missed,
/// and records those that the token cannot see. `prune` confirms that the latter have gone.
///
/// Returns the refs that the webhooks reported, by the id of their repository.
pub(super) async fn look_up_unlisted(
    app: &App,
    forge: &Forge,
    client: &Client,
    listed: &mut Vec<ForgeRepository>,
    prune: bool,
) -> Result<BTreeMap<i64, Vec<String>>, DatabaseError> {
    let id = forge.connection_id;
    let pushed_refs = access::pushed_refs(&app.database.session().await?, id).await?;
    let listed_ids = Vec::from_iter(listed.iter().map(|found| found.id));
    access::forget_unlisted(&app.database.session().await?, id, &listed_ids, prune).await?;
    let reported = access::to_look_up(&app.database.session().await?, id, LOOK_UPS_MAX).await?;
    // A webhook for a listed one can have arrived between the two statements.
    for upstream_id in reported.into_iter().filter(|reported| !listed_ids.contains(reported)) {
        let answer = client.look_up(upstream_id).await;
        let session = app.database.session().await?;
        match answer {
            Ok(found) => {
                listed.extend(found.filter(|found| found.name_in(&forge.settings.org).is_some()));
                access::forget_unlisted(&session, id, &[upstream_id], false).await?;
            }
            Err(ForgeError::NotFound(_) | ForgeError::Rejected(_)) => {
                access::mark_invisible(&session, id, upstream_id).await?;
            }
            Err(ForgeError::RateLimited(_)) => break,
            // The next listing asks again.
            Err(ForgeError::Unreachable(_)) => {}
        }
    }
    Ok(pushed_refs)
}
