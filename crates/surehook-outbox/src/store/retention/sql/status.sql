-- Reads the status of retention from the catalog and the records of its last run.
--
-- Returns one RetentionStatus. `lag_s` is the longest of three delays, or 0.
SELECT greatest(0, extract(epoch FROM greatest(
           -- The time since a partition without a pin has expired.
           (SELECT max(now() - r.kept - p.ends_at) FROM outbox_partitions AS p
             WHERE NOT EXISTS (SELECT FROM outbox_retention_pins AS pin
                                WHERE pin.starts_at = p.starts_at AND pin.ends_at = p.ends_at)),
           -- If there are pins, the time by which the last successful run is more than a day old.
           (SELECT now() - r.succeeded_at - interval '1 day' FROM outbox_retention_pins LIMIT 1),
           -- The time since a partition was marked for removal.
           (SELECT max(now() - n.leaving_since) FROM outbox_partition_notes AS n))))::float8 AS lag_s,
       r.published_days, r.succeeded_at, r.error,
       (SELECT count(DISTINCT starts_at) FROM outbox_retention_pins) AS weeks_pinned
  -- The period counts as 30 days before the first run. The previous week is always kept.
  FROM (SELECT published_days, succeeded_at, error,
               greatest(coalesce(published_days, 30), 7) * interval '1 day' AS kept FROM outbox_retention) AS r
