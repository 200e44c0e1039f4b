//! Measures the time from a push to the first status of its build.

use serde::{Deserialize, Serialize};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use utoipa::ToSchema;
use uuid::Uuid;

/// The newest builds that are measured, which bounds the cost of a live page.
const BUILDS_MAX: i64 = 10_000;

/// The time from push to build start, at endpoints with `expect_status`. Only builds that started after the capture are included.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BuildStarts {
    /// The number of builds measured: the newest 10,000 at most.
    pub(crate) builds: i64,
    /// The median. Null without builds.
    pub p50_ms: Option<i64>,
    /// The 95th percentile.
    pub p95_ms: Option<i64>,
}

/// Measures the builds whose webhooks were delivered in the last `period_s` seconds.
pub async fn read(client: &impl Sql, period_s: i32, endpoint_id: Option<Uuid>) -> Result<BuildStarts, DatabaseError> {
    statement!(
        MEASURE_START_TIMES = "
        SELECT count(*) AS builds, percentile_disc(0.5) WITHIN GROUP (ORDER BY ms) AS p50_ms,
               percentile_disc(0.95) WITHIN GROUP (ORDER BY ms) AS p95_ms
          FROM (SELECT (extract(epoch FROM started_at - pushed_at) * 1000)::bigint AS ms FROM expected_builds
                 WHERE delivered_at > now() - $1::integer * interval '1 second' AND started_at >= pushed_at
                   AND ($2::uuid IS NULL OR endpoint_id = $2)
                 ORDER BY delivered_at DESC LIMIT $3) AS started"
    );
    let row = client.fetch_one(&MEASURE_START_TIMES, &[&period_s, &endpoint_id, &BUILDS_MAX]).await?;
    Ok(read_row!(row => BuildStarts { builds, p50_ms, p95_ms }))
}
