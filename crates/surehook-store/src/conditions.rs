//! The SQL conditions that show whether a feature is in use. Without it, its tasks and health checks have nothing to do.

use surehook_runtime::statement;
use uuid::Uuid;

statement!(
    /// There is a forge connection, which may be paused.
    pub HAS_FORGES = "SELECT EXISTS (SELECT FROM forges)"
);

statement!(
    /// There is a followed repository, on any storage.
    pub HAS_REMOTES = "SELECT EXISTS (SELECT FROM remotes)"
);

statement!(
    /// A repository has not been captured since the database was restored.
    pub AWAITS_RECAPTURE = "SELECT EXISTS (SELECT FROM repositories WHERE awaits_recapture)"
);

statement!(
    /// There is a watched directory, on any storage.
    pub HAS_WATCHES = "SELECT EXISTS (SELECT FROM watches)"
);

statement!(
    /// A token has an expiry, and is not revoked.
    pub HAS_EXPIRING_TOKENS = "SELECT EXISTS (SELECT FROM tokens WHERE expires_at IS NOT NULL AND revoked_at IS NULL)"
);

statement!(
    /// A `public_url` has led to this installation.
    pub HAS_PUBLIC_URLS = "SELECT EXISTS (SELECT FROM public_urls)"
);

statement! {
    /// A watched directory of this storage awaits the server's test.
    pub fn has_untested_watch(storage_id: Uuid)
        = "SELECT EXISTS (SELECT FROM watches WHERE storage_id = '{storage_id}' AND NOT is_tested)", storage_id;
    shapes = [has_untested_watch(Uuid::nil())];
}

statement!(
    /// There is a watched directory or an imported repository, on any storage.
    pub HAS_IMPORTS = "
    SELECT EXISTS (SELECT FROM watches)
        OR EXISTS (SELECT FROM repositories WHERE origin = 'imported' AND state NOT IN ('deleted', 'detached'))"
);

statement!(
    /// A workflow has stopped, or is still reported as stopped.
    pub HAS_STOPPED_WORKFLOWS = "
    SELECT EXISTS (SELECT FROM build_records WHERE has_stopped_workflow)
        OR EXISTS (SELECT FROM alerts WHERE kind = 'workflow_stopped' AND resolved_at IS NULL)"
);

statement!(
    /// A build is missing, or is still reported as missing.
    pub HAS_MISSING_BUILDS = "
    SELECT EXISTS (SELECT FROM expected_builds WHERE state = 'missing')
        OR EXISTS (SELECT FROM unbuilt_heads WHERE state = 'missing' AND may_alert)
        OR EXISTS (SELECT FROM alerts WHERE kind = 'build_missing' AND resolved_at IS NULL)"
);

statement!(
    /// There is a job in any state.
    pub HAS_JOBS = "SELECT EXISTS (SELECT FROM outbox_jobs) OR EXISTS (SELECT FROM outbox_purges)"
);

statement!(
    /// An endpoint has a build deadline.
    pub HAS_BUILD_DEADLINES = "
    SELECT EXISTS (SELECT FROM endpoints WHERE expect_status IS NOT NULL AND state <> 'removed')"
);

statement!(
    /// There is a backlog to sample, or the current minute has no sample yet. Attempts can wait for that, because
    /// readers count those that are not rolled up.
    pub NEEDS_STATISTICS = "
    SELECT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL)
        OR NOT EXISTS (SELECT FROM outbox_statistics_progress
                        WHERE counted_until >= date_bin('1 minute', now(), 'epoch'))"
);
