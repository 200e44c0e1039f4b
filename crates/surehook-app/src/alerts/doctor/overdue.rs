//! Decides whether overdue work is a fault. It is one only if a server has had the time to do it.

use surehook_core::model::alerts::problem::Problem;
use surehook_runtime::{DatabaseError, Sql};

use crate::alerts::sql::outages;

/// Makes a problem about a server's overdue work tentative while the server is catching up after an outage.
pub(super) async fn allow_catching_up(client: &impl Sql, problem: Problem) -> Result<Problem, DatabaseError> {
    if !outages::is_server_catching_up(client).await? {
        return Ok(problem);
    }
    let details = format!("{}; the server is catching up after an outage", problem.details);
    Ok(Problem { details, is_tentative: true, ..problem })
}
