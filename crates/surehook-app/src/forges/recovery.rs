//! Requests the webhooks again that GitHub sent and surehook never stored. GitHub itself repeats none.
//!
//! A run lists the webhook's deliveries since the stored position, and records the unknown ones as missing before it
//! advances. It then requests the missing ones. Every step can be repeated, also by two servers at once.

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use surehook_core::model::forges::{ForgeError, Hook, HookDelivery};
use surehook_forge::Client;
use surehook_runtime::DatabaseError;
use surehook_store::forges::relay::{self, ID_BYTES_MAX, Position, Run};
use surehook_store::forges::{self, access, silence};
use uuid::Uuid;

use crate::{App, AppError};

/// How long GitHub keeps a delivery.
const WINDOW: SignedDuration = SignedDuration::from_hours(72);
/// Each listing goes this far behind the position, because a delivery can appear late.
const OVERLAP: SignedDuration = SignedDuration::from_mins(15);
const PAGES_PER_RUN_MAX: usize = 50;
/// In three minutes. GitHub allows 180 such requests a minute, and 5,000 requests of all kinds an hour.
const REQUESTS_MAX: i64 = 150;
const FAILED_REQUESTS_PER_RUN_MAX: usize = 5;

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the connection cannot manage its webhook ({0})")]
    Forbidden(ForgeError),
    #[error("the organization has no webhook with the connection's hook URL")]
    NoHook,
    #[error("the webhook is not active")]
    Inactive,
    #[error(transparent)]
    Forge(#[from] ForgeError),
    #[error(transparent)]
    Database(#[from] DatabaseError),
}

/// Runs the recovery of the connections that are due, or of all of them.
pub async fn run_due(app: &App, is_forced: bool) -> Result<(), AppError> {
    let runs = relay::start_runs(&app.database.session().await?, is_forced).await?;
    join_all(runs.into_iter().map(|run| run_one(app, run))).await.into_iter().collect()
}

/// Records that this server accepts webhooks, so that an outage of all servers is noticed afterwards.
pub async fn beat(app: &App) -> Result<(), AppError> {
    Ok(relay::beat(&app.database.session().await?).await?)
}

/// Records since when this server has accepted webhooks, so that an interruption is not taken for a silent webhook.
pub async fn listen(app: &App, was_interrupted: bool) -> Result<(), AppError> {
    Ok(silence::listen(&app.database.session().await?, was_interrupted).await?)
}

/// Deletes the expired ids of all connections.
pub async fn remove_expired(app: &App, retention_days: u16) -> Result<(), AppError> {
    Ok(relay::remove_expired(&app.database.session().await?, retention_days).await?)
}

async fn run_one(app: &App, run: Run) -> Result<(), AppError> {
    let id = run.connection_id;
    let Some(forge) = forges::find(&app.database.session().await?, id).await? else { return Ok(()) };
    let client = match forge.client(&app.database).await {
        Ok(Ok(client)) => client,
        Err(error) if error.is_unavailable() || error.sqlstate().is_some() => return Err(error.into()),
        // The connection's listing reports a token that was discarded or cannot be decrypted.
        Ok(Err(_)) | Err(_) => return Ok(()),
    };
    let had_hook = run.last_hook_at.is_some() || run.position.hook_id.is_some();
    let recovery = Recovery { app, client, id };
    let outcome = recovery.run(run).await;
    let has_hook = had_hook && recovery.can_be_repaired(outcome.as_ref().err()).await?;
    let error = match outcome {
        Ok(()) => None,
        // The task would report only an error that its every iteration has.
        Err(Failure::Database(error)) => Some(error.to_string()),
        // A connection needs no webhook of the organization.
        Err(_) if !has_hook => None,
        // If it lasts, the connection's listings report it.
        Err(Failure::Forge(ForgeError::RateLimited(_))) => return Ok(()),
        Err(failure) => {
            if matches!(failure, Failure::Forbidden(ForgeError::Rejected(_))) {
                // A revoked token fails a listing too, whose alert is then the only one.
                forges::signal(&app.database.session().await?, id).await?;
            }
            Some(failure.to_string())
        }
    };
    if let Some(error) = &error {
        tracing::debug!(forge = forge.name, error, "cannot recover webhooks");
    }
    Ok(relay::finish_run(&app.database.session().await?, id, error.as_deref()).await?)
}

struct Recovery<'a> {
    app: &'a App,
    client: Client,
    id: Uuid,
}

