//! Schedules the listings of forge connections, and records their outcomes. A claim, which expires unless it is renewed,
//! lets one process at a time list a connection.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use surehook_core::model::forges::budget::EXTRA_LISTING_BACKLOG_MAX;
use surehook_core::model::forges::remote::{PollError, RemoteProblem};
use surehook_core::model::forges::schedule::Streak;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use super::remotes::waits;
use super::{FORGE_COLUMNS, Forge, Unfollowed, from_row, members, pull_reads};

pub const CLAIM_DURATION: Duration = Duration::from_secs(15);

/// The right to list a connection, with its state when the listing started.
pub struct Claim {
    pub forge: Forge,
    claim_id: Uuid,
}

/// The result of a successful listing.
pub struct Listed {
    /// Its start, by the forge's clock.
    pub listed_at: Timestamp,
    pub listed: i32,
    pub missing: i32,
    pub unfollowed: BTreeMap<i64, Unfollowed>,
}

/// Claims the connection `id`, due or not, or else the one that has been due for longest.
pub async fn claim(client: &impl Sql, id: Option<Uuid>) -> Result<Option<Claim>, DatabaseError> {
    statement!(CLAIM_LISTING = include_str!("sql/listings_claim.sql"), FORGE_COLUMNS);
    let claim_id = Uuid::new_v4();
    let backlog_max_s = EXTRA_LISTING_BACKLOG_MAX.as_secs_f64();
    let row =
        client.fetch_optional(&CLAIM_LISTING, &[&id, &claim_id, &CLAIM_DURATION.as_secs_f64(), &backlog_max_s]).await?;
    row.map(|row| Ok(Claim { forge: from_row(&row)?, claim_id })).transpose()
}

/// Makes a failed listing due, unless it waits for a rate limit.
pub(crate) async fn retry_failed(client: &impl Sql, id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RETRY_FAILED = "
        UPDATE forges SET signals = signals + 1
         WHERE connection_id = $1 AND failures > 0 AND last_error_cause <> 'rate_limited'"
    );
    client.run(&RETRY_FAILED, &[&id]).await.map(drop)
}

impl Claim {
    /// Returns false if another process has taken over, or the connection was removed.
    pub async fn renew(&self, database: &Database) -> Result<bool, DatabaseError> {
        statement!(
            RENEW_CLAIM = "UPDATE forges SET claimed_until = now() + make_interval(secs => $2) WHERE claim_id = $1"
        );
        Ok(database.session().await?.run(&RENEW_CLAIM, &[&self.claim_id, &CLAIM_DURATION.as_secs_f64()]).await? == 1)
    }

    /// Ends the claim, and schedules the next listing. If the forge has recovered, its failed polls and reads are retried at once.
    pub async fn record_success(&self, database: &Database, result: &Listed) -> Result<(), DatabaseError> {
        statement!(
            RECORD_SUCCESS = "
            UPDATE forges
               SET claim_id = NULL, claimed_until = '-infinity', last_listing_at = now(),
                   signals = greatest(signals - $2, 0),
                   last_success_at = $3, listed_at = $4, listed = $5, missing = $6, unfollowed = $7::text::jsonb,
                   failures = 0, failing_since = NULL, failure_persists = false, problem = NULL, last_error = NULL,
                   next_listing_at = now() + make_interval(secs => $8)
             WHERE claim_id = $1"
        );
        let Self { forge, claim_id } = self;
        let Listed { listed_at, listed, missing, unfollowed } = result;
        let unfollowed = serde_json::json!(unfollowed).to_string();
        let wait_s = forge.schedule().after_success(*listed).as_secs_f64();
        let mut session = database.session().await?;
        let transaction = session.transaction().await?;
        transaction
            .run(
                &RECORD_SUCCESS,
                &[claim_id, &forge.signals, &forge.as_of, listed_at, listed, missing, &unfollowed, &wait_s],
            )
            .await?;
        if forge.failures > 0 {
            members::retry_failing(&transaction, forge.connection_id).await?;
            pull_reads::retry_failed(&transaction, forge.connection_id).await?;
        }
        waits::retry_on_host_of(&transaction, forge.connection_id).await?;
        transaction.commit().await
    }

    /// Ends the claim, and schedules a retry, after any wait that the forge has `requested`. A failure that may be
    /// transient persists after `alert_after`.
    pub async fn record_failure(
        &self,
        database: &Database,
        error: &PollError,
        requested: Option<Duration>,
        alert_after: Duration,
    ) -> Result<(), DatabaseError> {
        statement!(
            RECORD_FAILURE = "
            UPDATE forges
               SET claim_id = NULL, claimed_until = '-infinity', last_listing_at = now(),
                   signals = greatest(signals - $2, 0),
                   failures = failures + 1, failing_since = coalesce(failing_since, now()),
                   problem = $3::text, last_error = $4,
                   last_error_cause = $6, next_listing_at = now() + make_interval(secs => $5)
             WHERE claim_id = $1
            RETURNING extract(epoch FROM now() - failing_since)::float8 AS failing_s"
        );
        let Self { forge, claim_id } = self;
        let schedule = forge.schedule().with_alert_after(alert_after);
        let problem = error.problem.as_str();
        let cause = error.cause().to_string();
        let is_rejected = |error: &PollError| error.problem == RemoteProblem::Rejected;
        let retry_s = schedule.after_refusal(error, requested).as_secs_f64();
        let mut session = database.session().await?;
        let transaction = session.transaction().await?;
        let row = transaction
            .fetch_optional(
                &RECORD_FAILURE,
                &[claim_id, &forge.signals, &problem, &error.to_string(), &retry_s, &cause],
            )
            .await?;
        let Some(row) = row else { return Ok(()) };
        let streak = Streak {
            duration: Duration::try_from_secs_f64(row.try_get("failing_s")?).unwrap_or_default(),
            is_rejected_again: is_rejected(error) && forge.last_error.as_ref().is_some_and(is_rejected),
        };
        if requested.is_none() {
            let limit = schedule.backoff_limit(streak, waits::for_listing(&transaction, forge.connection_id).await?);
            statement!(
                LIMIT_BACKOFF = "
                UPDATE forges SET next_listing_at = least(next_listing_at, now() + make_interval(secs => $2))
                 WHERE connection_id = $1"
            );
            transaction.run(&LIMIT_BACKOFF, &[&forge.connection_id, &limit.as_secs_f64()]).await?;
        }
        if schedule.has_lasted(streak) {
            statement!(MARK_FAILURE_PERSISTENT = "UPDATE forges SET failure_persists = true WHERE connection_id = $1");
            transaction.run(&MARK_FAILURE_PERSISTENT, &[&forge.connection_id]).await?;
        }
        transaction.commit().await
    }
}
