//! Collects the results of the endpoints that have an owner or `disable_after_s`, and stores them once a second. The
//! database derives their transitions. Metrics and logs count this loop as part of the recorder.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use surehook_runtime::error::error_chain;
use surehook_runtime::supervision::liveness::Liveness;
use surehook_runtime::supervision::log_throttle::LogThrottle;
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::signals::Stops;
use crate::http::{Details, Sent};
use crate::model::clock::DatabaseClock;
use crate::model::retry::AttemptOutcome;
use crate::model::target::Target;
use crate::store::endpoints::endpoint_failures::{self, FailedRequests, LatestResults};

const STORE_EVERY: Duration = Duration::from_secs(1);
/// The interval without new results while an endpoint is failing. `outbox_track_failures` takes a much longer one for an outage.
const FAILING_EVERY: Duration = Duration::from_secs(5);
/// The interval without new results otherwise, which finds the failures that another worker has left.
const IDLE_EVERY: Duration = Duration::from_secs(60);
/// The search for a failure that many owners share reads all endpoints, so its result is kept for this long.
const SHARED_FAILURE_EVERY: Duration = Duration::from_secs(10);

/// The results that are not stored yet, by endpoint.
#[derive(Debug, Default)]
pub(super) struct UnstoredResults(Mutex<HashMap<Uuid, LatestResults>>);

impl UnstoredResults {
    /// Notes the result of a request, unless nothing depends on the endpoint's failures.
    pub(super) fn note(
        &self,
        clock: &DatabaseClock,
        target: &Target,
        outcome: AttemptOutcome,
        sent: &Sent,
        details: &Details,
    ) {
        let is_tracked = target.purpose().audience.is_customer() || target.disable_after_s.is_some();
        // A 410 pauses the endpoint in the transaction that records it.
        if !is_tracked || outcome == AttemptOutcome::Gone {
            return;
        }

        let results = if matches!(outcome, AttemptOutcome::Success | AttemptOutcome::Conflict) {
            LatestResults { succeeded_at: Some(clock.now()), failures: None }
        } else {
            let cause = match sent.status_code {
                Some(status) => format!("http_{status}"),
                None => details.code.unwrap_or_else(|| details.cause.into()).to_owned(),
            };
            let failures = FailedRequests { started_at: clock.at(sent.started), failed_at: clock.now(), cause };
            LatestResults { succeeded_at: None, failures: Some(failures) }
        };
        append(self.0.lock().entry(target.endpoint_id).or_default(), results);
    }

    fn take(&self) -> HashMap<Uuid, LatestResults> {
        std::mem::take(&mut *self.0.lock())
    }
}

fn append(earlier: &mut LatestResults, later: LatestResults) {
    if later.succeeded_at.is_some() {
        *earlier = later;
    } else if let Some(failures) = later.failures {
        let started_at = earlier.failures.as_ref().map_or(failures.started_at, |first| first.started_at);
        earlier.failures = Some(FailedRequests { started_at, ..failures });
    }
}

/// What the loop knows from its last statements.
#[derive(Default)]
struct Known {
    has_failures: bool,
    /// Whether many owners shared a failure, and when that was checked.
    widespread: Option<(bool, Instant)>,
}

pub(super) async fn run(database: &Database, unstored: &UnstoredResults, liveness: &Liveness, stops: &Stops) {
    let mut log = LogThrottle::default();
    let mut tracker = liveness.track_failures("recorder");
    let mut known = Known::default();
    let mut results: HashMap<Uuid, LatestResults> = HashMap::new();
    let mut stored_at = Instant::now();
    let mut is_stopping = false;

    while !is_stopping {
        is_stopping = tokio::select! {
            () = tokio::time::sleep(STORE_EVERY) => false,
            () = stops.recorder.cancelled() => true,
            () = stops.give_up.cancelled() => return,
        };

        // Results whose statement has failed are still here, and the new ones follow them.
        for (endpoint_id, later) in unstored.take() {
            append(results.entry(endpoint_id).or_default(), later);
        }

        let interval = if known.has_failures { FAILING_EVERY } else { IDLE_EVERY };
        if results.is_empty() && (is_stopping || stored_at.elapsed() < interval) {
            continue;
        }

        let storing = store(database, &results, &mut known);
        let Some(stored) = stops.give_up.run_until_cancelled(storing).await else { return };
        match tracker.record(stored) {
            Ok(()) => {
                log.reset();
                results.clear();
                stored_at = Instant::now();
            }
            Err(error) => {
                if log.record_failure() {
                    tracing::warn!(error = %error_chain(&error), failures = log.failures(), "cannot track failing endpoints; retrying");
                }
            }
        }
    }
}

async fn store(
    database: &Database,
    results: &HashMap<Uuid, LatestResults>,
    known: &mut Known,
) -> Result<(), DatabaseError> {
    let session = database.worker_session().await?;

    let is_stale = known.widespread.is_none_or(|(_, checked_at)| checked_at.elapsed() >= SHARED_FAILURE_EVERY);
    if is_stale && results.values().any(|latest| latest.failures.is_some()) {
        known.widespread = Some((endpoint_failures::shared_failure(&session).await?.is_some(), Instant::now()));
    }

    let is_widespread = known.widespread.is_some_and(|(is_widespread, _)| is_widespread);
    known.has_failures = endpoint_failures::track(&session, results, is_widespread).await?;
    Ok(())
}
