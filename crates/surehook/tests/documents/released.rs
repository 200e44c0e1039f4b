//! Links that a release printed, stored in its data or sent to receivers keep resolving. Entries are never removed.

use super::references::{resolves, root};

/// The alert kinds of 0.10.0, which include those of earlier releases.
const ALERT_KINDS: [&str; 50] = [
    "alert_endpoint_failing",
    "build_missing",
    "capture_failing",
    "capture_suspended",
    "circuit_open",
    "client_certificate_expiring",
    "database_away",
    "database_privileges",
    "database_rewound",
    "database_unwritable",
    "dead_letters",
    "disk_full",
    "disk_low",
    "drift",
    "endpoint_failing",
    "endpoint_gone",
    "endpoint_invalid",
    "endpoint_unmatched",
    "files_inaccessible",
    "forge_hooks_rejected",
    "forge_incomplete",
    "forge_rejected",
    "forge_unreachable",
    "hooks_lost",
    "hooks_rejected",
    "job_failed",
    "loop_failing",
    "oldest_pending",
    "partitions_missing",
    "polls_overdue",
    "pushes_failing",
    "recovery_failing",
    "ref_locked",
    "refs_held",
    "refs_set_aside",
    "refs_unreadable",
    "remote_refs_missing",
    "remote_rejected",
    "remote_unreachable",
    "repository_held",
    "repository_unavailable",
    "repository_unfinished",
    "retention_failing",
    "self_check_failing",
    "storage_unavailable",
    "storage_unserved",
    "watch_skipped",
    "worker_stuck",
    "workers_away",
    "workflow_stopped",
];

/// Links in the Prometheus rules of 0.1.0 to 0.10.0, other than those to alert kinds.
const IN_PROMETHEUS_RULES: [&str; 14] = [
    "docs/operating.md#a-loop-that-died",
    "docs/operating.md#retention",
    "docs/operating.md#runbook",
    "docs/operating.md#the-database-gets-slow",
    "docs/operating.md#upkeep-of-hosted-repositories",
    "docs/operating.md#watchdog",
    "docs/follow.md#polling-and-failures",
    "docs/guides/follow.md#polling-and-failures",
    "docs/reference/metrics.md",
    "docs/runbook.md#loop-restarts",
    "docs/runbook.md#maintenance-fails",
    "docs/runbook.md#retention-is-late",
    "docs/runbook.md#slow-database",
    "docs/runbook.md#watchdog-cannot-send",
];

/// Other links in the messages, help texts and packaged files of 0.3.0 to 0.10.0. The pages had other paths before.
const IN_MESSAGES: [&str; 26] = [
    "docs/README.md",
    "docs/guides/alerts.md",
    "docs/guides/alerts.md#alert-kinds",
    "docs/guides/apply.md",
    "docs/guides/backups.md#after-a-lost-database",
    "docs/guides/builds.md",
    "docs/guides/ci-recipes.md#woodpecker",
    "docs/guides/databases.md",
    "docs/guides/deployment.md#another-accounts-repositories",
    "docs/guides/deployment.md#containers",
    "docs/guides/encryption.md",
    "docs/guides/follow.md",
    "docs/guides/forges.md",
    "docs/guides/network.md#tls",
    "docs/guides/outbox.md#migrations",
    "docs/guides/templates.md",
    "docs/guides/upgrading.md",
    "docs/guides/watch.md",
    "docs/performance.md",
    "docs/reference/alerts.md#watchdog",
    "docs/reference/api.md",
    "docs/reference/builds.md",
    "docs/reference/configuration.md",
    "docs/reference/configuration.md#watchdog",
    "docs/reference/retention.md",
    "docs/runbook.md#alerts",
];

#[test]
fn links_in_released_alerts_rules_and_messages_resolve() {
    let readme = root().join("README.md");
    let to_kinds = ALERT_KINDS.map(|kind| [format!("docs/operating.md#{kind}"), format!("docs/runbook.md#{kind}")]);
    let others = IN_PROMETHEUS_RULES.into_iter().chain(IN_MESSAGES).map(str::to_owned);
    let broken: Vec<String> =
        to_kinds.into_iter().flatten().chain(others).filter(|link| !resolves(&readme, link)).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}
