//! Time series of backlog, outcomes and response time.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_outbox::store::operate::history::statistics::{self, Series};
use surehook_store::builds::rescues::{self, BuildCounts};
use surehook_store::builds::start_times::{self, BuildStarts};
use utoipa::ToSchema;

use crate::lookup::filters;
use crate::{App, AppError};

/// Selects statistics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StatisticsQuery {
    pub range: StatisticsRange,
    /// An endpoint's name or id. The default is all endpoints.
    pub endpoint: Option<String>,
}

/// A period that ends now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum StatisticsRange {
    #[serde(rename = "1h")]
    Hour,
    #[default]
    #[serde(rename = "24h")]
    Day,
    #[serde(rename = "7d")]
    Week,
}

/// The activity in a period.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Statistics {
    pub range: StatisticsRange,
    /// The length of a bucket, in seconds.
    pub bucket_s: i32,
    /// The outcomes of all buckets together.
    pub totals: Outcomes,
    #[serde(default)]
    pub builds: BuildCounts,
    pub build_start: BuildStarts,
    /// Oldest first, without gaps. The last one is still in progress.
    pub buckets: Vec<Bucket>,
}

/// One point of the time series.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Bucket {
    pub start: Timestamp,
    /// The highest sampled number of pending deliveries. Null if no server took a sample.
    pub backlog: Option<i64>,
    #[serde(flatten)]
    pub outcomes: Outcomes,
}

/// The results of attempts.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Outcomes {
    /// Attempts that succeeded.
    pub delivered: i64,
    /// Requests that failed, whether or not they were retried.
    pub failed_attempts: i64,
    /// Deliveries that were dead-lettered.
    pub dead: i64,
    /// The median duration of a request, to within 10%. Null without requests.
    pub p50_ms: Option<i64>,
    /// The 95th percentile.
    pub p95_ms: Option<i64>,
}

impl Outcomes {
    fn of(buckets: &[statistics::Bucket]) -> Self {
        let mut durations_ms = BTreeMap::new();
        for (duration_ms, count) in buckets.iter().flat_map(|bucket| &bucket.durations_ms) {
            *durations_ms.entry(*duration_ms).or_default() += count;
        }
        Self {
            delivered: buckets.iter().map(|bucket| bucket.delivered).sum(),
            failed_attempts: buckets.iter().map(|bucket| bucket.failed_attempts).sum(),
            dead: buckets.iter().map(|bucket| bucket.dead).sum(),
            p50_ms: percentile(&durations_ms, 50),
            p95_ms: percentile(&durations_ms, 95),
        }
    }
}

pub async fn show(app: &App, query: StatisticsQuery) -> Result<Statistics, AppError> {
    let (series, hours) = match query.range {
        StatisticsRange::Hour => (Series::HOUR, 1),
        StatisticsRange::Day => (Series::DAY, 24),
        StatisticsRange::Week => (Series::WEEK, 7 * 24),
    };
    let endpoint_id = filters::endpoint_id(app, query.endpoint).await?;
    let buckets = statistics::read(&app.database, series, endpoint_id).await?;
    let build_start = start_times::read(&app.database.session().await?, hours * 3_600, endpoint_id).await?;
    let builds = rescues::recent_counts(&app.database.session().await?, hours * 3_600, endpoint_id).await?;
    let view = |bucket: &statistics::Bucket| Bucket {
        start: bucket.start,
        backlog: bucket.backlog,
        outcomes: Outcomes::of(std::slice::from_ref(bucket)),
    };
    Ok(Statistics {
        range: query.range,
        bucket_s: series.bucket_s,
        totals: Outcomes::of(&buckets),
        builds,
        build_start,
        buckets: buckets.iter().map(view).collect(),
    })
}

/// The smallest value that at least `percent` of the counted values do not exceed.
fn percentile(counts: &BTreeMap<i64, i64>, percent: i64) -> Option<i64> {
    let total = counts.values().sum::<i64>();
    let mut seen = 0;
    counts.iter().find_map(|(value, count)| {
        seen += count;
        (seen * 100 >= total * percent).then_some(*value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let counts = BTreeMap::from([(10, 50), (20, 45), (900, 5)]);
        assert_eq!([50, 51, 95, 96].map(|percent| percentile(&counts, percent)), [10, 20, 20, 900].map(Some));
        assert_eq!(percentile(&BTreeMap::new(), 50), None);
    }
}
