//! Checks the backlog, workers, dead letters and partitions.

use std::time::Duration;

use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_outbox::store::retention::partition_roles;
use surehook_runtime::Database;
use surehook_store::installation::workers::workers_before;

use super::{Finding, Purpose};
use crate::AppError;
use crate::alerts::sql::diagnostics;
use crate::alerts::sql::diagnostics::Health;
use crate::wording::{count, span_words};

const PENDING_AGE_MAX_S: i64 = 600;
pub(super) const START_SERVER: &str = "Start a worker or a server: surehook serve";

pub(super) async fn check(database: &Database, health: &Health, purpose: Purpose) -> Result<Vec<Finding>, AppError> {
    let mut findings = evaluate(health);
    // The alerting loop opens the alerts about stalled workers.
    if purpose == Purpose::Report {
        for (node, name) in diagnostics::stalled_workers(database).await? {
            let found = format!("{node} makes no progress: its {name} loop hangs or keeps failing");
            findings.push(Finding::fail("workers", found, "See its /readyz or its log for the cause."));
        }
        if let Some(missing) = partition_roles::of_workers(&database.session().await?).await? {
            findings.push(Finding::warn("partitions", missing.problem(), missing.remedy()));
        }
    }
    let release = env!("CARGO_PKG_VERSION");
    for (node, version) in workers_before(&database.session().await?, release, Duration::ZERO).await? {
        let version = version.as_deref().unwrap_or("0.2.0 or earlier");
        let details = format!("{node} runs surehook {version}, but this is {release}");
        findings.push(Finding::problem(Problem::new(Kind::ProcessOutdated, &node, &node, details)));
    }
    Ok(findings)
}

fn evaluate(health: &Health) -> Vec<Finding> {
    let mut findings = vec![backlog(health)];
    if health.workers > 0 {
        findings.push(Finding::ok("workers", format!("{} running", health.workers)));
    } else if health.pending == 0 {
        findings.push(Finding::warn("workers", "none is running", START_SERVER));
    }

    if health.lanes_blocked > 0 {
        let found = format!("{} blocked by a dead letter", count(health.lanes_blocked, "lane is", "lanes are"));
        let advice = "Retry, replay or skip the dead letters. List them: surehook delivery list --state dead-letter";
        findings.push(Finding::warn("lanes", found, advice));
    }

    findings.push(match health.dead_letters {
        0 => Finding::ok("dead letters", "none"),
        dead => Finding::warn(
            "dead letters",
            format!("{dead} to replay or dismiss"),
            "List them: surehook dlq list\nSend them again: surehook dlq replay --all",
        ),
    });
    findings.push(partitions(health.weeks_ahead));
    findings
}

fn backlog(health: &Health) -> Finding {
    let age_s = health.oldest_pending_at.map_or(0, |at| (health.now.as_second() - at.as_second()).max(0));
    let pending = count(health.pending, "delivery", "deliveries");
    let found = format!("{pending} waiting, the oldest for {}", span_words(age_s.unsigned_abs()));
    match (health.pending, health.workers) {
        (0, _) => Finding::ok("pending", "none"),
        (_, 0) => Finding::fail("pending", format!("{found}, and no worker is running"), START_SERVER),
        _ if age_s > PENDING_AGE_MAX_S => {
            Finding::warn("pending", found, "List them: surehook delivery list --state pending")
        }
        _ => Finding::ok("pending", found),
    }
}

fn partitions(weeks_ahead: i32) -> Finding {
    let found = format!("created {} ahead", count(weeks_ahead, "week", "weeks"));
    let problem = |details: &str| Problem::new(Kind::PartitionsMissing, "outbox", "", details);
    match weeks_ahead {
        0 => Finding::problem(problem("next week has no partitions, so events cannot be recorded then")),
        1..3 => Finding::problem(Problem { is_tentative: true, ..problem(&found) }),
        _ => Finding::ok("partitions", found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::doctor::Level;

    #[test]
    fn thresholds_decide_the_level() {
        let now = jiff::Timestamp::from_second(1_800_000_000).unwrap();
        let healthy = Health {
            server_version: "15.8".into(),
            schema_version: Some("1".into()),
            endpoints_paused: Vec::new(),
            dead_letters: 0,
            pending: 0,
            oldest_pending_at: None,
            lanes_blocked: 0,
            weeks_ahead: 8,
            workers: 1,
            oldest_transaction_s: 0.0,
            now,
        };
        let level = |health: &Health, check: &str| {
            evaluate(health)
                .into_iter()
                .filter(|finding| finding.check == check)
                .map(|finding| finding.result)
                .collect::<Vec<_>>()
        };
        assert!(evaluate(&healthy).iter().all(|finding| finding.result == Level::Ok));
        let old = now.checked_sub(jiff::SignedDuration::from_secs(3_600)).ok();
        let stuck = Health { pending: 3, oldest_pending_at: old, ..healthy.clone() };
        assert_eq!(level(&stuck, "pending"), [Level::Warn]);
        assert_eq!(level(&Health { workers: 0, ..stuck }, "pending"), [Level::Fail]);
        assert_eq!(level(&Health { dead_letters: 2, ..healthy.clone() }, "dead letters"), [Level::Warn]);
        assert_eq!(level(&Health { weeks_ahead: 0, ..healthy }, "partitions"), [Level::Fail]);
    }
}
