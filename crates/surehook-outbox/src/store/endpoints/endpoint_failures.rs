//! The table `endpoint_failures`. The SQL function `outbox_track_failures` decides when an endpoint is failing, is
//! disabled or has recovered, and publishes the event in the same transaction.

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use crate::model::shared_failure::{self, OWNERS_MIN, OwnedFailure, SharedFailure};
use crate::store::column;

/// The results of an endpoint's latest requests, in database time.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestResults {
    pub(crate) succeeded_at: Option<Timestamp>,
    /// The failures after that success.
    pub(crate) failures: Option<FailedRequests>,
}

/// Requests that failed without a success between them.
#[derive(Clone, Debug)]
pub(crate) struct FailedRequests {
    /// When the first one started.
    pub(crate) started_at: Timestamp,
    /// When the last one failed.
    pub(crate) failed_at: Timestamp,
    /// The cause code of the last one.
    pub(crate) cause: String,
}

/// Applies the results, and returns whether any endpoint is failing. May be repeated. While `is_widespread`, no endpoint
/// gets closer to being disabled.
pub(crate) async fn track(
    client: &impl Sql,
    results: &HashMap<Uuid, LatestResults>,
    is_widespread: bool,
) -> Result<bool, DatabaseError> {
    let (ids, results): (Vec<Uuid>, Vec<&LatestResults>) = results.iter().map(|(id, latest)| (*id, latest)).unzip();
    statement!(TRACK_FAILURES = "SELECT outbox_track_failures($1, $2, $3, $4, $5, $6)");
    client
        .fetch_value(
            &TRACK_FAILURES,
            &[
                &ids,
                &column(&results, |latest| latest.succeeded_at),
                &column(&results, |latest| latest.failures.as_ref().map(|failed| failed.started_at)),
                &column(&results, |latest| latest.failures.as_ref().map(|failed| failed.failed_at)),
                &column(&results, |latest| latest.failures.as_ref().map(|failed| failed.cause.as_str())),
                &is_widespread,
            ],
        )
        .await
}

/// Finds a failure that many owners share, and whose cause is therefore probably on surehook's side.
pub async fn shared_failure(client: &impl Sql) -> Result<Option<SharedFailure>, DatabaseError> {
    statement!(
        LIST_OWNED_FAILURES = "
        SELECT e.owner, e.name AS endpoint, f.began_at, f.cause,
               (e.state = 'active' AND f.reported = 'failing'
                AND f.began_at < now() - interval '1 minute') IS TRUE AS has_lasted
          FROM endpoint_failures AS f JOIN endpoints AS e USING (endpoint_id)
         WHERE e.owner IS NOT NULL AND e.state <> 'removed' ORDER BY f.began_at"
    );
    let mut failures = Vec::new();
    for row in client.fetch_all(&LIST_OWNED_FAILURES, &[]).await? {
        failures.push(read_row!(row => OwnedFailure { owner, endpoint, began_at, cause, has_lasted }));
    }
    if failures.iter().filter(|failure| failure.has_lasted).count() < OWNERS_MIN {
        return Ok(None);
    }
    statement!(
        LIST_SUCCESS_TIMES = "
        SELECT ARRAY(SELECT max(s.last_success_at)
                       FROM endpoint_successes AS s JOIN endpoints AS e USING (endpoint_id)
                      WHERE e.owner IS NOT NULL GROUP BY e.owner ORDER BY 1)"
    );
    let success_times: Vec<Timestamp> = client.fetch_value(&LIST_SUCCESS_TIMES, &[]).await?;
    Ok(shared_failure::find(&failures, &success_times))
}

/// When the newest due lane without an attempt became due, among the endpoint's 1,000 newest.
pub(crate) async fn newest_untried_lane(
    client: &impl Sql,
    endpoint_id: Uuid,
) -> Result<Option<Timestamp>, DatabaseError> {
    statement!(
        FIND_NEWEST_UNTRIED_LANE = "
        SELECT max(ready_at)
          FROM (SELECT ready_at, attempts, crashes, owner FROM outbox_lanes
                 WHERE endpoint_id = $1 AND ready_at <= now() ORDER BY ready_at DESC LIMIT 1000) AS l
         WHERE attempts = 0 AND crashes = 0 AND owner IS NULL"
    );
    client.fetch_value(&FIND_NEWEST_UNTRIED_LANE, &[&endpoint_id]).await
}

/// Whether a delivery to the endpoint's current URL has ever succeeded.
pub(crate) async fn has_url_worked(
    session: &surehook_runtime::Session,
    endpoint_id: Uuid,
) -> Result<bool, DatabaseError> {
    statement!(
        HAS_URL_WORKED = "
        SELECT FROM endpoints AS e JOIN endpoint_successes AS s USING (endpoint_id)
         WHERE endpoint_id = $1 AND s.last_success_at > coalesce(e.url_changed_at, '-infinity')"
    );
    Ok(session.fetch_optional(&HAS_URL_WORKED, &[&endpoint_id]).await?.is_some())
}
