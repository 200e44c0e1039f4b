//! Reports the lanes and repositories that share an id, because a sequence went back under an earlier release.

use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_outbox::store::lanes::shared_lanes::DELETE_SHARED_LANES;
use surehook_runtime::Database;

use super::Finding;
use crate::AppError;
use crate::alerts::sql::duplicate_ids::{self, DuplicateIds};
use crate::wording::abridged;

/// An alert names only this many. The advice of `doctor` names all.
const NAMED_MAX: usize = 20;

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let DuplicateIds { endpoints, repositories } = duplicate_ids::find(database).await?;
    let mut findings = Vec::new();

    if !endpoints.is_empty() {
        let effect = "these endpoints have duplicate lane ids, and can lose events or receive each other's";
        let advice = format!(
            "Stop all servers, workers and callers of outbox_enqueue, and make a backup.\n\
             Delete those lanes with their log and dead letters, in surehook's schema: {DELETE_SHARED_LANES}\n\
             Choose a time before the oldest event that was undelivered when the database was moved or reset.\n\
             Backfill each of {} from then, as in: surehook endpoint backfill NAME --since 3d\n\
             Then start surehook. A webhook that is sent again keeps its id.",
            endpoints.join(", ")
        );
        findings.push(finding("lane-ids", effect, &endpoints).with_advice(advice));
    }

    if !repositories.is_empty() {
        let effect = "these repositories have duplicate ids, so a CI server can take them for older ones";
        let names = repositories.join(", ");
        let advice =
            format!("Give each of {names} a large unused id, as in: surehook repo set NAME --forge-id 1000000");
        findings.push(finding("repository-ids", effect, &repositories).with_advice(advice));
    }
    Ok(findings)
}

fn finding(subject: &str, effect: &str, names: &[String]) -> Finding {
    let named = abridged(names, NAMED_MAX);
    let details = format!("a sequence of the database went back; {effect}: {}", named.join(", "));
    Finding::problem(Problem::new(Kind::DatabaseRewound, subject, "", details))
}