impl Recovery<'_> {
    async fn run(&self, run: Run) -> Result<(), Failure> {
        let hook = match self.client.find_hook(&self.id.to_string()).await {
            Err(error @ (ForgeError::NotFound(_) | ForgeError::Rejected(_))) => return Err(Failure::Forbidden(error)),
            found => found?.ok_or(Failure::NoHook)?,
        };
        let now = self.client.clock().unwrap_or(run.now);
        let position = self.resume(run, &hook, now).await?;
        if self.list(hook.id, position, now).await? {
            self.request(hook.id, now).await?;
        }
        if hook.is_active { Ok(()) } else { Err(Failure::Inactive) }
    }

    /// False if the failure shows only that there is no webhook of the organization, and none is expected. GitHub
    /// has none for a user, and only an owner can add one.
    async fn can_be_repaired(&self, failure: Option<&Failure>) -> Result<bool, DatabaseError> {
        if !matches!(failure, Some(Failure::Forbidden(_) | Failure::NoHook | Failure::Inactive)) {
            return Ok(true);
        }
        if !access::expects_organization_hook(&self.app.database.session().await?, self.id).await? {
            return Ok(false);
        }
        let may_be_user = matches!(failure, Some(Failure::Forbidden(ForgeError::NotFound(_))));
        Ok(!may_be_user || self.client.is_organization().await.unwrap_or(true))
    }

    /// Adapts the position to a webhook that is new, and records a period that can no longer be listed.
    async fn resume(&self, run: Run, hook: &Hook, now: Timestamp) -> Result<Position, DatabaseError> {
        let Run { mut position, connected_at, last_hook_at, .. } = run;
        let created_at = hook.created_at.unwrap_or(connected_at);
        if position.hook_id.is_none() {
            // The first listing reaches back to the start of the connection.
            relay::forget_gap(&self.app.database.session().await?, self.id).await?;
        }
        if position.hook_id != Some(hook.id) {
            let is_older = created_at < connected_at - SignedDuration::from_mins(1);
            // Deliveries are dated in whole seconds.
            let repointed_at = is_older.then(|| last_hook_at.unwrap_or(now).min(now) - SignedDuration::from_secs(2));
            position =
                Position { hook_id: Some(hook.id), repointed_at, page_cursor: None, page_until: None, ..position };
        }
        let since = position.listed_until.max(position.repointed_at.unwrap_or(created_at));
        if since < now - WINDOW {
            relay::record_gap(&self.app.database.session().await?, self.id, since).await?;
        }
        Ok(position)
    }

    /// Returns whether it reached the position. Successful deliveries count too: a proxy may have answered, or the
    /// database may have been restored.
    async fn list(&self, hook_id: i64, mut position: Position, now: Timestamp) -> Result<bool, Failure> {
        let oldest = position.listed_until - OVERLAP;
        let until = position.page_until.unwrap_or(now);
        let repointed_at = position.repointed_at;
        let is_ours = |delivery: &&HookDelivery| {
            let has_arrived_elsewhere = (200..300).contains(&delivery.status_code)
                && repointed_at.is_some_and(|repointed_at| delivery.delivered_at < repointed_at);
            let is_storable = (1..=ID_BYTES_MAX).contains(&delivery.guid.len()) && !delivery.guid.contains('\0');
            // Polls find ref updates.
            let is_needed =
                !has_arrived_elsewhere && !surehook_forge::hooks::REF_EVENTS.contains(&delivery.event.as_str());
            delivery.delivered_at >= oldest && is_storable && is_needed
        };
        for _ in 0..PAGES_PER_RUN_MAX {
            let page = self.client.deliveries(hook_id, position.page_cursor.as_deref()).await?;
            let is_last = page.deliveries.last().is_some_and(|delivery| delivery.delivered_at < oldest);
            position.page_cursor = page.next.filter(|_| !is_last);
            position.page_until = position.page_cursor.is_some().then_some(until);
            if position.page_cursor.is_none() {
                position.listed_until = until;
            }
            let deliveries = Vec::from_iter(page.deliveries.iter().filter(is_ours));
            relay::save_page(&self.app.database.session().await?, self.id, &deliveries, &position).await?;
            if position.page_cursor.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn request(&self, hook_id: i64, now: Timestamp) -> Result<(), Failure> {
        let database = &self.app.database;
        let lost = relay::give_up(&database.session().await?, self.id, now - WINDOW).await?;
        for delivery_id in lost {
            tracing::error!(connection_id = %self.id, delivery_id, "GitHub can no longer redeliver a webhook");
        }
        let due = relay::due_requests(&database.session().await?, self.id, REQUESTS_MAX).await?;
        let mut errors = Vec::new();
        for (delivery_id, attempt_id) in due {
            match self.client.redeliver(hook_id, attempt_id).await {
                Ok(()) => {}
                Err(error @ ForgeError::RateLimited(_)) => return Err(error.into()),
                // One that GitHub refuses must not hold up the others.
                Err(error) => errors.push(error),
            }
            relay::count_request(&database.session().await?, self.id, &delivery_id).await?;
            if errors.len() == FAILED_REQUESTS_PER_RUN_MAX {
                break;
            }
        }
        errors.pop().map_or(Ok(()), |error| Err(error.into()))
    }
}
