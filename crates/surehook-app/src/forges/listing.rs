//! One listing of a connection: read its repositories, reconcile them, and record the outcome. Safe to cancel at any point.

use std::time::{Duration, Instant};

use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::ForgeError;
use surehook_core::model::forges::remote::PollError;
use surehook_forge::Client;
use surehook_runtime::{DatabaseError, admission};
use surehook_store::forges::listings::{self, CLAIM_DURATION, Claim, Listed};
use surehook_store::forges::{self, Forge, budgets};
use tokio::time::sleep;
use uuid::Uuid;

use super::reconcile::{Listing, ReconcileError, Reconciler};
use super::{Coverage, app_setup, listing_error};
use crate::{App, AppError};

const CLAIM_WAIT_MAX: Duration = Duration::from_secs(120);
const CLAIM_RETRY_AFTER: Duration = Duration::from_millis(100);
/// Reading an app's settings uses the rate limit that the renewal of its token needs, so frequent listings skip it.
const APP_SETUP_AGE_MAX: Duration = Duration::from_secs(30);

/// Claims a connection whose listing is due.
pub async fn claim_due(app: &App) -> Result<Option<Claim>, DatabaseError> {
    listings::claim(&app.database.session().await?, None).await
}

/// Frees the API clients of removed connections.
pub async fn drop_unused_clients(app: &App) -> Result<(), DatabaseError> {
    let all = forges::list(&app.database.session().await?).await?;
    Client::retain(&Vec::from_iter(all.iter().map(|forge| forge.connection_id)));
    Ok(())
}

/// Lists a connection in this process, after any listing that is running.
pub(super) async fn run_now(app: &App, id: Uuid, prune: bool) -> Result<(), AppError> {
    app.open_storage().await?;
    let started = Instant::now();
    while started.elapsed() < CLAIM_WAIT_MAX {
        let claimed = listings::claim(&app.database.session().await?, Some(id)).await?;
        if let Some(claim) = claimed {
            // Only the server knows the configured threshold, and applies it at its next listing.
            return run_claimed(app, &claim, prune, Duration::MAX, Duration::ZERO).await;
        }
        sleep(CLAIM_RETRY_AFTER).await;
    }
    Err(AppError::conflict("Another listing of this connection is still running.").hint("Try again later."))
}

/// Lists a claimed connection and ends the claim. A failure gets an alert once it has lasted for `alert_after`.
pub async fn run(app: &App, claim: &Claim, prune: bool, alert_after: Duration) -> Result<(), AppError> {
    run_claimed(app, claim, prune, alert_after, APP_SETUP_AGE_MAX).await
}

async fn run_claimed(
    app: &App,
    claim: &Claim,
    prune: bool,
    alert_after: Duration,
    setup_age_max: Duration,
) -> Result<(), AppError> {
    let forge = &claim.forge;
    let database = &app.database;
    let renew = async {
        loop {
            sleep(CLAIM_DURATION / 5).await;
            if !claim.renew(database).await? {
                return Ok::<_, DatabaseError>(());
            }
        }
    };
    let outcome = tokio::select! {
        // A listing has its own limits, and the claim allows only one for each connection.
        outcome = admission::exempt(list(app, forge, prune, setup_age_max)) => outcome,
        lost = renew => {
            lost?;
            return Err(AppError::conflict("The connection was removed, or another process has taken over its listing."));
        }
    };
    let (recorded, wait, reported) = match outcome {
        Ok(listed) => return Ok(claim.record_success(database, &listed).await?),
        Err(ReconcileError::Local(error)) => (PollError::unreachable(error.message.clone()), None, error),
        Err(ReconcileError::Forge(error)) => {
            let (recorded, wait) = match &error {
                ForgeError::Rejected(_) | ForgeError::NotFound(_) => {
                    (PollError::rejected(error.to_string()).because(error.cause()), None)
                }
                ForgeError::RateLimited(wait) => {
                    (PollError::unreachable(error.to_string()).because(error.cause()), Some(*wait))
                }
                ForgeError::Unreachable(message) => (PollError::unreachable(message.clone()), None),
            };
            (recorded, wait, listing_error(&error, forge.settings.kind))
        }
    };
    claim.record_failure(database, &recorded, wait, alert_after).await?;
    Err(reported)
}

async fn list(app: &App, forge: &Forge, prune: bool, setup_age_max: Duration) -> Result<Listed, ReconcileError> {
    Coverage::check(&forge.settings)?;
    let client = forge.client(&app.database).await??;
    let listing = Listing::read(&client, forge.as_of).await;
    // Only the listing decides this, because a 401 for another route may concern one repository.
    let is_rejected = listing.as_ref().is_err_and(|error| error.cause() == Cause::CredentialsRejected);
    budgets::set_token_rejected(&app.database.session().await?, forge.connection_id, is_rejected).await?;
    let listing = listing?;
    Box::pin(app_setup::record(app, forge, &client, setup_age_max)).await?;
    Reconciler::new(app, forge, client).await?.run(listing, prune).await
}
