//! The conditions under which the outbox's idle loops have work. `postgres::conditions` evaluates them.

use surehook_runtime::statement;

statement!(
    /// A lane has pending deliveries, whether or not they are due.
    pub(crate) HAS_PENDING_LANES = "SELECT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL)"
);
statement!(
    /// A job is running, or a lane waits for its release.
    pub(crate) HAS_JOB_WORK = "
    SELECT EXISTS (SELECT FROM outbox_jobs WHERE state = 'running')
        OR EXISTS (SELECT FROM outbox_purges WHERE state = 'running')
        OR EXISTS (SELECT FROM outbox_lanes WHERE held_since IS NOT NULL)"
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
