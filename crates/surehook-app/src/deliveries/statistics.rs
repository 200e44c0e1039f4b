//! Time series of backlog, outcomes, response time and builds.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::sql::statistics::{self, Series};
use crate::builds::sql::counts;
pub use crate::builds::sql::counts::{BuildCounts, RepositoryBuilds};
use crate::builds::sql::start_times::{self, BuildStarts};
use crate::lookup::filters;
use crate::{App, AppError, time};

/// The most entries of `builds_by_repository`.
pub const REPOSITORIES_MAX: u32 = 1_000;
const DAY_S: i32 = 86_400;

/// Selects statistics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StatisticsQuery {
    pub range: StatisticsRange,
    /// An endpoint's name or id. The default is all endpoints.
    pub endpoint: Option<String>,
}

/// A period that ends now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, strum::IntoStaticStr)]
pub enum StatisticsRange {
    #[serde(rename = "1h")]
    #[strum(serialize = "1h")]
    Hour,
    #[default]
    #[serde(rename = "24h")]
    #[strum(serialize = "24h")]
    Day,
    #[serde(rename = "7d")]
    #[strum(serialize = "7d")]
    Week,
    #[serde(rename = "30d")]
    #[strum(serialize = "30d")]
    Month,
}

/// The activity in a period.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Statistics {
    pub range: StatisticsRange,
    /// The length of a bucket, in seconds.
    pub bucket_s: i32,
    /// The outcomes of all buckets together.
    pub totals: Outcomes,
    pub builds: BuildCounts,
    pub build_start: BuildStarts,
    /// Oldest first, without gaps. The last one is still in progress.
    pub buckets: Vec<Bucket>,
    /// `builds` over time, oldest first, without gaps. For 7 and 30 days, a bucket is a day in UTC. The first one begins
    /// with the range, and is shorter.
    pub build_buckets: Vec<BuildBucket>,
    /// `builds` for each repository and endpoint, with the most losses first. At most 1,000 entries.
    pub builds_by_repository: Vec<RepositoryBuilds>,
    /// The time of the oldest finished build, if that is more than a bucket after the start of the range. Earlier builds
    /// have then passed the retention period, or none was expected.
    pub builds_stored_since: Option<Timestamp>,
}

/// The builds whose webhooks were delivered or withheld from `start` until the next bucket.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BuildBucket {
    pub start: Timestamp,
    #[serde(flatten)]
    pub counts: BuildCounts,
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
    let (series, range_s, build_bucket_s) = match query.range {
        StatisticsRange::Hour => (Series::HOUR, 3_600, Series::HOUR.bucket_s),
        StatisticsRange::Day => (Series::DAY, DAY_S, Series::DAY.bucket_s),
        StatisticsRange::Week => (Series::WEEK, 7 * DAY_S, DAY_S),
        StatisticsRange::Month => (Series::MONTH, 30 * DAY_S, DAY_S),
    };
    let endpoint_id = filters::endpoint_id(app, query.endpoint).await?;
    let buckets = statistics::read(&app.database, series, endpoint_id).await?;

    let starts = bucket_starts(time::now(app).await?, range_s, build_bucket_s);
    let builds = counts::read(&app.database, &starts, endpoint_id, REPOSITORIES_MAX).await?;
    let build_start = start_times::read(&app.database.session().await?, range_s, endpoint_id).await?;
    // A retention period as long as the range leaves no build before it, so a gap of one bucket is not reported.
    let oldest_at = counts::oldest_finished_at(&app.database, endpoint_id).await?;
    let builds_stored_since = oldest_at.filter(|at| at.duration_since(starts[0]).as_secs() > build_bucket_s.into());

    let view = |bucket: &statistics::Bucket| Bucket {
        start: bucket.start,
        backlog: bucket.backlog,
        outcomes: Outcomes::of(std::slice::from_ref(bucket)),
    };
    Ok(Statistics {
        range: query.range,
        bucket_s: series.bucket_s,
        totals: Outcomes::of(&buckets),
        builds: builds.total,
        build_start,
        buckets: buckets.iter().map(view).collect(),
        build_buckets: starts
            .into_iter()
            .zip(builds.by_period)
            .map(|(start, counts)| BuildBucket { start, counts })
            .collect(),
        builds_by_repository: builds.by_repository,
        builds_stored_since,
    })
}

/// The start of a range that ends now, and every multiple of `bucket_s` within it.
fn bucket_starts(now: Timestamp, range_s: i32, bucket_s: i32) -> Vec<Timestamp> {
    let since = now - SignedDuration::from_secs(range_s.into());
    let bucket_s = i64::from(bucket_s);
    let numbers = since.as_second() / bucket_s + 1..=now.as_second() / bucket_s;

    let mut starts = vec![since];
    starts.extend(numbers.map(|number| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(number * bucket_s)));
    starts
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
