//! Times in requests. Relative ones are measured by the database's clock, which also stamps the records.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use surehook_outbox::store::operate::database_time;
use utoipa::ToSchema;

use super::{App, AppError};

/// An RFC 3339 timestamp, or a number of milliseconds before now.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum TimeSpec {
    At(Timestamp),
    AgoMs(i64),
}

impl TimeSpec {
    /// A time out of range is clamped, not dropped: a missing upper bound would match everything.
    pub(crate) async fn resolve(self, app: &App) -> Result<Timestamp, AppError> {
        let at = match self {
            Self::At(at) => at,
            Self::AgoMs(ago_ms) => {
                let limit = if ago_ms < 0 { Timestamp::MAX } else { Timestamp::UNIX_EPOCH };
                now(app).await?.checked_sub(SignedDuration::from_millis(ago_ms)).unwrap_or(limit)
            }
        };
        Ok(at.max(Timestamp::UNIX_EPOCH))
    }
}

/// The current database time.
pub(crate) async fn now(app: &App) -> Result<Timestamp, AppError> {
    Ok(database_time(&app.database).await?)
}

/// Resolves an optional bound of a filter.
pub(super) async fn bound(app: &App, time: Option<TimeSpec>) -> Result<Option<Timestamp>, AppError> {
    match time {
        Some(time) => time.resolve(app).await.map(Some),
        None => Ok(None),
    }
}
