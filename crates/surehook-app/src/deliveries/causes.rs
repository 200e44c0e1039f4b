//! Groups dead letters by endpoint and cause, so that one fix and one replay resolve a group.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use surehook_core::model::outcome::text::failure::message_and_fix;
use surehook_outbox::store::operate::DeadLetterState;
use utoipa::ToSchema;
use uuid::Uuid;

use super::dead_letters::DeadLetterQuery;
use crate::diagnosis::sql::causes::{self, CauseCount};
use crate::time::TimeSpec;
use crate::{App, AppError};

/// The unresolved dead letters of one endpoint that failed in the same way.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CauseGroup {
    pub endpoint_id: Uuid,
    pub endpoint_name: String,
    /// If so, the dead letters can only be dismissed.
    pub is_endpoint_removed: bool,
    /// The class of failure, such as `http_500` or `timeout`.
    pub cause: String,
    /// The failure in plain words.
    pub message: String,
    /// How to correct it.
    pub fix: String,
    pub letters: i64,
    /// The time of the latest failure.
    pub newest_at: Timestamp,
    /// The delivery that failed last.
    pub sample_delivery_id: Uuid,
    /// Selects these dead letters, and no later ones, for listing, replay or dismissal.
    pub filter: DeadLetterQuery,
}

/// Lists all groups, largest first.
pub async fn list(app: &App) -> Result<Vec<CauseGroup>, AppError> {
    Ok(causes::count_by_cause(&app.database).await?.into_iter().map(group).collect())
}

fn group(count: CauseCount) -> CauseGroup {
    let (message, fix) = message_and_fix(&count.cause);
    let fix = if count.is_endpoint_removed { "The endpoint was removed, so they cannot be replayed." } else { fix };
    CauseGroup {
        filter: DeadLetterQuery {
            state: Some(DeadLetterState::Dead),
            endpoint: Some(count.endpoint_id.to_string()),
            cause: Some(count.cause.clone()),
            until: count.newest_at.checked_add(SignedDuration::from_micros(1)).ok().map(TimeSpec::At),
            ..DeadLetterQuery::default()
        },
        endpoint_id: count.endpoint_id,
        endpoint_name: count.endpoint_name,
        is_endpoint_removed: count.is_endpoint_removed,
        cause: count.cause,
        message: message.into(),
        fix: fix.into(),
        letters: count.letters,
        newest_at: count.newest_at,
        sample_delivery_id: count.newest_id,
    }
}
