//! Decides whether overdue work is a fault. It is one only if a server has had the time to do it.

use std::time::Duration;

use surehook_core::model::alerts::problem::Problem;
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::forges::remotes::waits::{self, WaitingPush};
use uuid::Uuid;

use crate::alerts::sql::outages;
use crate::alerts::sql::outages::Continuity;

/// Makes a problem about a server's overdue work tentative while the server is catching up after an outage.
pub(super) async fn allow_catching_up(client: &impl Sql, problem: Problem) -> Result<Problem, DatabaseError> {
    if !outages::is_server_catching_up(client).await? {
        return Ok(problem);
    }
    let details = format!("{}; the server is catching up after an outage", problem.details);
    Ok(Problem { details, is_tentative: true, ..problem })
}

/// The attempt at the end of the wait gets this long, because it may hang.
const LAST_ATTEMPT: Duration = Duration::from_secs(5);

/// Decides which reported pushes have waited too long for their fetch.
///
/// The pushes whose attempt after `wait_max` has failed, or has not finished.
pub(super) async fn late_pushes(client: &impl Sql, wait_max: Duration) -> Result<Vec<WaitingPush>, DatabaseError> {
    let mut pushes = waits::list(client).await?;
    if pushes.is_empty() {
        return Ok(pushes);
    }
    let is_steady = outages::continuity(client).await? == Continuity::Steady;
    pushes.retain(|push| {
        // A first fetch may take any time, and surehook made no attempt during an outage of its own.
        let should_have_finished = is_steady && !push.is_first_fetch && is_over(push.waited, wait_max);
        push.failed_after >= wait_max || should_have_finished
    });
    Ok(pushes)
}

/// Whether a push has waited too long for a listing of this connection.
pub(super) async fn awaits_listing(
    client: &impl Sql,
    connection_id: Uuid,
    wait_max: Duration,
) -> Result<bool, DatabaseError> {
    Ok(waits::for_listing(client, connection_id).await?.is_some_and(|waited| is_over(waited, wait_max)))
}

fn is_over(waited: Duration, wait_max: Duration) -> bool {
    waited.saturating_sub(LAST_ATTEMPT) >= wait_max
}
