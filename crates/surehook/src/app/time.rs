//! Times in requests. Relative ones are measured by the database's clock, which also stamps the records.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use surehook_outbox::store::operate::database_time;
use utoipa::ToSchema;

use super::{App, AppError};

/// An RFC 3339 timestamp, or a number of milliseconds before now.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, try_from = "Value")]
pub(crate) enum TimeSpec {
    At(Timestamp),
    AgoMs(i64),
}

impl TryFrom<Value> for TimeSpec {
    type Error = &'static str;

    /// In a query string, a number arrives as text.
    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let time = match value {
            Value::String(text) => text.parse().map(Self::AgoMs).or_else(|_| text.parse().map(Self::At)).ok(),
            other => other.as_i64().map(Self::AgoMs),
        };
        time.ok_or("expected an RFC 3339 timestamp, or a number of milliseconds before now")
    }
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
