//! Links that a release stored in its data or sent to receivers keep resolving. Entries are never removed.

use super::references::{resolves, root};

/// The alert kinds of 0.2.0, which include those of 0.1.0.
const ALERT_KINDS: [&str; 16] = [
    "circuit_open",
    "database_away",
    "dead_letters",
    "drift",
    "endpoint_gone",
    "oldest_pending",
    "refs_set_aside",
    "refs_unreadable",
    "remote_refs_missing",
    "remote_rejected",
    "remote_unreachable",
    "repository_held",
    "repository_unavailable",
    "storage_unavailable",
    "worker_stuck",
    "workers_away",
];

/// Links in the Prometheus rules of 0.1.0 and 0.2.0, other than those to alert kinds.
const IN_PROMETHEUS_RULES: [&str; 12] = [
    "docs/operating.md#a-loop-that-died",
    "docs/operating.md#retention",
    "docs/operating.md#runbook",
    "docs/operating.md#the-database-gets-slow",
    "docs/operating.md#upkeep-of-hosted-repositories",
    "docs/operating.md#watchdog",
    "docs/follow.md#polling-and-failures",
    "docs/runbook.md#loop-restarts",
    "docs/runbook.md#maintenance-fails",
    "docs/runbook.md#retention-is-late",
    "docs/runbook.md#slow-database",
    "docs/runbook.md#watchdog-cannot-send",
];

#[test]
fn links_in_released_alerts_and_prometheus_rules_resolve() {
    let readme = root().join("README.md");
    let to_kinds = ALERT_KINDS.map(|kind| [format!("docs/operating.md#{kind}"), format!("docs/runbook.md#{kind}")]);
    let links = to_kinds.into_iter().flatten().chain(IN_PROMETHEUS_RULES.map(str::to_owned));
    let broken: Vec<String> = links.filter(|link| !resolves(&readme, link)).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}
