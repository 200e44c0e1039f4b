-- Checks whether a backfill can start at a given time.
--
-- $1  The requested start.
--
-- Returns one row: whether $1 is `in_future`, and the `oldest` time from which all events are still stored. That is
-- NULL unless retention has removed a part of the requested range.
WITH whole AS (
    -- The complete weeks. A week is incomplete once any of its partitions is marked for removal or compacted.
    SELECT p.starts_at, p.ends_at FROM outbox_partitions AS p
     WHERE p.parent = 'outbox_events' AND NOT p.detach_pending
       AND NOT EXISTS (SELECT FROM outbox_partition_notes AS n
                        WHERE coalesce(n.leaving_since, n.compacted_at) IS NOT NULL AND n.ends_at = p.ends_at)
), begins AS (
    -- The start of the unbroken run of complete weeks up to now.
    SELECT max(w.starts_at) AS oldest FROM whole AS w
     WHERE w.starts_at <= now() AND NOT EXISTS (SELECT FROM whole AS before WHERE before.ends_at = w.starts_at)
)
SELECT clock_timestamp() < $1 AS in_future,
       -- That start is a limit only if it is later than the installation, which shows that a partition was dropped, or
       -- if a partition was compacted.
       CASE WHEN oldest > $1 AND (oldest > (SELECT min(applied_at) FROM surehook_migrations)
                                  OR EXISTS (SELECT FROM outbox_partition_notes WHERE compacted_at IS NOT NULL))
            THEN oldest END AS oldest
  FROM begins
