-- Checks whether a backfill can start at a given time.
--
-- $1  The requested start.
--
-- Returns one row: whether $1 is `in_future`, and the `oldest` time from which all events are still stored. That is
-- NULL unless a part of the requested range has been removed. A gap between partitions is no sign of that, because the
-- weeks in which no process ran were never created.
WITH attached AS (
    SELECT starts_at, ends_at FROM outbox_partitions WHERE parent = 'outbox_events' AND NOT detach_pending
), removals (ends_at) AS (
    -- Dropped partitions. The clock may have been set back since.
    SELECT least(removed_until, now()) FROM outbox_retention WHERE removed_until IS NOT NULL
    UNION ALL
    -- Weeks that are marked for removal or compacted, or whose events an operator has detached.
    SELECT n.ends_at FROM outbox_partition_notes AS n
     WHERE n.ends_at <= now()
       AND (coalesce(n.leaving_since, n.compacted_at) IS NOT NULL
            OR NOT EXISTS (SELECT FROM attached AS a WHERE a.ends_at = n.ends_at))
    UNION ALL
    -- Everything before the first partition, if the installation is older than that.
    SELECT min(starts_at) FROM attached
    HAVING min(starts_at) > (SELECT min(applied_at) FROM surehook_migrations) AND min(starts_at) <= now()
)
SELECT clock_timestamp() < $1 AS in_future, max(ends_at) AS oldest FROM removals WHERE ends_at > $1
